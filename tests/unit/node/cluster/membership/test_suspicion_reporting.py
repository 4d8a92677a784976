"""Alerts from gossip suspicions."""

import msgspec
import pytest

from node.cluster.membership.suspicion_reporting import LASTING_MS, SuspicionFilter
from node.monitoring.timeseries.thresholds import ThresholdMonitor
from orca.model.alerts.views import AlertRule, AlertState
from orca.model.nodes.members import MemberState, MemberView
from orca.model.units import Instant
from tests.unit.node.alerts.test_metric_rules import Measured
from tests.unit.node.alerts.test_rule_engine import History, K

THREE = MemberView(name="three", id=None, address="10.0.0.3:7946", state=MemberState.ALIVE, state_age_ms=0)


@pytest.mark.parametrize("end", [MemberState.ALIVE, MemberState.FAILED])
def test_lasting_suspicion_alerts_until_it_is_resolved(end: MemberState) -> None:
    doubts, history = SuspicionFilter(), History()

    def look(at_s: int, state: MemberState, age_ms: int = 0) -> dict[AlertRule, AlertState]:
        for draft in doubts.new_events([msgspec.structs.replace(THREE, state=state, state_age_ms=age_ms)]):
            history.tell(at_s, draft.kind, getattr(draft.message, "message", draft.message), service=None)
        return {rule: one.state for rule, one in history.at(at_s).items()}

    assert look(0, MemberState.SUSPECT, 2_000) == look(5, MemberState.ALIVE) == {}
    for at_s in (20, 25):
        assert look(at_s, MemberState.SUSPECT, LASTING_MS) == {AlertRule.NODE_SUSPECT: AlertState.FIRING}
    assert len(history.events) == 1
    if end is MemberState.FAILED:
        history.member(29, K.MEMBER_FAILED)
        assert look(30, end) == {AlertRule.NODE_FAILED: AlertState.FIRING}
    else:
        assert look(30, end) == {AlertRule.NODE_SUSPECT: AlertState.RESOLVED}


def test_repeated_false_suspicion_raises_a_temporary_alert() -> None:
    doubts, watch, told = SuspicionFilter(), ThresholdMonitor(), []
    for at_s in range(0, 1_200, 5):
        lately = doubts.recent_refutes(min(5, at_s // 60), Instant(at_s))
        told += [(at_s, type(one).__name__) for one in watch.step({"gossip_refutes": {"n": lately}}, Instant(at_s))]
    assert told == [(300, "Exceeded"), (900, "Recovered")]
    history = Measured()
    history.figure(300, "gossip_refutes", is_of_service=False)
    assert list(history.at(300)) == [AlertRule.GOSSIP_FALSE_POSITIVES]
