"""Observed state: the latest status from a replica's own node wins, and waiters are notified."""

import trio
import trio.testing

from node.core.observed_state_watch import WatchedObservedTable
from orca.model.allocation import AllocationStatus
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.units import WallMs
from tests.support.consensus.scheduler.fake_world import make_node

A = AllocationId("a")


def status(version: int, node: str = "n-1", reason: str = "") -> AllocationStatus:
    return AllocationStatus(
        allocation=A,
        service=ServiceId("default/web"),
        node=NodeId(node),
        revision=SpecRevision(1),
        version=version,
        reason=reason,
    )


def test_latest_status_wins_and_a_repeat_is_not_a_change() -> None:
    table = WatchedObservedTable()
    assert table.put_status(status(2))
    assert not table.put_status(status(2))
    assert table.put_status(status(3, reason="new"))
    assert table.view().statuses[A].reason == "new"


def test_restarted_node_is_accepted_although_its_counter_resets() -> None:
    table = WatchedObservedTable()
    table.put_status(status(4, reason="ready before the node died"))
    assert table.put_status(status(2, reason="stopped after its return"))
    assert table.statuses[A].reason == "stopped after its return"


def test_moved_replica_is_reported_by_its_new_node() -> None:
    table = WatchedObservedTable()
    table.put_status(status(9))
    assert table.put_status(status(1, node="n-2"))


def test_only_new_information_counts_as_a_change() -> None:
    table = WatchedObservedTable()
    node = make_node("a")
    assert table.put_node(node)
    assert not table.put_node(node)
    table.put_status(status(1))
    table.put_status(status(1))
    table.drop_status(A)
    table.drop_status(A)
    assert table.changes == 3


async def test_every_waiter_gets_the_update(autojump_clock: trio.testing.MockClock) -> None:
    table = WatchedObservedTable()
    seen: list[tuple[str, int]] = []

    async def wait(name: str, after: int) -> None:
        seen.append((name, await table.wait_change(after)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait, "first", 0)
        await trio.testing.wait_all_tasks_blocked()
        table.bump()
        nursery.start_soon(wait, "second", 1)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(wait, "late", 0)
        await trio.testing.wait_all_tasks_blocked()
        assert sorted(seen) == [("first", 1), ("late", 1)]
        table.bump()
    assert sorted(seen) == [("first", 1), ("late", 1), ("second", 2)]


def test_node_silence_start_is_tracked_until_it_is_heard_again() -> None:
    at_ms = [1_000]
    table = WatchedObservedTable(lambda: WallMs(at_ms[0]))
    node = make_node("a")
    table.drop_node(node.id)
    assert not table.view().departed, "it was never heard of"
    table.put_node(node)
    table.drop_node(node.id)
    at_ms[0] = 2_000
    table.drop_node(node.id)
    assert table.view().departed == {node.id: 1_000}
    table.put_node(node)
    assert not table.view().departed


def test_service_version_changes_only_with_its_statuses() -> None:
    table, seen = WatchedObservedTable(), []
    for change in (
        lambda: table.put_status(status(1)),
        lambda: table.put_status(status(1)),
        lambda: table.put_status(status(2)),
        lambda: table.drop_status(A),
        lambda: table.drop_status(A),
    ):
        change()
        versions = table.view().status_versions
        seen.append(None if versions is None else versions.get(ServiceId("default/web")))
    assert seen == [1, 1, 2, 3, 3]
