"""A cause is probable only with evidence that is tied to the service and the time of its failure."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.driver import _with_measurements
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.diagnosis.summary_parts import service_brief, unread_note
from orca.model.alert import AlertRule, CauseKind
from orca.model.spec import ContainerImage, Resources
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE, alert, api, project_of, service

SLOW = AlertRule.SLOW_ANSWERS
STARTUP_LOGS = sorted((Path(__file__).parent / "startup_logs").glob("*.txt"))
"""What the images of the reference apps logged at a healthy start; for the databases, also at later ones."""
NO_DATABASE = '2026-12-30 07:02:48.087 UTC [61] FATAL:  database "misspelt" does not exist'
NO_FILE = "FileNotFoundError: [Errno 2] No such file or directory: 'logo.png'"


def diagnosis(*services):
    return diagnose(services[0].spec.id, project_of(*services))


def summary(*services):
    found = diagnosis(*services)
    return service_brief(services[0].spec.id, services[0].rule, found, ()).template + unread_note(found)


def report(*command):
    seen = service("report", 1)
    return replace(seen, spec=replace(seen.spec, source=ContainerImage(image="postgres", command=command)))


@pytest.mark.parametrize("rule", [SLOW, SURGE])
@pytest.mark.parametrize(
    "line",
    [
        NO_DATABASE,
        'FATAL:  password authentication failed for user "report"',
        "[ERROR] Access denied for user 'misspelt'@'172.18.0.3' (using password: YES)",
    ],
)
def test_error_of_another_client_is_not_blamed(rule, line):
    other = report("sh", "-c", "while sleep 15; do psql -h db -U postgres misspelt -c select; done")
    assert diagnosis(api(rule=rule), service("db", 5432, line), other).causes == ()


def test_error_of_a_client_does_not_explain_the_alert_of_its_server():
    other = report("psql", "-h", "db", "misspelt")
    assert diagnosis(service("db", 5432, NO_DATABASE, rule=AlertRule.UNHEALTHY), other).causes == ()


def test_error_of_an_unknown_client_may_explain_errors_but_not_slowness():
    db = service("db", 5432, NO_DATABASE)
    assert diagnosis(api(rule=SLOW), db).causes == ()
    assert "possibly because its configuration is invalid" in summary(api(), db)


def test_rejected_login_is_probable_only_for_the_one_client_that_uses_the_name():
    db = service("db", 5432, 'FATAL:  password authentication failed for user "api"')
    assert "probably because its credentials were rejected" in summary(api(), db)
    assert "possibly because its credentials" in summary(api(), db, report("psql", "-h", "db", "-U", "api"))


@pytest.mark.parametrize(
    ("own", "logged", "is_clear"),
    [
        ((), "ERROR:  canceling statement due to statement timeout", False),
        ((), "ERROR:  permission denied for table salaries", False),
        (("psycopg2.errors.QueryCanceled: cancelled",), "ERROR:  canceling statement due to statement timeout", True),
        ((), "ERROR:  could not extend file: No space left on device", True),
    ],
)
def test_error_of_a_running_server_is_a_guess_unless_the_client_reports_it_or_it_hits_all(own, logged, is_clear):
    found = diagnosis(api(*own), service("db", 5432, logged))
    assert (found.root, found.is_clear) == ("default/db", is_clear)


def test_own_error_is_a_guess_if_it_is_old_has_stopped_or_does_not_fit_the_symptom():
    seen = replace(api(NO_FILE), logged_ms=1_000_000, now_ms=1_010_000)
    assert diagnosis(seen).is_clear
    for other in (
        replace(seen, lines=informative_lines([NO_FILE], earlier=[NO_FILE])),
        replace(seen, now_ms=2_000_000),
        replace(seen, rule=SLOW),
    ):
        assert "possibly because a required file" in summary(other)


@pytest.mark.parametrize("path", STARTUP_LOGS, ids=lambda path: path.stem)
@pytest.mark.parametrize("starts", [1, 3])
def test_healthy_start_up_yields_no_cause(path, starts):
    texts = path.read_text().splitlines() * starts
    lines = informative_lines(texts, earlier=[])
    for rule in (SURGE, SLOW, AlertRule.UNHEALTHY):
        assert diagnosis(replace(api(rule=rule), lines=lines)).causes == ()
        assert diagnosis(api(rule=rule), replace(service("db", 5432), lines=lines)).causes == ()
    assert [one.cause for one in diagnosis(api(*texts, rule=LOOP)).causes] == ["the program exited with an error"]


@pytest.mark.parametrize("error", [NO_FILE, "cannot write /data/x: No space left on device", "PANIC: shard is sealed"])
def test_error_counts_after_a_start_up_and_before_the_next(error):
    start = STARTUP_LOGS[0].read_text().splitlines()
    assert diagnosis(api(*start, error, *start, rule=LOOP)).line == error


def test_saturated_host_is_the_first_guess_for_a_slow_service_but_does_not_outrank_a_clear_error():
    busy = {"busy_hosts": ("n2",)}
    expected = "api responds slowly, possibly because the CPU of node n2 is saturated. Find what keeps n2 busy"
    assert summary(replace(api(NO_FILE, rule=SLOW), **busy)).startswith(expected)
    assert summary(api(rule=SLOW), replace(service("db", 5432), **busy)).startswith(expected)
    assert [one.kind for one in diagnosis(replace(api(NO_FILE), **busy)).causes] == [CauseKind.MISSING_FILE]
    failing = diagnosis(replace(api(), **busy))
    assert failing.causes == ()
    assert failing.evidence[-1].text == "api runs on node n2, whose CPU was saturated in the last minute"


def test_evidence_about_a_host_does_not_hide_the_measured_error_rate():
    evidence = diagnosis(replace(api(), busy_hosts=("n2",))).evidence
    surge = replace(alert(SURGE, "api"), evidence=evidence, quotes=("api: 50% of responses were 5xx errors",))
    assert [one.text for one in _with_measurements(surge)] == [*(one.text for one in evidence), *surge.quotes]


@pytest.mark.parametrize(("rule", "logs"), [(SLOW, ()), (SLOW, (NO_FILE,)), (SURGE, ()), (SURGE, ("WORKER TIMEOUT",))])
def test_replica_at_its_cpu_limit_outranks_a_guess(rule, logs):
    seen = api(*logs, rule=rule, resources=Resources(cpu_milli=500))
    seen = replace(seen, stats=(replace(seen.stats[0], cpu_milli=495),))
    db = service("db", 5432, "ERROR:  duplicate key value violates unique constraint")
    assert "probably because it is throttled at its CPU limit of 0.5 cores" in summary(seen, db)


def test_guess_says_which_logs_could_not_be_read():
    seen, db = (replace(one, log_problem="the engine timed out") for one in (api(rule=LOOP), service("db", 5432)))
    assert summary(seen, db).endswith(". The logs of api and db could not be read.")
    assert "the logs of db could not be read: the engine timed out" in [
        one.text for one in diagnosis(seen, db).evidence
    ]
