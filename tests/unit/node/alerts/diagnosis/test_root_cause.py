"""The root service and first cause, from log lines that real programs write."""

import msgspec
import pytest

from node.alerts.diagnosis import root_cause
from node.alerts.diagnosis.incident_grouping import merge_by_root, merge_by_service
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.observations import Observation, SecretChange
from node.alerts.diagnosis.result import Project
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.rule_engine import evaluate
from orca.model.alerts.remedies import CauseFix, RemedyAction
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.monitoring.views import MountSpace, StatsView
from orca.model.references.mentions import dependencies_of, hosts_in
from orca.model.replicas.listener import Listener
from orca.model.services.views import AllocationView
from orca.model.spec.service import ContainerImage, MountSpec, PortSpec, RouteSpec, ServiceSpec
from tests.support.node.incidents import view_of

replace = msgspec.structs.replace
SURGE, LOOP = AlertRule.ERROR_SURGE, AlertRule.CRASH_LOOP
REFUSED = 'psycopg2.OperationalError: connection to server at "{}" (198.18.0.9), port {} failed: Connection refused'
UPSTREAM = (
    "2026/12/26 14:07:01 [error] 7#7: *3 connect() failed (111: Connection refused) while connecting to upstream, "
    'client: 172.18.0.1, server: , request: "GET / HTTP/1.1", upstream: "http://198.18.0.7:8000/", host: "shop:80"'
)
BAD_CONFIG = 'FATAL: invalid value for parameter "shared_buffers": "256mb"'


def service(name, port, *logs, rule=None, ready=1, listens=None, failure=None, **spec):
    spec = ServiceSpec(name=name, source=ContainerImage(image=name), ports=(PortSpec(port=port),), **spec)
    host, _, number = (listens or f"0.0.0.0:{port}").partition(":")
    listeners = (Listener(host=host, port=int(number)),)
    stats = StatsView(allocation="a", service=spec.id, slot=0, cpu_milli=0, memory_bytes=0, listeners=listeners)
    kind, code = (EventKind.ALLOCATION_EXITED, 1) if rule is LOOP else (EventKind.ALLOCATION_UNHEALTHY, None)
    event = NodeEvent(sequence=1, at_ms=0, node="n", kind=kind, message="failed", reason=failure or "", exit_code=code)
    failures = (event,) if failure or rule is LOOP else ()
    view = view_of(spec, ready=0 if failures else ready)
    lines, rollback = informative_lines(logs), CauseFix(action=RemedyAction.ROLLBACK, service=spec.id)
    return Observation(
        view=view, spec=spec, rule=rule, failures=failures, lines=lines, stats=(stats,), rollback=rollback
    )


def stopped(seen):
    return replace(seen, view=replace(seen.view, is_stopped=True, ready=0), stats=())


def project_of(*services, **rest):
    specs = [one.spec for one in services]
    observed = {
        one.spec.id: replace(one, dependencies=dependencies_of(one.spec, specs, (), [line.text for line in one.lines]))
        for one in services
    }
    return Project(observed=observed, names=tuple(one.name for one in specs), specs=tuple(specs), **rest)


def first_cause(*services, **rest):
    found = diagnose(services[0].spec.id, project_of(*services, **rest))
    return found.root.removeprefix("default/"), found.causes[0].kind, found.causes[0].cause


def api(*logs, rule=SURGE, **spec):
    return service("api", 8000, *logs, rule=rule, env={"DATABASE_URL": "postgres://api:pw@db/api"}, **spec)


def test_stopped_dependency_is_the_root():
    found = first_cause(api(REFUSED.format("db", 5432)), stopped(service("db", 5432)))
    assert found == ("db", CauseKind.DEPENDENCY_DOWN, "db is stopped")


def test_unfamiliar_start_error_is_not_explained_by_the_log_of_another_replica():
    seen = api(REFUSED.format("db", 5432), rule=AlertRule.START_FAILED, failure="failed to start shim")
    seen = replace(seen, failures=(replace(seen.failures[0], kind=EventKind.ALLOCATION_START_FAILED),))

    found = diagnose(seen.spec.id, project_of(seen, service("db", 5432)))

    assert (found.start_error, found.line) == ("failed to start shim", "")


def test_stopped_dependency_explains_errors_that_are_not_logged():
    assert first_cause(api(), stopped(service("db", 5432)))[0] == "db"


@pytest.mark.parametrize(
    ("line", "kind"),
    [
        ("TypeError: 'NoneType' object is not iterable", CauseKind.APPLICATION_ERROR),
        (REFUSED.format("db.example.com", 5432), CauseKind.DEPENDENCY_UNREACHABLE),
    ],
)
def test_stopped_dependency_does_not_explain_an_unrelated_error(line, kind):
    assert first_cause(api(line), stopped(service("db", 5432)))[:2] == ("api", kind)


def test_chain_is_followed_through_a_proxy_that_logs_only_an_address():
    front = service("front", 80, UPSTREAM, rule=SURGE)
    project = project_of(front, api(REFUSED.format("db", 5432), rule=LOOP), service("db", 5432, BAD_CONFIG, rule=LOOP))
    found = diagnose(front.spec.id, project)
    assert (found.root, found.affected) == ("default/db", ("default/front", "default/api"))
    assert (found.causes[0].kind, found.line) == (CauseKind.INVALID_CONFIG, BAD_CONFIG)


def test_dense_graph_of_failing_services_is_examined_in_linear_time(monkeypatch):
    examined = []
    monkeypatch.setattr(root_cause, "start_causes", lambda seen: examined.append(seen.name) or [])
    urls = [{f"URL{step}": f"http://s{(number + step) % 40}" for step in range(1, 7)} for number in range(40)]
    services = [service(f"s{number}", 80, rule=SURGE, env=env) for number, env in enumerate(urls)]
    assert diagnose("default/s0", project_of(*services)).root == "default/s0"
    assert 6 < len(examined) == len(set(examined))


def test_failed_rollout_is_not_blamed_while_the_earlier_revision_serves():
    db = service("db", 5432, BAD_CONFIG, rule=LOOP)
    old = AllocationView(
        id="a",
        service=db.spec.id,
        slot=0,
        revision=0,
        node="n",
        runtime=db.spec.runtime,
        desired=None,
        phase=None,
        is_ready=True,
    )
    shielded = replace(db, view=replace(db.view, ready=1, allocations=(old,)))
    assert [diagnose("default/api", project_of(api(), one)).root for one in (db, shielded)] == [
        "default/db",
        "default/api",
    ]


def test_services_that_blame_each_other_get_a_diagnosis():
    one = service("one", 81, "Error: connect ECONNREFUSED two:82", rule=LOOP)
    two = service("two", 82, "Error: connect ECONNREFUSED one:81", rule=LOOP)
    assert first_cause(one, two)[:2] == ("two", CauseKind.DEPENDENCY_UNREACHABLE)


@pytest.mark.parametrize(
    ("line", "listens", "root", "cause"),
    [
        (REFUSED.format("db", 5433), None, "api", "it connects to port 5433, but db listens on port 5432"),
        (REFUSED.format("db", 5432), "127.0.0.1:5432", "db", "it listens on 127.0.0.1:5432, which only"),
        ('could not translate host name "dbs" to address', None, "api", "but a service is named db"),
        ("psycopg2.errors.DiskFull: could not extend file: No space left on device", None, "db", "disk"),
    ],
)
def test_running_dependency_is_compared_with_the_error(line, listens, root, cause):
    found = first_cause(api(line), service("db", 5432, listens=listens))
    assert found[0] == root
    assert cause in found[2]


def test_login_that_only_the_database_logs_is_the_fault_of_its_client():
    db = service("db", 5432, 'FATAL: password authentication failed for user "api"')
    assert first_cause(api(), db)[:2] == ("api", CauseKind.AUTHENTICATION)


def test_vague_error_of_a_client_is_explained_by_the_log_of_its_server():
    client = service(
        "api", 80, "ResponseError: MISCONF unable to save RDB snapshots", rule=SURGE, env={"URL": "redis://kv"}
    )
    server = service(
        "kv", 6379, "1:M 26 Dec 2026 14:07:01.123 # Write error saving DB on disk: No space left on device"
    )
    assert first_cause(client, server)[:2] == ("kv", CauseKind.DISK_FULL)


def test_removed_dependency_is_the_root():
    found = first_cause(api('could not translate host name "db" to address'), removed=frozenset({"default/db"}))
    assert found == ("db", CauseKind.DEPENDENCY_DOWN, "db was removed")


@pytest.mark.parametrize(
    ("failure", "kind"),
    [
        ("GET :8000/: Connection refused; the container listens on 127.0.0.1:8000", CauseKind.LOOPBACK_LISTENER),
        ("port 8000: Connection refused; the container listens on [::]:5000, 0.0.0.0:5000", CauseKind.WRONG_PORT),
        ("GET :8080/: Connection refused; the container listens on 0.0.0.0:8000", CauseKind.HEALTH_CHECK),
        ("api.1 is not ready: HTTP 404 from :8000/health", CauseKind.HEALTH_CHECK),
        ("exit code 127: sh: curl: not found", CauseKind.HEALTH_CHECK),
    ],
)
def test_failed_health_check_is_compared_with_the_sockets(failure, kind):
    assert first_cause(api(rule=AlertRule.UNHEALTHY, failure=failure))[1] is kind


def test_routed_port_without_a_health_check_is_compared_with_the_sockets():
    assert first_cause(api(listens="0.0.0.0:3000", routes=(RouteSpec(),)))[1] is CauseKind.WRONG_PORT


def test_recent_revision_is_evidence_without_its_secret_values():
    fields = (
        FieldChange(key="env.DB_PASSWORD", before='"a"', after='"hunter2"'),
        FieldChange(key="env.MODE", before='"1"', after=""),
        FieldChange(key="command", before="", after='["redis-server","--requirepass","k3g"]'),
    )
    revision = RevisionView(
        revision=2, created_at_ms=0, cause="", workload="", replicas=1, is_current=True, fields=fields
    )
    seen = api("KeyError: 'MODE'", rule=LOOP)
    seen = replace(seen, view=replace(seen.view, revision=2), revisions=(revision,))
    recent, old = (diagnose(seen.spec.id, project_of(replace(seen, since_ms=ms))) for ms in (5_000, 5_000_000))
    assert "revision 2 of api changed env.DB_PASSWORD (value not shown), removed env.MODE" in str(recent.evidence)
    assert not any(secret in str(recent) for secret in ("hunter2", "k3g"))
    assert [one.causes[0].command for one in (recent, old)] == ["orca rollback api", "orca export api"]


def test_user_name_that_equals_a_service_name_is_not_a_dependency():
    db = service("db", 5432, env={"POSTGRES_USER": "api", "URL": "postgres://api:pw@localhost/api"})
    assert dependencies_of(db.spec, [api().spec], (), ()) == ()
    assert dependencies_of(db.spec, [api().spec], hosts_in(["upstream app { server api:8000; }"]), ()) == (
        "default/api",
    )


def alert(rule, name, at_ms=0, severity=Severity.ERROR):
    service = f"default/{name}"
    return AlertView(
        id=f"{rule.value}:{service}",
        rule=rule,
        severity=severity,
        state=AlertState.FIRING,
        subject=name,
        since_ms=at_ms,
        last_ms=at_ms,
        facts=("",),
        service=service,
    )


def test_one_incident_is_one_alert_and_an_unrelated_one_stays():
    other = service("blog", 80, "ModuleNotFoundError: No module named 'x'", rule=LOOP)
    project = project_of(api(REFUSED.format("db", 5432)), service("db", 5432, BAD_CONFIG, rule=LOOP), other)
    alerts = [alert(SURGE, "api"), alert(AlertRule.ROLLOUT_FAILED, "db"), alert(LOOP, "db"), alert(LOOP, "blog")]
    found = merge_by_root(merge_by_service(alerts), {one: diagnose(one, project) for one in project.observed})
    assert [(one.id, one.affected, one.stands_for) for one in found] == [
        ("crash-loop:default/db", ("default/api",), ("rollout-failed:default/db", "error-surge:default/api")),
        ("crash-loop:default/blog", (), ()),
    ]


def test_merged_alert_keeps_the_worst_severity_and_an_old_one_hides_no_new_failure():
    (merged,) = merge_by_service([alert(SURGE, "api"), alert(AlertRule.UNHEALTHY, "api", severity=Severity.WARNING)])
    assert (merged.rule, merged.severity) == (AlertRule.UNHEALTHY, Severity.ERROR)
    assert (
        len(merge_by_service([alert(AlertRule.OUT_OF_MEMORY, "api"), alert(AlertRule.ROLLOUT_FAILED, "api", 900_000)]))
        == 2
    )


@pytest.mark.parametrize(
    ("line", "root", "cause"),
    [
        ("ReplyError: OOM command not allowed when used memory > 'maxmemory'.", "kv", "it is full at its maxmemory"),
        ("error: sorry, too many clients already", "db", "it has reached max_connections"),
        ('connection to server at "pg.example.com" failed: too many clients already', "api", "its database has"),
        ("MemoryError: out of memory", "api", "it ran out of memory"),
        ("TimeoutError: QueuePool limit of size 5 overflow 10 reached", "api", "it reached a connection"),
    ],
)
def test_limit_is_blamed_on_the_service_that_has_it(line, root, cause):
    client = service("api", 80, line, rule=SURGE, env={"A": "redis://kv", "B": "postgres://db"})
    found = first_cause(client, service("kv", 6379), service("db", 5432))
    assert (found[0], found[2][: len(cause)]) == (root, cause)


@pytest.mark.parametrize("changed", ["api", "db"])
def test_rejected_login_is_shown_with_the_secret_that_changed_on_either_side(changed):
    secrets = (SecretChange(name="password", at_ms=1000, actor="token:ci"),)
    services = [
        replace(one, view=replace(one.view, revision=2), since_ms=9000, secrets=secrets if one.name == changed else ())
        for one in (api("OperationalError: password authentication failed"), service("db", 5432))
    ]
    found = diagnose("default/api", project_of(*services, changed=tuple(services)))
    assert found.earlier_changes == ("8s earlier, token:ci changed the secret password.",)


def test_killed_child_process_outranks_the_error_that_its_parent_logs():
    seen = api("RuntimeError: worker timed out", rule=AlertRule.OUT_OF_MEMORY, failure="killed")
    kill = replace(seen.failures[0], kind=EventKind.FIGURE_EXCEEDED, figure="oom_kill", is_out_of_memory=True)
    assert [one.rule for one in evaluate([replace(kill, service=seen.spec.id)], 1, {}, frozenset())] == [seen.rule]
    assert "killed a child process" in first_cause(replace(seen, failures=(kill,)))[2]


@pytest.mark.parametrize(
    "message", ["the database system is starting up", 'role "root" does not exist', "terminating connection due to x"]
)
def test_normal_messages_of_postgres_explain_nothing(message):
    db = service("db", 5432, f"2026-12-26 14:07:01.123 UTC [41] FATAL:  {message}")
    assert diagnose("default/api", project_of(api(), db)).causes == ()


@pytest.mark.parametrize(
    ("line", "root", "kind"),
    [
        ("ERROR https://db/: certificate verify failed: certificate has expired", "db", CauseKind.CERTIFICATE),
        ("ERROR https://example.com/: certificate has expired", "api", CauseKind.CERTIFICATE),
        ("ERROR https://db/: unable to get local issuer certificate", "api", CauseKind.CERTIFICATE),
        ("ERROR http://db/put returned 429: etcdserver: mvcc: database space exceeded", "db", CauseKind.DISK_FULL),
        ("HTTPError: 429 Client Error: Too Many Requests for url: http://db/", "db", CauseKind.CONNECTION_LIMIT),
        ("ERROR http://db/ returned 507: No space left on device", "db", CauseKind.DISK_FULL),
        ("ERROR http://db/ returned 500: shard 4 is sealed", "db", CauseKind.OTHER),
        ("ERROR http://db/: HTTP Error 503", "db", CauseKind.OTHER),
        ("ERROR http://db/ returned 400: shard 4 is sealed", "api", CauseKind.OTHER),
        ("ERROR http://db/ returned 429: <html>", "db", CauseKind.CONNECTION_LIMIT),
        ("psycopg2.errors.DataCorrupted: invalid page in block 0", "db", CauseKind.CORRUPT_DATA),
        ("ERROR Timeout reading from socket", "api", CauseKind.TIMEOUT),
        ("[CRITICAL] WORKER TIMEOUT (pid:8)", "api", CauseKind.TIMEOUT),
    ],
)
def test_server_that_logs_nothing_is_blamed_for_what_its_client_reports_about_it(line, root, kind):
    assert first_cause(api(line), service("db", 5432))[:2] == (root, kind)


@pytest.mark.parametrize("last", ["Connection reset by peer", "Broken pipe", "db:5432: Connection reset by peer"])
def test_change_of_a_server_that_closes_connections_is_shown_while_it_is_recent(last):
    fields = (FieldChange(key="source.command", before="a", after="b"),)
    new = RevisionView(revision=2, created_at_ms=1, cause="", workload="", replicas=1, is_current=True, fields=fields)
    db = service("db", 5432)
    db = replace(db, view=replace(db.view, revision=2), revisions=(new,), since_ms=9000)
    client = api("ERROR Protocol error: unauthenticated bulk length", f"ERROR {last}")

    projects = (project_of(replace(client, since_ms=since_ms), db) for since_ms in (9000, 900_000))
    recent, old = (diagnose("default/api", replace(one, changed=(one.observed["default/db"],))) for one in projects)

    assert "revision 2 of db changed source.command" in " ".join(recent.earlier_changes)
    assert "unauthenticated bulk length" in " ".join(recent.sightings)
    assert old.changes == ()


def test_error_response_is_not_blamed_on_another_dependency_that_logs_an_error():
    client = service("api", 80, "ERROR http://db/: HTTP Error 503", rule=SURGE, env={"A": "http://kv"})
    assert first_cause(client, service("db", 5432), service("kv", 81, "ERROR shard 4 is sealed"))[0] == "db"


@pytest.mark.parametrize(
    ("free_bytes", "cause"), [(0, "its volume files (4.0 MiB, at /srv) is full"), (2**21, "its disk is full")]
)
def test_volume_is_named_only_if_it_was_measured_as_full(free_bytes, cause):
    seen = api("OSError: [Errno 28] No space left on device", mounts=(MountSpec(source="files", target="/srv"),))
    stats = replace(seen.stats[0], mounts=(MountSpace(target="/srv", size_bytes=2**22, free_bytes=free_bytes),))
    assert first_cause(replace(seen, stats=(stats,))) == ("api", CauseKind.DISK_FULL, cause)


@pytest.mark.parametrize(("repeats", "is_new", "is_quoted"), [(9, True, True), (2, True, False), (9, False, False)])
def test_slow_service_quotes_what_its_dependency_has_begun_to_repeat(repeats, is_new, is_quoted):
    line = "[55] LOG: process 55 still waiting for AccessShareLock on relation 16384 of database 5 after 1000.1 ms"
    database = replace(service("db", 5432), lines=informative_lines([line] * repeats, [] if is_new else [line]))
    found = diagnose("default/api", project_of(api(rule=AlertRule.SLOW_ANSWERS), database))
    assert ("still waiting for AccessShareLock" in " ".join(found.sightings), found.is_observed) == (is_quoted, False)
