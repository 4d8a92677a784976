"""Errors and latency that Orca's held responses cause are not blamed on the app."""

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.driver import Situation
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.possible_causes import usual_causes
from node.alerts.remedies import remedies_of
from orca.model.alerts.views import AlertRule, AlertState, CauseKind, EvidenceKind
from orca.model.failover.reports import HoldDelay
from orca.model.failover.settings import FailoverSpec
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import RouteSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.support.node.api.endpoints import Endpoints
from tests.support.node.api.fake_node import FakeControl
from tests.unit.node.alerts.diagnosis.test_host_incidents import DB_REFUSED, fault, on
from tests.unit.node.alerts.diagnosis.test_root_cause import SURGE, alert, api, project_of, service

BUG = "TypeError: 'NoneType' object is not iterable"
HELD = make_spec("web", failover=FailoverSpec(), routes=(RouteSpec(),))
TIMED_OUT = {"delay": HoldDelay.TIMED_OUT}


def view_with(**report):
    """Return the view of a project whose owner reports that."""
    world = FailoverWorld.running()
    world.faults["a"] = report
    world.report_pools()
    return world.view()


class ReplicatedControl(FakeControl):
    def __init__(self, spec, view):
        super().__init__()
        self.specs[spec.id] = spec
        self.revisions[spec.id] = 1
        self.view = view

    async def services(self, project=None, only=()):
        return replace(await super().services(project, only), failover=(self.view,))


def diagnoser_of(spec, view):
    return Endpoints(ReplicatedControl(spec, view)).alerts.diagnoser


def firing(rule):
    return replace(alert(rule, "web"), causes=tuple(usual_causes(rule, "web")))


async def diagnosed(spec, rule, view):
    situation = Situation(alerts=[firing(rule)], events=(), now_ms=60_000)
    (found,) = await diagnoser_of(spec, view).diagnose(situation)
    return found


@pytest.mark.parametrize("rule", [SURGE, AlertRule.SLOW_ANSWERS])
@pytest.mark.parametrize(
    ("report", "evidence"),
    [
        ({"delay": HoldDelay.SLOW}, "delayed responses"),
        (TIMED_OUT, "failed requests with 504"),
        ({"following": ()}, "no standby follows the owner a"),
    ],
)
def test_replication_is_the_cause_instead_of_a_log_line(rule, report, evidence):
    seen = replace(api(BUG, rule=rule), failover=view_with(**report))
    found = diagnose(seen.spec.id, project_of(seen))

    assert [cause.kind for cause in found.causes] == [CauseKind.REPLICATION]
    assert found.is_observed
    assert any(evidence in shown.text for shown in found.evidence)


def test_log_line_is_blamed_while_replication_keeps_up():
    seen = replace(api(BUG), failover=view_with())
    found = diagnose(seen.spec.id, project_of(seen))
    assert (found.causes[0].kind, found.line) == (CauseKind.APPLICATION_ERROR, BUG)


def test_lost_host_of_the_owner_stays_the_root_of_its_incident():
    world = FailoverWorld.running()
    world.lose("a")
    front = on("m", api(DB_REFUSED), failover=world.view())
    lost = fault(CauseKind.NODE_DOWN)

    found = diagnose(front.spec.id, project_of(front, on("n", service("db", 5432, ready=0)), faults=(lost,)))
    assert (found.fault, found.line) == (lost, "")


async def test_alert_names_replication_and_proposes_nothing_about_the_app():
    found = await diagnosed(HELD, SURGE, view_with(**TIMED_OUT))
    assert "web returns 5xx errors, because replication stalled" in found.summary.text
    assert all(evidence.kind is not EvidenceKind.LOG for evidence in found.evidence)

    view = api().view
    own = replace(found, service=view.id, root_service=view.id, rule=AlertRule.UNHEALTHY)
    assert remedies_of(replace(own, causes=()), view, HELD, ())
    assert remedies_of(own, view, HELD, ()) == ()


@pytest.mark.parametrize(
    ("spec", "rule"),
    [
        (replace(HELD, failover=None), SURGE),
        (replace(HELD, failover=FailoverSpec(standbys=0)), SURGE),
        (replace(HELD, routes=(RouteSpec(rules=RouteRules(hold=())),)), SURGE),
        (HELD, AlertRule.UNHEALTHY),
    ],
)
async def test_replication_explains_only_the_errors_and_latency_of_held_responses(spec, rule):
    found = await diagnosed(spec, rule, view_with(**TIMED_OUT))
    assert all(cause.kind is not CauseKind.REPLICATION for cause in found.causes)


async def test_present_delay_does_not_explain_a_resolved_alert():
    resolved = replace(firing(SURGE), state=AlertState.RESOLVED, resolved_at_ms=1000)
    situation = Situation(alerts=[resolved], events=(), now_ms=60_000)
    found = await diagnoser_of(HELD, view_with(**TIMED_OUT)).diagnose_resolved(resolved, situation)
    assert all(cause.kind is not CauseKind.REPLICATION for cause in found.causes)
