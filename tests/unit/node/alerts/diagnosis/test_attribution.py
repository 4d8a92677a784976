"""A headline quotes only lines that are tied to the failing service, and names only a cause that Orca observed."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.driver import _with_measurements
from node.alerts.diagnosis.headline import service_headline
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.root_cause import diagnose
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.spec.service import ContainerImage, Resources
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
    return " ".join(found.sightings) if not found.causes else service_headline(services[0].spec.id, found).text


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
    assert 'db logs “FATAL: database "misspelt" does not exist”.' in summary(api(), db)


def test_rejected_login_is_quoted_from_the_log_of_the_server():
    db = service("db", 5432, 'FATAL:  password authentication failed for user "api"')
    assert summary(api(), db) == (
        'api is failing. db logs “FATAL: password authentication failed for user "api"”. '
        "Start with `orca logs api --tail 50`."
    )


@pytest.mark.parametrize(
    "logged",
    [
        "ERROR:  canceling statement due to statement timeout",
        "ERROR:  permission denied for table salaries",
        "ERROR:  could not extend file: No space left on device",
    ],
)
def test_error_of_a_running_server_is_quoted_and_not_called_the_cause(logged):
    services = (api(), service("db", 5432, logged))
    found = diagnosis(*services)

    assert (found.root, found.is_observed) == ("default/db", False)
    assert f"db logs “{' '.join(logged.split())}”" in summary(*services)
    assert "because" not in summary(*services)


@pytest.mark.parametrize(
    "line",
    [
        NO_FILE,
        "requests.exceptions.HTTPError: 404 Client Error: Not Found for url: https://rates.example.com/v1/eur",
        "smtplib.SMTPDataError: (550, b'5.4.5 Daily sending quota exceeded')",
        "ledger.errors.PeriodClosed: the books for March are closed",
        "MemoryError: out of memory",
        "OSError: [Errno 28] No space left on device",
    ],
)
@pytest.mark.parametrize("rule", [SURGE, LOOP])
def test_words_in_a_log_line_never_become_a_cause_in_the_headline(line, rule):
    assert summary(api(line, rule=rule)) == f"api is failing. api logs “{line}”. Start with `orca logs api --tail 50`."


def test_warning_is_quoted_only_if_the_program_gave_up_right_after_it():
    warning = "Warning: Could not create server TCP listening socket *:6379: bind: Address already in use"
    error = "Failed listening on port 6379 (TCP), aborting."

    assert "Address already in use" in summary(api(warning, error, rule=LOOP))
    assert "Address already in use" not in summary(api(warning, "Loading the data set", error, rule=LOOP))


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


def test_saturated_host_is_stated_for_a_slow_service_but_does_not_outrank_an_error():
    busy = {"busy_hosts": ("n2",)}
    expected = "The CPU of node n2 is saturated."
    assert expected in summary(replace(api(NO_FILE, rule=SLOW), **busy))
    assert expected in summary(api(rule=SLOW), replace(service("db", 5432), **busy))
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
    assert "api is failing, because it is throttled at its CPU limit of 0.5 cores" in summary(seen, db)


def test_headline_says_which_logs_could_not_be_read():
    seen, db = (replace(one, log_problem="the engine timed out") for one in (api(rule=LOOP), service("db", 5432)))
    assert ". The logs of api and db could not be read." in summary(seen, db)
    assert "the logs of db could not be read: the engine timed out" in [
        one.text for one in diagnosis(seen, db).evidence
    ]
