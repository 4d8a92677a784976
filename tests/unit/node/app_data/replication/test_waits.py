"""The waits of each service are counted where they happen, and added up for a status."""

from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from node.app_data.replication.confirmation import Confirmations
from node.app_data.replication.waits.collector import PATIENCE_S, PAUSE_S, RESPONSE_AGE_S_MAX, WaitCollector
from node.app_data.replication.waits.recent_waits import RecentWaits
from orca.errors import NotAvailableError
from orca.model.failover.views import FailoverState, FailoverView
from tests.support.consensus.scheduler.failover_world import FailoverWorld

SHOP = FailoverView(project="shop", state=FailoverState.PROTECTED)


def test_summary_has_the_median_the_longest_wait_and_the_failures():
    waits = RecentWaits()
    for now, waited_s in enumerate([0, 0.004, 0.02, 0.05, 30]):
        waits.record("shop/web", waited_s, 50 * now, has_failed=waited_s == 30)

    view = waits.report(200)["shop/web"].view("shop/web")
    assert (view.count, view.longest_s, view.failures) == (5, 30, 1)
    assert view.median_s == pytest.approx(0.02, rel=0.05)


def test_wait_is_forgotten_after_five_minutes():
    waits = RecentWaits()
    waits.record("shop/web", 1, 0, has_failed=False)
    assert list(waits.report(299)) == ["shop/web"]
    assert waits.report(300) == {}


@pytest.mark.parametrize(
    ("changes", "has_permit", "expected"),
    [
        ({"service": "shop/web"}, False, [("shop/web", 2, 0)]),
        ({"service": "shop/web", "timeout_s": 1}, False, [("shop/web", 1, 1)]),
        ({"service": "shop/web"}, True, []),
        ({}, False, []),
    ],
)
async def test_confirmation_counts_only_if_output_has_waited_for_it(autojump_clock, changes, has_permit, expected):
    async def confirm_here(_hold, _on_progress, *, may_use_lease):
        await trio.sleep(2)

    world = FailoverWorld.running()
    mesh = SimpleNamespace(node=world.group.owner)
    confirmations = Confirmations(mesh, lambda: world.state, confirm_here, lambda _hold: has_permit)
    with suppress(NotAvailableError):
        await confirmations.confirm(replace(world.group.hold, **changes))

    report = confirmations.waits.report(trio.current_time())
    assert [(service, waits.longest_s, waits.failures) for service, waits in report.items()] == expected


class Nodes:
    """Three nodes, on each of which `shop/web` and `blog/web` have waited once."""

    def __init__(self):
        self.down = set()
        self.requests = 0
        self.collectors = {}
        for node, waited_s in {"a": 0.01, "b": 0.02, "c": 0.5}.items():
            waits = RecentWaits()
            for service in ("shop/web", "blog/web"):
                waits.record(service, waited_s, trio.current_time(), has_failed=False)
            mesh = SimpleNamespace(node=node, connect=self._connect)
            self.collectors[node] = WaitCollector(mesh, waits, lambda: ("b", "c"))

    @asynccontextmanager
    async def _connect(self, node, _purpose):
        self.requests += 1
        if node in self.down:
            await trio.sleep_forever()
        frames = []

        async def send(pieces):
            frames.append(b"".join(pieces))

        async def receive():
            return frames.pop()

        async def respond():
            await self.collectors[node].serve("a", SimpleNamespace(send=send, receive=receive))
            return await receive()

        yield SimpleNamespace(send=send, receive=respond)

    async def status(self):
        (view,) = await self.collectors["a"].with_waits([SHOP])
        return [(waits.service, waits.count, waits.longest_s) for waits in view.waits]


@pytest.fixture
def nodes(nursery):
    nodes = Nodes()
    nursery.start_soon(nodes.collectors["a"].run)
    return nodes


async def test_status_adds_up_the_waits_of_its_project_on_all_nodes(autojump_clock, nodes):
    assert await nodes.status() == [("shop/web", 3, 0.5)]


async def test_nodes_are_asked_only_for_a_status_and_not_for_each(autojump_clock, nodes):
    await trio.sleep(60)
    await nodes.collectors["a"].with_waits([replace(SHOP, is_history_only=True)])
    assert nodes.requests == 0

    for _ in range(10):
        await nodes.status()
    assert nodes.requests == 2

    await trio.sleep(PAUSE_S)
    await nodes.status()
    assert nodes.requests == 4


async def test_node_that_is_down_delays_a_status_only_for_a_moment(autojump_clock, nodes):
    await nodes.status()
    nodes.down.add("c")
    await trio.sleep(PAUSE_S)

    began_at = trio.current_time()
    assert await nodes.status() == [("shop/web", 3, 0.5)]
    assert await nodes.status() == [("shop/web", 3, 0.5)]
    assert trio.current_time() - began_at == pytest.approx(PATIENCE_S)

    await trio.sleep(RESPONSE_AGE_S_MAX)
    assert await nodes.status() == [("shop/web", 2, 0.02)]
