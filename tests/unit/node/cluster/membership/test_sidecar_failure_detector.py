"""Failure detection for nodes that use a Serf agent."""

from node.cluster.membership.sidecar_failure_detector import HEARTBEAT_S, SILENT_S, STALL_S, HeartbeatTracker
from orca.model.ids import NodeId
from orca.model.units import Instant

A, B = NodeId("n-a"), NodeId("n-b")


def looking(pulses: HeartbeatTracker, start: float, seconds: float, *, heard: NodeId | None = None) -> list[NodeId]:
    """Everybody who falls silent in that time, while `heard` is heard."""
    silent: list[NodeId] = []
    for turn in range(1, int(seconds / HEARTBEAT_S) + 1):
        now = Instant(start + turn * HEARTBEAT_S)
        if heard is not None:
            pulses.record(heard, now)
        silent += pulses.check_timeouts(now)
    return silent


def test_silent_node_is_reported_once_with_its_last_contact() -> None:
    pulses = HeartbeatTracker(Instant(0))
    pulses.expect(A, Instant(0))
    pulses.expect(B, Instant(0))
    assert looking(pulses, 0, 3 * SILENT_S, heard=B) == [A]
    assert pulses.silent_since(A) == Instant(0)
    assert pulses.silent_since(B) is None


def test_recovered_node_is_reported_once() -> None:
    pulses = HeartbeatTracker(Instant(0))
    pulses.expect(A, Instant(0))
    looking(pulses, 0, 2 * SILENT_S)
    assert pulses.record(A, Instant(20))
    assert not pulses.record(A, Instant(21))
    assert pulses.silent_since(A) is None


def test_stalled_detector_accuses_no_node() -> None:
    """A process that was stopped finds all old news at once."""
    pulses = HeartbeatTracker(Instant(0))
    pulses.expect(A, Instant(0))
    assert pulses.check_timeouts(Instant(SILENT_S + STALL_S + 100)) == []
    assert looking(pulses, SILENT_S + STALL_S + 100, 2 * SILENT_S) == [A]


def test_unknown_node_is_not_monitored_and_a_departed_one_is_forgotten() -> None:
    pulses = HeartbeatTracker(Instant(0))
    assert not pulses.record(A, Instant(1))
    pulses.expect(B, Instant(0))
    pulses.forget(B)
    assert looking(pulses, 0, 3 * SILENT_S) == []
