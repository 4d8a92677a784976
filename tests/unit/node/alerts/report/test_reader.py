"""A report has the unusual log lines of the failing service and its dependencies, from the right period."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from node.alerts.diagnosis.replica_logs import INTERNAL_VIEWER
from node.alerts.report.reader import ReportReader
from orca.errors import NotAvailableError
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.alerts.views import AlertImpact, AlertRule
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.monitoring.views import LogRecord
from orca.specs.text_loader import load_text
from tests.support.node.diagnosed_alerts import alert_with_log

SINCE_MS = 1_000_000
ALERT = replace(alert_with_log([]), since_ms=SINCE_MS, last_ms=SINCE_MS, evidence=())
SERVICES = """
project = "default"
[[service]]
name = "web"
image = "web"
env = { DB_HOST = "db" }
KEYS
[[service]]
name = "db"
image = "db"
[[service]]
name = "unrelated"
image = "other"
"""


class Cluster:
    """`lines` are (service, seconds after the alert's start, text). Reads of web's log first run into `faults`."""

    def __init__(self, *lines, faults=(), keys="", deployed_s=-5000, ready_s=-5000):
        self.lines = lines
        self.faults = list(faults)
        self.specs = load_text(SERVICES.replace("KEYS", keys), filename="service.toml").specs
        self.deployed_ms = SINCE_MS + deployed_s * 1000
        self.ready_ms = SINCE_MS + ready_s * 1000

    def project_specs(self, project):
        return self.specs

    def service(self, service):
        view = SimpleNamespace(is_stopped=False, allocations=[SimpleNamespace(is_ready=True, since_ms=self.ready_ms)])
        return SimpleNamespace(spec=next(spec for spec in self.specs if spec.id == service), service=view)

    def history(self, service):
        fields = (FieldChange(key="image", before="a", after="b"),)
        revision = RevisionView(
            revision=2,
            created_at_ms=self.deployed_ms,
            cause="",
            workload="",
            replicas=1,
            is_current=True,
            fields=fields,
        )
        return SimpleNamespace(revisions=[revision] if service == "default/web" else [])

    async def read(self, caller, query):
        return SimpleNamespace(series=(), step_s=10)

    @asynccontextmanager
    async def logs(self, caller, query):
        if query.service == "default/web" and not query.previous and self.faults:
            await self.faults.pop()()
        yield self._records(query)

    async def _records(self, query):
        for name, after_s, text in () if query.previous else self.lines:
            at_ms = SINCE_MS + after_s * 1000
            if query.service == f"default/{name}" and query.since_ms <= at_ms <= (query.until_ms or at_ms):
                yield LogRecord(service=query.service, allocation=name, slot=0, at_ms=at_ms, stream="stdout", text=text)

    async def report(self, alert=ALERT):
        reader = ReportReader(self, self, self, lambda service: ["swordfish"], lambda service, text: text)
        diagnosed = SimpleNamespace(alert=alert, observation=SimpleNamespace(at_ms=alert.last_ms + 60_000), silent=())
        return await reader.read(INTERNAL_VIEWER, diagnosed)


def texts(report, section="logs"):
    return [item.text for item in report.evidence if item.section.value == section]


async def test_report_has_the_impact_and_the_new_lines_of_a_healthy_dependency():
    cluster = Cluster(
        ("db", -700, "WARNING: backup 11 is slow"),
        ("db", -60, "WARNING: huge pages are off"),
        ("db", -5, "LOG: swordfish waits for shelf 3"),
        ("db", 5, "LOG: swordfish waits for shelf 4"),
        ("db", -300, "WARNING: backup 12 is slow"),
        ("db", 6, "WARNING: backup 13 is slow"),
        ("unrelated", 5, "ERROR: out of paper"),
        ("web", 5, '10.0.0.1 - - "GET / HTTP/1.1" 500 12'),
        ("web", 5, "[ERROR] Worker failed to boot."),
        ready_s=-60,
    )
    report = await cluster.report(replace(ALERT, impact=AlertImpact(text="Half of the requests fail.")))
    assert texts(report) == ["db logged: LOG: [redacted] waits for shelf 4"]
    assert texts(report, "impact") == ["Half of the requests fail."]


async def test_start_up_warning_counts_only_if_the_previous_revision_did_not_log_it():
    cluster = Cluster(
        ("web", -700, "WARNING: debug toolbar is off"),
        ("web", -199, "WARNING: debug toolbar is off"),
        ("web", -199, "WARNING: pool size is zero"),
        deployed_s=-200,
        ready_s=-198,
    )
    assert texts(await cluster.report()) == ["web logged: WARNING: pool size is zero"]


async def test_report_of_a_failed_run_has_only_the_lines_of_its_own_time():
    cluster = Cluster(
        ("db", 0, "ERROR: the first run's problem"),
        ("db", 3601, "ERROR: column is gone"),
        ("db", 3650, "ERROR: a later client's problem"),
        keys='restart = "never"',
        deployed_s=3600,
    )
    report = await cluster.report(replace(ALERT, rule=AlertRule.COPY_FAILED, last_ms=SINCE_MS + 3_602_000))
    assert texts(report) == ["db logged: ERROR: column is gone"]
    assert "problem" not in report.markdown


async def refuse():
    raise NotAvailableError("the engine is busy")


@pytest.mark.parametrize("fault", [refuse, trio.sleep_forever])
async def test_log_that_cannot_be_read_is_tried_again_before_it_is_reported_missing(fault, autojump_clock):
    line = ("web", 1, "ERROR: out of paper")
    autojump_clock.autojump_threshold = 0.2  # a worker thread's time must not count as a timeout

    recovered = await Cluster(line, faults=[fault]).report()
    assert (texts(recovered), recovered.gaps) == (["web logged: ERROR: out of paper"], ())

    (gap,) = (await Cluster(line, faults=[fault, fault]).report()).gaps
    assert gap.startswith("cannot read the log of web")


async def test_report_has_the_change_and_the_new_lines_of_a_suspect_neighbour():
    cluster = Cluster(("unrelated", -5, "rewrote the prices"), deployed_s=-30)
    history = cluster.history("default/web")
    cluster.history = lambda service: history
    change = RecentChange(
        service="default/unrelated", revision=2, at_ms=0, key="image", text="", support=ChangeSupport.LIKELY
    )
    report = await cluster.report(replace(ALERT, changes=(change,)))
    assert texts(report, "changes")[0] == "revision 2 of unrelated changed image from a to b"
    assert texts(report) == ["unrelated logged: rewrote the prices"]
