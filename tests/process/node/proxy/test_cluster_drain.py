"""A replica stops only when every live node has drained it. Uses two proxies and a real mesh."""

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from node.mesh.driver import Mesh, MeshAddress
from node.mesh.stream_purpose import Purpose
from node.proxy.routing import cluster_drain
from node.proxy.routing.cluster_drain import ClusterDrain
from node.proxy.routing.route_table import RoutedService, Target, build_route_table
from node.proxy.server import ProxyServer
from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy.test_server import CLOSING_GET
from tests.support.node.mesh.credentials import TrustedCluster
from tests.support.node.proxy.proxy_world import Peer, TrioClock, proxy_world, until

HERE, THERE = NodeId("n-a"), NodeId("n-b")
REPLICA = AllocationId("alloc-a")


@pytest.fixture
def cluster() -> Iterator[TrustedCluster]:
    made = TrustedCluster()
    yield made
    made.close()


class Log:
    """A node's position in the replicated log."""

    def __init__(self, index: int) -> None:
        self.applied_index = LogIndex(index)
        self._grown = trio.Event()

    def grow(self, index: int) -> None:
        self.applied_index = LogIndex(index)
        self._grown.set()
        self._grown = trio.Event()

    async def wait_applied(self, index: LogIndex) -> None:
        while self.applied_index < index:
            await self._grown.wait()


@asynccontextmanager
async def asking(
    cluster: TrustedCluster, other: ProxyServer, here: Log | None = None, there: Log | None = None
) -> AsyncIterator[ClusterDrain]:
    """Yield the drain client of a node whose only peer has the proxy `other`; their logs are `here` and `there`."""
    here, there = here or Log(0), there or Log(0)
    places: dict[NodeId, MeshAddress] = {}
    proxies = {HERE: ProxyServer(TrioClock(), random.Random(1)), THERE: other}
    made: dict[NodeId, ClusterDrain] = {}
    async with trio.open_nursery() as nursery:
        for node, proxy in proxies.items():
            mesh = Mesh(node, random.Random(1), address_of=places.get, credentials=cluster.credentials(node))
            intent = here if node == HERE else there
            made[node] = ClusterDrain(mesh, proxy.wait_unrouted, proxy.drain, others=lambda: [THERE], intent=intent)
            serving = partial(mesh.run, {Purpose.FAREWELL: made[node].serve}, "127.0.0.1", 0)
            places[node] = await nursery.start(serving)
        yield made[HERE]
        nursery.cancel_scope.cancel()


async def test_node_acknowledges_once_it_has_no_route_or_request_to_the_replica(cluster: TrustedCluster) -> None:
    may_answer = trio.Event()

    async def late(peer: Peer) -> None:
        await peer.head()
        await may_answer.wait()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    async with proxy_world() as world, asking(cluster, world.proxy) as drains:
        upstream = await world.serve_by(late)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: bool(upstream.received))
        done = trio.Event()

        async def ask() -> None:
            await drains.drain_all(REPLICA, 20.0)
            done.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            with trio.move_on_after(0.2):
                await done.wait()
            assert not done.is_set(), "the replica is still routed to"
            world.route()
            with trio.move_on_after(0.2):
                await done.wait()
            assert not done.is_set(), "a request is still on its way"
            may_answer.set()
            with trio.fail_after(5):
                await done.wait()
        assert (await client.rest()).endswith(b"ok")


async def test_node_unaware_of_the_replica_acknowledges_once_it_learns_of_the_stop(
    cluster: TrustedCluster,
) -> None:
    """Its log is behind: it would learn of the replica later, and send requests there until it learns of the stop."""
    unaware, here, there = ProxyServer(TrioClock(), random.Random(1)), Log(7), Log(5)
    async with asking(cluster, unaware, here, there) as drains, trio.open_nursery() as nursery:
        done = trio.Event()

        async def ask() -> None:
            await drains.drain_all(REPLICA, 20.0)
            done.set()

        nursery.start_soon(ask)
        with trio.move_on_after(0.2):
            await done.wait()
        assert not done.is_set(), "it does not know of the stop"
        there.grow(7)
        with trio.fail_after(5):
            await done.wait()


async def test_stale_or_dead_node_does_not_block_the_drain(
    cluster: TrustedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_drain, "UNROUTED_S", 0.2)
    stale = ProxyServer(TrioClock(), random.Random(1))
    target = Target(allocation=REPLICA, port=80, host="127.0.0.1", host_port=1)
    routed = RoutedService(service=ServiceId("default/web"), routes=(RouteSpec(),), main_port=80, targets=(target,))
    stale.set_table(build_route_table([routed]))
    async with asking(cluster, stale) as drains:
        with trio.fail_after(5):
            await drains.drain_all(REPLICA, 20.0)
    with trio.fail_after(5):
        await drains.drain_all(REPLICA, 20.0)


async def test_confirmation_names_the_nodes_that_give_none(cluster: TrustedCluster) -> None:
    async with proxy_world() as world, asking(cluster, world.proxy) as drain:
        assert list(await drain.confirm([THERE, NodeId("n-gone")], (), 1.0)) == ["n-gone"]
