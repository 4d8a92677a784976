"""Which recent change an alert blames, and whether it is rolled back."""

import json

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.changed_fields import describe_field
from node.alerts.diagnosis.incident_grouping import merge_by_root, with_diagnosis
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.diagnosis.summary_parts import alert_brief
from node.alerts.possible_causes import usual_causes
from node.alerts.remedies import remedies_of, services_to_fix
from node.core.credential_masking import MASK
from orca.model.alert import AlertRule, AlertSummary, CauseKind, SummaryAuthor
from orca.model.core_api_view import FieldChange, RevisionView, RolloutState
from orca.model.ids import display_name
from orca.model.incident_evidence import ChangeSupport
from tests.support.orca.commands.views import allocation_view
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE, alert, project_of, service

SINCE_MS = 1_000_000
IMAGE = ("source.image", "app:1", "app:2")
THEME = ("env.THEME", "light", "dark")
READ_ONLY = ("source.read_only", False, True)
BUG = "TypeError: 'NoneType' object is not iterable"
WRONG_TYPE = "redis.exceptions.ResponseError: WRONGTYPE Operation against a key holding the wrong kind of value"
OUTSIDE = "ERROR https://rates.example.com/v1 returned 503"
REDIS = service("redis", 6379)


def client(name, *logs, rule=None):
    return service(name, 80, *logs, rule=rule, env={"URL": "redis://redis"})


def web(*logs, rule=SURGE):
    return client("web", *logs, rule=rule)


def deployed(seen, *changes, ago_s=20):
    """Add a revision. Without `changes`, it is a restart."""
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
    view = replace(seen.view, revision=number, rollout=replace(seen.view.rollout, state=RolloutState.COMPLETED))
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
    view = with_diagnosis(view, found)
    brief = alert_brief(view, found)
    summary = AlertSummary(text=brief.template, by=SummaryAuthor.TEMPLATE)
    view = replace(view, summary=summary, next_step=f"{brief.next_step}.", impact=impact)
    targets = (project.observed[target] for target in services_to_fix(view))
    return view, [remedy for seen in targets for remedy in remedies_of(view, seen.view, seen.spec, (1, 2, 3))]


def incident(*services):
    """Return the alert of the first service, and its rollbacks."""
    view, remedies = with_remedies(*services)
    rollbacks = [(display_name(remedy.service), remedy.revision) for remedy in remedies if remedy.revision]
    assert ("orca rollback" in view.headline) == bool(rollbacks)
    return view, rollbacks


@pytest.mark.parametrize("rule", [LOOP, AlertRule.ROLLOUT_FAILED])
def test_restart_is_not_rolled_back(rule):
    view, rollbacks = incident(deployed(web("FATAL: data directory has invalid permissions", rule=rule)))
    assert (view.changes, rollbacks) == ((), [])


@pytest.mark.parametrize(
    ("line", "change", "support", "is_offered"),
    [
        (BUG, IMAGE, "likely", True),
        (BUG, THEME, "possible", True),
        (BUG, ("labels.team", "a", "b"), "unrelated", False),
        ("KeyError: 'dark'", THEME, "confirmed", True),
        ("ERROR it is too dark", THEME, "possible", True),
        ("ERROR no such table: guests", THEME, "possible", True),
        ("sqlite3.OperationalError: attempt to write a readonly database", READ_ONLY, "likely", True),
        ("OSError: No space left on device", IMAGE, "possible", False),
        ("OSError: Connection refused", THEME, "possible", False),
        ("FATAL: password authentication failed", IMAGE, "possible", False),
        ("FATAL: password authentication failed", ("env.DB_PASSWORD", "a", "b"), "likely", True),
        ("urllib.error.HTTPError: HTTP Error 500: Broken", IMAGE, "possible", False),
        ("sqlite3.OperationalError: unable to open database file", READ_ONLY, "likely", True),
        ("MemoryError", ("resources.memory_bytes", 200, 100), "likely", True),
        ("MemoryError", ("resources.memory_bytes", 100, 200), "unrelated", False),
        (OUTSIDE, IMAGE, "unrelated", False),
        (OUTSIDE, ("env.RATES", "https://fx.example.com", "https://rates.example.com"), "likely", True),
    ],
)
def test_own_change_is_named_and_offered_for_rollback_unless_the_error_points_away(line, change, support, is_offered):
    view, rollbacks = incident(deployed(web(line), change))
    assert view.changes[0].support.value == support
    assert bool(rollbacks) == (change[0] in view.headline) == is_offered


def test_rollback_goes_back_before_the_blamed_change():
    view, rollbacks = incident(deployed(deployed(web(BUG), IMAGE, ago_s=60), THEME))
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
    assert rollbacks == [("importer", 1)]
    assert "does not undo what it wrote to redis" in with_remedies(*services)[1][0].because

    diagnoses = {name: diagnose(name, project_with(*services)) for name in ("default/web", "default/api")}
    assert len(merge_by_root([alert(SURGE, "web"), alert(SURGE, "api")], diagnoses)) == 1


@pytest.mark.parametrize("change", [("env.POOL", "5", "500"), ("env.LANES", "2", "90")])
def test_neighbour_that_took_all_connections_is_rolled_back(change):
    seen = deployed(web("ERROR max number of clients reached"), THEME, ago_s=5)
    assert incident(seen, REDIS, deployed(client("importer"), change))[1] == [("importer", 1)]


@pytest.mark.parametrize(("is_new", "kind"), [(True, CauseKind.TIMEOUT), (False, CauseKind.APPLICATION_ERROR)])
def test_new_warning_before_each_exception_is_its_cause(is_new, kind):
    warning = "WARNING https://rates.example.com timed out"
    lines = informative_lines([warning, "Traceback (most recent call last):", BUG] * 4, [] if is_new else [warning])
    view, rollbacks = incident(deployed(replace(web(), lines=lines), IMAGE))
    assert (view.causes[0].kind, bool(rollbacks)) == (kind, not is_new)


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


def test_new_code_of_a_neighbour_is_blamed_unless_the_service_was_deployed_with_it():
    others = (REDIS, deployed(client("importer"), IMAGE))
    assert incident(web(BUG), *others)[0].root_service == "default/importer"
    assert incident(deployed(web(BUG), THEME), *others)[0].root_service == "default/web"


def test_rejected_requests_are_blamed_on_the_limit_that_changed():
    view, rollbacks = incident(deployed(web(rule=AlertRule.REQUESTS_REJECTED), THEME, ("env.UPLOAD_MAX", "9", "1")))
    assert (view.blamed_change.key, rollbacks) == ("env.UPLOAD_MAX", [("web", 1)])


def test_thread_that_died_in_a_past_outage_needs_a_restart():
    worker = web("ConnectionError: redis:6379: Connection refused", rule=AlertRule.WORK_STALLED)
    replica = replace(allocation_view("redis", 0, 1, ready=True), since_ms=SINCE_MS - 20_000)
    _, remedies = with_remedies(worker, replace(REDIS, view=replace(REDIS.view, allocations=(replica,))))
    assert [(remedy.action.value, remedy.service) for remedy in remedies] == [("restart", "default/web")]


def test_value_in_every_log_line_confirms_nothing():
    seen = web("INFO r2041 started", "INFO r2041 sent mail", "ERROR r2041 the vault is sealed")
    view, _ = incident(deployed(seen, ("env.RELEASE", "r2040", "r2041")))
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
    ("line", "has_responded"),
    [
        ("urllib.error.HTTPError: HTTP Error 503: SERVICE UNAVAILABLE", True),
        ("AxiosError: Request failed with status code 500", True),
        ("ERROR https://rates.example.com: 502 Bad Gateway", True),
        ("ERROR connection refused, status=502", False),
        ("ERROR GET /cart status=500", False),
    ],
)
def test_server_that_responds_is_not_called_unreachable(line, has_responded):
    view, _ = incident(web(line))
    assert ("responds with errors" in view.headline) == ("Check that server" in view.next_step) == has_responded


@pytest.mark.parametrize(
    ("env", "host"),
    [
        ({"URL": "https://ann.lee:12@34@pay.example:8443/hook/t0ken?k=v"}, "pay.example"),
        ({"URL": f"redis://:{MASK}@cache.example/0"}, "cache.example"),
        ({"SMTP_HOST": "mail.example", "HOST": "0.0.0.0"}, "mail.example"),
        ({"URL": "https://ann.lee:12/34@pay.example", "LOGIN": "ann.lee:1234"}, ""),
        ({"URL": "http://api.shop.orca.internal", "OTHER": "http://localhost"}, ""),
    ],
)
def test_outside_hosts_are_named_without_credentials(env, host):
    view, _ = incident(service("web", 80, "OSError: Connection refused", rule=SURGE, env=env))
    assert view.causes[0].cause.partition("its spec names ")[2] == host


@pytest.mark.parametrize("line", [BUG, "redis.exceptions.AuthenticationError: no", "ERROR db:5432: Connection refused"])
def test_outside_hosts_are_not_named_for_an_error_inside(line):
    seen = service("web", 80, line, rule=SURGE, env={"A": "redis://redis", "B": "https://pay.example"})
    assert "pay.example" not in incident(seen, REDIS)[0].headline


def test_parse_error_is_blamed_on_data_only_after_work_with_the_same_configuration():
    seen = web("json.decoder.JSONDecodeError: Expecting value")
    assert "data that it cannot parse" in incident(failing_after(seen, 60))[0].headline

    changed = deployed(failing_after(seen, 60), THEME, ago_s=70)
    for other in (failing_after(seen, 1), changed, failing_after(web("ERROR invalid dsn"), 60)):
        assert incident(other)[0].causes[0].kind is CauseKind.INVALID_CONFIG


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
    view, _ = incident(deployed(web(f"ERROR the vault {MASK} is sealed"), ("env.MAIL", "", MASK)))
    assert view.changes[0].support is ChangeSupport.POSSIBLE


def test_later_revisions_are_not_undone_unattended():
    faulty = deployed(web("KeyError: 'dark'"), THEME, ago_s=60)
    for seen, needs_operator in ((faulty, False), (deployed(faulty, ("env.TZ", "a", "b")), True)):
        (remedy,) = remedies_of(incident(seen)[0], seen.view, seen.spec, (1,))
        assert remedy.needs_operator == needs_operator
