"""Observed state: the latest status from a replica's own node wins, and waiters are notified."""

import pytest
import trio
import trio.testing

from node.core.state.observed_state_watch import WatchedObservedTable
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.replicas.allocation import AllocationStatus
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


@pytest.mark.parametrize(
    ("names", "lost_at_s", "since_s"),
    [
        ("abc", {"b": 100, "c": 102}, {"c": 200}),
        ("abcde", {"b": 100, "c": 102, "d": 104}, {"c": 200, "d": 200}),
        ("abcde", {"b": 100, "c": 102}, {"c": 102}),
        ("abc", {"c": 10, "b": 100}, {"c": 10}),
    ],
    ids=["alone", "in a minority", "in the majority", "lost earlier"],
)
def test_time_that_a_node_was_cut_off_does_not_count_against_its_peers(names, lost_at_s, since_s):
    """As the next leader it would replace them at once, and date their failure to when they were still working."""
    now_s = 0
    table = WatchedObservedTable(lambda: WallMs(now_s * 1000))
    for name in names:
        table.put_node(make_node(name))
    for name in lost_at_s:
        now_s = lost_at_s[name]
        table.drop_node(make_node(name).id)
    now_s = 200
    table.put_node(make_node("b"))
    assert table.departed == {make_node(name).id: at_s * 1000 for name, at_s in since_s.items()}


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
