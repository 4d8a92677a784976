"""Disconnect policy: the replicas that a partitioned node must stop or may start."""

from node.core.services.permit import Permit
from node.workloads.disconnect.policy import DisconnectPolicy, merge_permits
from orca.model.ids import AllocationId, LeaseEpoch

A, B = AllocationId("a"), AllocationId("b")
TIMEOUTS = {A: 10.0, B: 60.0}


def over(permits: dict[AllocationId, Permit]) -> list[AllocationId]:
    return [name for name, one in permits.items() if one.is_over]


def test_replica_stops_after_its_configured_disconnect_timeout() -> None:
    watch = DisconnectPolicy()
    assert over(watch.permits(TIMEOUTS, 9.9, has_heard=True)) == []
    permits = watch.permits(TIMEOUTS, 10.0, has_heard=True)
    assert over(permits) == [A]
    assert permits[A].why == "its node has had no contact with the Raft group for 10s"
    assert over(watch.permits(TIMEOUTS, 60.0, has_heard=True)) == [A, B]


def test_stopped_replica_does_not_restart_on_reconnect() -> None:
    watch = DisconnectPolicy()
    watch.permits(TIMEOUTS, 30.0, has_heard=True)
    assert over(watch.permits(TIMEOUTS, 0.0, has_heard=True)) == [A]
    assert over(watch.permits({B: 60.0}, 0.0, has_heard=True)) == []
    assert over(watch.permits(TIMEOUTS, 0.0, has_heard=True)) == [], "what is not placed here any more is forgotten"


def test_nothing_starts_before_first_contact_with_the_raft_group() -> None:
    watch = DisconnectPolicy()
    assert all(one.must_wait and not one.is_over for one in watch.permits(TIMEOUTS, 1.0, has_heard=False).values())
    assert watch.permits(TIMEOUTS, 0.0, has_heard=True) == {A: Permit(), B: Permit()}


def test_singleton_stops_on_either_lease_loss_or_disconnect_timeout() -> None:
    lease, lost = Permit(fence=LeaseEpoch(7)), Permit(is_over=True, why="lost")
    cut, waiting = Permit(is_over=True, why="cut off"), Permit(must_wait=True)
    assert merge_permits({A: lease}, {A: cut})[A] is cut
    assert merge_permits({A: lost}, {A: waiting})[A] is lost
    assert merge_permits({A: lease}, {A: waiting})[A] is lease
    assert merge_permits({A: lease}, {B: waiting}) == {A: lease, B: waiting}
