"""Batched service views are a consistent snapshot and do not block the event loop."""

import pytest
import trio

from node.services.batched_views import StateSnapshot
from node.services.views import service_view
from orca.model.ids import ServiceId
from orca.model.services.views import AllocationView, ServiceView
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

BATCH_SIZE = 8
SERVICES = 5 * BATCH_SIZE + 3


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr("node.services.batched_views.BATCH_SIZE", BATCH_SIZE)


def full_world() -> World:
    world = World(nodes=(make_node("a", cpu=10**6, memory=2**50),))
    world.put(*(make_spec(f"web{number:04d}", replicas=2) for number in range(SERVICES)))
    world.settle()
    return world


class Turns:
    """How often another task had its turn."""

    def __init__(self) -> None:
        self.count = 0

    async def run(self) -> None:
        while True:
            self.count += 1
            await trio.lowlevel.checkpoint()


async def test_batched_views_match_single_views_and_yield_to_other_tasks() -> None:
    world = full_world()
    records = [world.state.services[name] for name in sorted(world.state.services)]
    turns = Turns()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(turns.run)
        views = await StateSnapshot(world.state, world.statuses, {}).services(records)
        nursery.cancel_scope.cancel()
    assert views == tuple(service_view(world.state, record, world.statuses, "") for record in records)
    assert all(view.ready == 2 for view in views)
    assert turns.count >= SERVICES // BATCH_SIZE - 1  # the first may pass before it is started


async def test_concurrent_changes_are_not_visible() -> None:
    world = full_world()
    records = list(world.state.services.values())
    replicas = list(world.state.allocations.values())
    last = records[-1].id
    moment = StateSnapshot(world.state, world.statuses, {last: "waits for an answer"})
    services: list[ServiceView] = []
    allocations: list[AllocationView] = []

    async def look() -> None:
        services.extend(await moment.services(records))
        allocations.extend(await moment.allocations(replicas))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(look)
        await trio.lowlevel.checkpoint()
        world.remove(last)
        world.statuses.clear()
        world.state.allocations.clear()
    assert ServiceId(last) not in world.state.services
    assert services[-1].id == last
    assert services[-1].blocked == "waits for an answer"
    assert [len(view.allocations) for view in services] == [2] * SERVICES
    assert all(one.is_ready for one in allocations)
    assert [(one.service, one.slot) for one in allocations] == sorted((one.service, one.slot) for one in allocations)
