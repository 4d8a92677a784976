"""A node that stays down keeps no alert open that the other nodes have seen end."""

from node.alerts.notifications.lost_reporters import RETURN_MS, LostReporters
from node.alerts.rule_engine import evaluate
from orca.model.events import EventKind
from orca.model.nodes.members import MemberState, MemberView
from tests.unit.node.alerts.diagnosis.test_host_incidents import event


def test_report_of_a_lost_node_counts_until_a_live_node_sees_the_recovery():
    steps = (("n", EventKind.FIGURE_EXCEEDED), ("m", EventKind.FIGURE_EXCEEDED), ("m", EventKind.FIGURE_SETTLED))
    events = [
        event(kind, node=node, at_ms=at_ms, figure="error_share", service="default/web")
        for at_ms, (node, kind) in enumerate(steps)
    ]
    reporters = LostReporters()

    def fires(known, state, now_ms=10):
        states = {"n": state, "m": MemberState.ALIVE}
        members = [MemberView(name=one, id=one, address="", state=its, state_age_ms=0) for one, its in states.items()]
        (found,) = evaluate(reporters.current_events(known, members, now_ms), now_ms, {}, frozenset())
        return found.resolved_at_ms is None

    assert fires(events, MemberState.ALIVE)
    assert fires(events[:1], MemberState.FAILED)
    assert not fires(events, MemberState.FAILED)
    assert not fires(events, MemberState.ALIVE)
    assert fires(events, MemberState.ALIVE, 10 + RETURN_MS)
