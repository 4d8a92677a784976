"""Only the node that was away is blamed for an interruption, but a lone survivor is believed."""

import pytest

from gossip.membership_interface import StatusChange
from node.alerts.rule_engine import evaluate
from node.cluster.cut_off import may_be_cut_off
from node.cluster.membership.member_events import MemberEventRecorder
from node.cluster.membership.suspicion_reporting import LASTING_MS, SuspicionFilter
from node.core.monitoring.event_identity import EventDraft, Wording, shared_fingerprint
from node.monitoring.event_merge import Cursor, NodePage, merge_events, merge_pages
from orca.model.events import EventKind, NodeEvent
from orca.model.nodes.members import MemberState, MemberView
from tests.support.gossip.rpc.memory_backend import make_member

NAMES = {name: name for name in ("n1", "n2", "n3", "n4", "n5")}


def view(name, state="alive", heard_age_ms=300, **fields):
    fields = {"id": name, "address": "10.0.0.1:7946", "state_age_ms": LASTING_MS, **fields}
    return MemberView(name=name, state=MemberState(state), heard_age_ms=heard_age_ms, **fields)


class Logs:
    """The event logs of all nodes."""

    def __init__(self):
        self.events = []

    def add(self, at_s, observer, draft):
        text = draft.message if isinstance(draft.message, Wording) else Wording(draft.message, draft.message)
        self.events.append(
            NodeEvent(
                sequence=len(self.events) + 1,
                at_ms=int(at_s * 1000),
                node=observer,
                kind=draft.kind,
                message=text.message,
                subject=draft.subject,
                cut_off_observer=draft.cut_off_observer,
                fingerprint=shared_fingerprint(draft, text.identity),
            )
        )

    def lose(self, observers, members, at_s, until_s=None, *, is_cut_off=False):
        for observer in observers.split():
            for name in members.split():
                self._change(at_s, observer, StatusChange.FAILED, name, is_cut_off)
                if until_s is not None:
                    self._change(until_s, observer, StatusChange.JOINED, name, is_cut_off)

    def _change(self, at_s, observer, change, name, is_cut_off):
        def record(kind, message, severity, **fields):
            self.add(at_s, observer, EventDraft(kind=kind, message=message, severity=severity, **fields))

        recorder = MemberEventRecorder(record, lambda: observer if is_cut_off else "")
        recorder.changed(change, make_member(name, int(name[1])))

    def alerts(self, at_s):
        found = evaluate(merge_events(self.events), at_s * 1000, NAMES, frozenset(NAMES))
        return {alert.id: alert.state.value for alert in found}


@pytest.mark.parametrize(
    ("states", "heard_age_ms", "health_score", "expected"),
    [
        ("", 0, 0, False),
        ("alive", 300, 0, False),
        ("failed", 300, 0, True),
        ("failed alive", 300, 0, False),
        ("failed suspect", 300, 0, True),
        ("failed alive", 300, 2, False),
        ("failed alive", 4_000, 0, False),
        ("failed alive", 2_200, 1, True),
        ("failed failed alive alive", 300, 0, False),
        ("failed failed suspect alive", 300, 0, True),
        ("failed alive left removed", 300, 0, False),
    ],
)
def test_node_may_be_cut_off_without_contact_to_a_majority(states, heard_age_ms, health_score, expected):
    peers = [view(f"peer{index}", state, heard_age_ms) for index, state in enumerate(states.split())]
    assert may_be_cut_off([view("n1", heard_age_ms=None, is_observer=True), *peers], health_score) is expected


def test_repeated_interruptions_blame_only_the_node_that_was_away():
    logs = Logs()
    for at_s in (100, 200, 300):
        logs.lose("n1", "n2 n3", at_s, at_s + 4, is_cut_off=True)
        logs.lose("n2 n3", "n1", at_s + 1, at_s + 3)
    assert logs.alerts(310) == {"node-failed:n1": "resolved", "node-flapping:n1": "firing"}
    pages = [
        NodePage(node=node, events=tuple(event for event in logs.events if event.node == node), last_sequence=99)
        for node in NAMES
    ]
    listed = merge_pages(pages, Cursor(), 100).events
    assert [event.subject for event in listed if event.kind is EventKind.MEMBER_FAILED] == ["n1"] * 3


def test_reports_that_arrive_before_their_recovery_raise_nothing():
    logs = Logs()
    logs.lose("n1 n2", "n3 n4 n5", 115, is_cut_off=True)
    logs.lose("n3 n4 n5", "n1 n2", 100)
    assert logs.alerts(120) == {"node-failed:n1": "firing", "node-failed:n2": "firing"}


def test_suspicion_of_a_node_that_was_away_raises_nothing():
    logs = Logs()
    (draft,) = SuspicionFilter().new_events([view("n2", "suspect")], "n1")
    logs.add(110, "n1", draft)
    assert logs.alerts(111) == {"node-suspect:n2": "firing"}
    logs.lose("n2", "n1", 100, 120)
    assert logs.alerts(121) == {"node-failed:n1": "resolved"}


@pytest.mark.parametrize(("until_s", "state"), [(None, "firing"), (150, "resolved")])
def test_lone_survivor_is_believed_even_just_after_its_own_return(until_s, state):
    logs = Logs()
    logs.lose("n2 n3", "n1", 80, 97)
    logs.lose("n1", "n2 n3", 100, until_s, is_cut_off=True)
    assert logs.alerts(until_s or 100) == {
        "node-failed:n1": "resolved",
        "node-failed:n2": state,
        "node-failed:n3": state,
    }


def test_two_nodes_that_lose_each_other_are_both_believed():
    logs = Logs()
    logs.lose("n1", "n2", 100, 110, is_cut_off=True)
    logs.lose("n2", "n1", 100, 110, is_cut_off=True)
    assert logs.alerts(120) == {"node-failed:n1": "resolved", "node-failed:n2": "resolved"}


def test_false_report_does_not_hide_a_true_one_as_its_duplicate():
    logs = Logs()
    logs.lose("n1", "n2 n3 n4 n5", 100, is_cut_off=True)
    logs.lose("n2", "n1 n5", 101)
    assert logs.alerts(102) == {"node-failed:n1": "firing", "node-failed:n5": "firing"}


def test_suspicions_that_come_with_a_returning_peer_are_not_false_positives():
    suspicions = SuspicionFilter()
    assert suspicions.recent_refutes(0, 0.0) == 0
    assert suspicions.recent_refutes(6, 10.0, peer_returned_at=8.0) == 0
    assert suspicions.recent_refutes(8, 60.0, peer_returned_at=8.0) == 2
