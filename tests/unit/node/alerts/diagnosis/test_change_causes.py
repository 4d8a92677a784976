"""Which recent changes an alert shows, and on what evidence it advises a rollback."""

import json

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.changed_fields import describe_field
from node.alerts.diagnosis.headline import alert_headline, service_headline
from node.alerts.diagnosis.incident_grouping import merge_by_root, with_diagnosis
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.diagnosis.timeline import TAKEOVERS
from node.alerts.possible_causes import usual_causes
from node.alerts.remedies import remedies_of, services_to_fix
from node.core.secrets.credential_masking import MASK
from orca.model.alerts.incident_evidence import ChangeSupport
from orca.model.alerts.views import AlertRule, AlertSummary, CauseKind, SummaryAuthor
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.events import NodeEvent
from orca.model.ids import display_name
from orca.model.services.views import RolloutState
from orca.model.spec.service import MountSpec
from tests.support.orca.commands.views import allocation_view
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE, alert, project_of, service

SINCE_MS = 1_000_000
ROLLOUT_S = 20
IMAGE = ("source.image", "app:1", "app:2")
THEME = ("env.THEME", "light", "dark")
READ_ONLY = ("source.read_only", False, True)
BUG = "TypeError: 'NoneType' object is not iterable"
WRONG_TYPE = "redis.exceptions.ResponseError: WRONGTYPE Operation against a key holding the wrong kind of value"
OUTSIDE = "ERROR https://rates.example.com/v1 returned 503"
NAMED = "the error names that change"
FROM_START = "the failures began with its first replica"
REDIS = service("redis", 6379)


def client(name, *logs, rule=None):
    return service(name, 80, *logs, rule=rule, env={"URL": "redis://redis"})


def web(*logs, rule=SURGE):
    return client("web", *logs, rule=rule)


def deployed(seen, *changes, ago_s=20):
    """Add a revision. Without `changes`, it is a restart. By default, the alert fires as its rollout ends."""
    number = seen.view.revision + 1
    fields = tuple(FieldChange(key=key, before=json.dumps(old), after=json.dumps(new)) for key, old, new in changes)
    revision = RevisionView(
        revision=number,
        created_at_ms=SINCE_MS - ago_s * 1000,
        cause="",
        workload="",
        replicas=1,
        is_current=True,
        fields=fields,
    )
    rollout = replace(seen.view.rollout, revision=number, ended_at_ms=revision.created_at_ms + 1000 * ROLLOUT_S)
    view = replace(seen.view, revision=number, rollout=replace(rollout, state=RolloutState.COMPLETED))
    return replace(seen, view=view, revisions=(revision, *seen.revisions))


def project_with(*services):
    project = project_of(*(replace(seen, since_ms=SINCE_MS) for seen in services))
    return replace(project, changed=tuple(project.observed.values()))


def with_remedies(*services, traffic=None, impact=None):
    """Return the alert of the first service, and its remedies."""
    first = services[0]
    project = replace(project_with(*services), request_times={first.spec.id: traffic} if traffic else {})
    found = diagnose(first.spec.id, project)
    view = replace(alert(first.rule, first.name, SINCE_MS), causes=tuple(usual_causes(first.rule, first.name)))
    view = replace(with_diagnosis(view, found), impact=impact)
    headline = alert_headline(view, found)
    summary = AlertSummary(text=headline.text, by=SummaryAuthor.TEMPLATE)
    view = replace(view, summary=summary, next_step=headline.next_step)
    targets = (project.observed[target] for target in services_to_fix(view))
    return view, [remedy for seen in targets for remedy in remedies_of(view, seen.view, seen.spec, (1, 2, 3))]


def incident(*services):
    """Return the alert of the first service, and the rollbacks that it advises."""
    view, remedies = with_remedies(*services)
    advised = [remedy for remedy in remedies if remedy.revision and not remedy.is_guess]
    assert ("the change with `orca rollback" in view.headline) == bool(advised)
    return view, [(display_name(remedy.service), remedy.revision) for remedy in advised]


def rollbacks_to_try(*services):
    view, remedies = with_remedies(*services)
    guesses = [remedy for remedy in remedies if remedy.revision and remedy.is_guess]
    assert ("You can try `orca rollback" in view.headline) == bool(guesses)
    return [(display_name(remedy.service), remedy.revision) for remedy in guesses]


@pytest.mark.parametrize("rule", [LOOP, AlertRule.ROLLOUT_FAILED])
def test_restart_is_not_rolled_back(rule):
    view, rollbacks = incident(deployed(web("FATAL: data directory has invalid permissions", rule=rule)))
    assert (view.changes, rollbacks) == ((), [])


@pytest.mark.parametrize(
    ("line", "change", "reason"),
    [
        (BUG, IMAGE, FROM_START),
        (BUG, THEME, FROM_START),
        ("KeyError: 'dark'", THEME, NAMED),
        ("sqlite3.OperationalError: attempt to write a readonly database", READ_ONLY, FROM_START),
        ("FATAL: password authentication failed", ("env.DB_PASSWORD", "a", "b"), FROM_START),
        ("MemoryError", ("resources.memory_bytes", 200, 100), FROM_START),
        (OUTSIDE, ("env.RATES", "https://fx.example.com", "https://rates.example.com"), NAMED),
    ],
)
def test_rollback_is_advised_with_its_evidence(line, change, reason):
    view, rollbacks = incident(deployed(web(line), change))

    assert rollbacks == [("web", 1)]
    assert change[0] in view.headline
    assert f"; {reason}. Undo the change with `orca rollback web`." in view.headline


@pytest.mark.parametrize(
    ("line", "change", "ago_s"),
    [
        (BUG, IMAGE, 120),
        ("ERROR it is too dark", THEME, 120),
        ("ERROR no such table: guests", THEME, 120),
        # The old revision might fail in the same way after a restart.
        ("OSError: No space left on device", IMAGE, 20),
        ("OSError: Connection refused", THEME, 20),
        ("FATAL: password authentication failed", IMAGE, 20),
        ("urllib.error.HTTPError: HTTP Error 500: Broken", IMAGE, 20),
        (OUTSIDE, IMAGE, 20),
    ],
)
def test_change_with_only_its_time_against_it_is_shown_and_only_something_to_try(line, change, ago_s):
    seen = deployed(web(line), change, ago_s=ago_s)
    view, rollbacks = incident(seen)

    assert rollbacks == []
    assert change[0] in view.headline
    assert "because" not in view.headline
    assert rollbacks_to_try(seen) == [("web", 1)]


@pytest.mark.parametrize(
    ("line", "change"), [(BUG, ("labels.team", "a", "b")), ("MemoryError", ("resources.memory_bytes", 100, 200))]
)
def test_change_that_cannot_do_harm_is_not_even_something_to_try(line, change):
    seen = deployed(web(line), change)
    assert incident(seen)[1] == rollbacks_to_try(seen) == []


def test_database_that_would_lose_its_data_is_not_rolled_back_on_a_guess():
    seen = web("redis.exceptions.ResponseError: value is not an integer or out of range")
    with_volume = service("redis", 6379, mounts=(MountSpec(source="data", target="/data"),))

    assert rollbacks_to_try(seen, deployed(with_volume, THEME, ago_s=120)) == [("redis", 1)]
    assert rollbacks_to_try(seen, deployed(REDIS, THEME, ago_s=120)) == []
    assert "revision 2 of redis" in incident(seen, deployed(REDIS, THEME, ago_s=120))[0].headline


@pytest.mark.parametrize("kind", sorted(TAKEOVERS, key=str))
def test_deploy_during_a_takeover_is_not_blamed_for_that_outage(kind):
    seen = replace(deployed(web(BUG), IMAGE), now_ms=SINCE_MS + 5000)
    takeover = NodeEvent(sequence=1, at_ms=SINCE_MS - 3000, node="n", kind=kind, message="", service=REDIS.spec.id)
    project = project_with(seen, REDIS)
    assert diagnose(seen.spec.id, project).changes[0].is_blamed

    found = diagnose(seen.spec.id, replace(project, events=(takeover,)))

    assert not found.changes[0].is_blamed
    assert "rollback" not in service_headline(seen.spec.id, found).text


def test_rollback_goes_back_before_the_blamed_change():
    view, rollbacks = incident(deployed(deployed(web("KeyError: 'dark'"), THEME, ago_s=60), IMAGE))
    assert (view.causes[0].command, rollbacks) == ("orca rollback web --to 1", [("web", 1)])


def test_rollback_undoes_the_one_of_two_equal_suspects_that_the_headline_names():
    view, rollbacks = incident(deployed(web(WRONG_TYPE), IMAGE), REDIS, deployed(client("importer"), IMAGE))
    assert "revision 2 of web" in view.headline
    assert rollbacks == [("web", 1)]


def test_change_is_not_blamed_if_it_worked_for_minutes_or_the_error_is_older():
    assert incident(deployed(web(BUG), IMAGE, ago_s=400))[1] == []
    seen = web(BUG)
    seen = replace(seen, lines=(replace(seen.lines[0], first_ms=SINCE_MS - 30_000),))
    assert incident(deployed(seen, IMAGE))[1] == []


def test_deploy_of_a_dependency_does_not_explain_an_outside_error():
    view, rollbacks = incident(web(OUTSIDE), deployed(REDIS, IMAGE))
    assert (view.root_service, rollbacks) == ("default/web", [])


def test_neighbour_that_changed_shared_data_is_named_and_makes_one_incident():
    importer = deployed(client("importer"), ("env.WRITE", "set", "hset"))
    services = (web(WRONG_TYPE), client("api", WRONG_TYPE, rule=SURGE), REDIS, importer)
    view, rollbacks = incident(*services, deployed(service("blog", 81), IMAGE, ago_s=5))
    assert 'revision 2 of importer changed env.WRITE from "set" to "hset"' in view.headline
    assert "bug" not in view.headline
    assert (rollbacks, rollbacks_to_try(*services)) == ([], [("importer", 1)])
    assert "does not undo what it wrote to redis" in with_remedies(*services)[1][0].because

    diagnoses = {name: diagnose(name, project_with(*services)) for name in ("default/web", "default/api")}
    assert len(merge_by_root([alert(SURGE, "web"), alert(SURGE, "api")], diagnoses)) == 1


@pytest.mark.parametrize("change", [("env.POOL", "5", "500"), ("env.LANES", "2", "90")])
def test_neighbour_that_took_all_connections_is_shown_beside_a_later_change(change):
    seen = deployed(web("ERROR max number of clients reached"), THEME, ago_s=5)
    view, rollbacks = incident(seen, REDIS, deployed(client("importer"), change))
    assert f"revision 2 of importer changed {change[0]}" in view.headline
    assert rollbacks == []


@pytest.mark.parametrize(("is_new", "kind"), [(True, CauseKind.TIMEOUT), (False, CauseKind.APPLICATION_ERROR)])
def test_new_warning_before_each_exception_is_quoted_and_clears_the_deploy(is_new, kind):
    warning = "WARNING https://rates.example.com timed out"
    lines = informative_lines([warning, "Traceback (most recent call last):", BUG] * 4, [] if is_new else [warning])
    view, rollbacks = incident(deployed(replace(web(), lines=lines), IMAGE))
    assert (view.causes[0].kind, bool(rollbacks)) == (kind, not is_new)
    assert ("rates.example.com timed out" in view.headline) == is_new


def test_remark_before_the_error_is_evidence_in_a_noisy_log():
    noise = [f"WARNING option {letter} is old" for letter in "ghijklmnopq"]
    view, _ = incident(web(*noise, "INFO the price list is empty", BUG))
    assert "INFO the price list is empty" in [item.line for item in view.evidence]


def test_long_command_is_shortened_to_its_difference_without_secrets():
    before, after = (f"serve {'--fast ' * 50}--as swordfish {size}" for size in (10, 99))
    field = FieldChange(key="source.command", before=before, after=after)
    described = describe_field(field, lambda text: text.replace("swordfish", "***"))
    assert described == "changed source.command from … --as *** 10 to … --as *** 99"


def test_exception_after_a_failed_outside_call_is_not_called_a_bug():
    view, rollbacks = incident(deployed(web(OUTSIDE.replace("ERROR", "INFO"), BUG), IMAGE))
    assert (view.causes[0].cause, rollbacks) == ("a server outside the project fails", [])


def test_new_code_of_a_neighbour_is_shown_but_the_neighbour_is_not_called_the_root():
    view, rollbacks = incident(web(BUG), REDIS, deployed(client("importer"), IMAGE))
    assert (view.root_service, rollbacks) == ("default/web", [])
    assert "revision 2 of importer changed source.image" in view.headline


def test_every_field_of_a_revision_is_shown():
    view, rollbacks = incident(deployed(web(rule=AlertRule.REQUESTS_REJECTED), THEME, ("env.UPLOAD_MAX", "9", "1")))
    assert 'env.THEME from "light" to "dark"' in view.headline
    assert 'env.UPLOAD_MAX from "9" to "1"' in view.headline
    assert rollbacks == [("web", 1)]


def test_thread_that_died_in_a_past_outage_needs_a_restart():
    worker = web("ConnectionError: redis:6379: Connection refused", rule=AlertRule.WORK_STALLED)
    replica = replace(allocation_view("redis", 0, 1, ready=True), since_ms=SINCE_MS - 20_000)
    _, remedies = with_remedies(worker, replace(REDIS, view=replace(REDIS.view, allocations=(replica,))))
    assert [(remedy.action.value, remedy.service) for remedy in remedies] == [("restart", "default/web")]


def test_value_in_every_log_line_confirms_nothing():
    seen = web("INFO r2041 started", "INFO r2041 sent mail", "ERROR r2041 the vault is sealed")
    view, _ = incident(deployed(seen, ("env.RELEASE", "r2040", "r2041"), ago_s=120))
    assert view.changes[0].support is ChangeSupport.POSSIBLE


def failing_after(seen, worked_s, ago_s=8):
    """Let the replica work for `worked_s` until its first error."""
    first_ms = SINCE_MS - ago_s * 1000
    replica = replace(allocation_view(seen.name, 0, 1, ready=True), since_ms=first_ms - worked_s * 1000)
    lines = (replace(seen.lines[0], first_ms=first_ms),)
    return replace(seen, view=replace(seen.view, allocations=(replica,)), lines=lines)


@pytest.mark.parametrize(("failed_ago_s", "revision"), [(8, 2), (40, 1)])
def test_new_neighbour_is_blamed_only_if_the_failure_began_before_its_next_revision(failed_ago_s, revision):
    importer = client("importer")
    created = deployed(replace(importer, view=replace(importer.view, revision=0)), ago_s=60)
    seen = failing_after(web("ERROR max number of clients reached"), 300, failed_ago_s)
    view, _ = incident(seen, REDIS, deployed(created, ("env.LANES", "2", "90")))
    assert f"revision {revision} of importer" in view.headline


@pytest.mark.parametrize(
    ("logs", "is_restarted"),
    [
        ([], True),
        (["aborting open sessions", "bye"], True),
        (["ERROR no such table: a", "stopping", "saving", "bye"], True),
        (["FATAL: No space left on device", "bye"], False),
    ],
)
def test_server_that_was_shut_down_needs_a_restart_by_an_operator(logs, is_restarted):
    seen = web(*logs, rule=AlertRule.SERVER_EXITED)
    view, _ = incident(seen)
    remedies = [(remedy.action.value, remedy.needs_operator) for remedy in remedies_of(view, seen.view, seen.spec, ())]
    assert (view.next_step == "Bring it back with `orca restart web`.") == is_restarted
    assert remedies == [("restart", True)] * is_restarted


def test_masked_credential_in_an_error_confirms_nothing():
    view, _ = incident(deployed(web(f"ERROR the vault {MASK} is sealed"), ("env.MAIL", "", MASK), ago_s=120))
    assert view.changes[0].support is ChangeSupport.POSSIBLE


def test_later_revisions_are_not_undone_unattended():
    faulty = deployed(web("KeyError: 'dark'"), THEME, ago_s=60)
    for seen, needs_operator in ((faulty, False), (deployed(faulty, ("env.TZ", "a", "b")), True)):
        (remedy,) = remedies_of(incident(seen)[0], seen.view, seen.spec, (1,))
        assert remedy.needs_operator == needs_operator
