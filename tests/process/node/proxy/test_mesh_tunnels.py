"""Connections to instances of another node, over a real mesh."""

import random
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial

import msgspec
import pytest
import trio

from node.mesh.driver import Mesh, MeshAddress
from node.mesh.stream_purpose import Purpose
from node.proxy.routing.route_table import Target
from node.proxy.transport.datagram_relay import datagram_pair, relay_datagrams
from node.proxy.transport.mesh_tunnels import RemoteReplicas
from orca.errors import RuntimeUnavailableError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import Protocol
from tests.support.apps import port_clients, port_server
from tests.support.node.mesh.credentials import TrustedCluster
from tests.support.ports import free_port

HERE, THERE = NodeId("n-a"), NodeId("n-b")
REPLICA = AllocationId("aaaaaaaaaaaa")


@pytest.fixture
def cluster() -> Iterator[TrustedCluster]:
    made = TrustedCluster()
    yield made
    made.close()


class Instance:
    """Echoes what it gets, or is cut off after the first piece."""

    def __init__(self) -> None:
        self.breaks = False
        self.served = 0
        self.port = 0

    async def serve(self, stream: trio.SocketStream) -> None:
        self.served += 1
        async for data in stream:
            await stream.send_all(data)
            if self.breaks:
                stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_LINGER, b"\x01\0\0\0\0\0\0\0")
                stream.socket.close()
                return
        await stream.send_eof()


@asynccontextmanager
async def two_nodes(cluster: TrustedCluster) -> AsyncIterator[tuple[RemoteReplicas, Instance]]:
    """The proxy's side of one node, and an instance that runs on the other."""
    places: dict[NodeId, MeshAddress] = {}
    instance = Instance()
    async with trio.open_nursery() as nursery:
        port = instance.port = free_port()  # for UDP too
        await nursery.start(partial(trio.serve_tcp, instance.serve, port, host="127.0.0.1"))

        def find(allocation: AllocationId, wanted: int, protocol: Protocol) -> Endpoint | None:
            is_known = (allocation, wanted) == (REPLICA, 80)
            return Endpoint(port=80, host="127.0.0.1", host_port=instance.port, protocol=protocol) if is_known else None

        made = []
        for node in (HERE, THERE):
            mesh = Mesh(node, random.Random(1), address_of=places.get, credentials=cluster.credentials(node))
            made.append(RemoteReplicas(mesh, find))
            await nursery.start(made[-1].run)
            serving = partial(mesh.run, {}, "127.0.0.1", 0, stream_handlers={Purpose.TUNNEL: made[-1].serve})
            places[node] = await nursery.start(serving)
        yield made[0], instance
        nursery.cancel_scope.cancel()


def target(port: int = 80, allocation: AllocationId = REPLICA, node: NodeId | None = THERE) -> Target:
    return Target(allocation=allocation, node=node, port=port, host="127.0.0.1", host_port=1)


async def read_all(stream: trio.SocketStream) -> bytes:
    found = b""
    with trio.fail_after(20):
        async for data in stream:
            found += data
    return found


async def test_bytes_pass_both_ways_and_each_direction_ends_by_itself(cluster: TrustedCluster) -> None:
    payload = random.Random(2).randbytes(3_000_000)
    async with two_nodes(cluster) as (remote, instance), trio.open_nursery() as nursery:
        stream = await remote.dial(target())
        async with stream:

            async def send() -> None:
                await stream.send_all(payload)
                await stream.send_eof()

            nursery.start_soon(send)
            assert await read_all(stream) == payload
        assert instance.served == 1


async def test_datagrams_reach_a_replica_elsewhere_one_by_one(cluster: TrustedCluster) -> None:
    async with two_nodes(cluster) as (remote, instance), trio.open_nursery() as nursery:
        replica, (client, near) = trio.socket.socket(type=socket.SOCK_DGRAM), datagram_pair()
        with replica, client, near, trio.fail_after(20):
            await replica.bind(("127.0.0.1", instance.port))
            stream = await remote.dial(msgspec.structs.replace(target(), protocol=Protocol.UDP))
            nursery.start_soon(relay_datagrams, near, stream)
            for words in (b"", b"one", b"*" * 30_000):
                client.send(words)
                received, sender = await replica.recvfrom(65_535)
                assert received == words
                await replica.sendto(b"back " + words, sender)
                await trio.lowlevel.wait_readable(client)
                assert client.recv(65_535) == b"back " + words
            nursery.cancel_scope.cancel()
            await stream.aclose()


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        (target(port=81), "no replica aaaaaaaaaaaa with port 81"),
        (target(allocation=AllocationId("b")), "no replica b"),
        (target(node=NodeId("n-nobody")), "address of n-nobody"),
        (target(node=None), "not available"),
    ],
)
async def test_unreachable_target_fails_before_any_byte_is_sent(
    cluster: TrustedCluster, wanted: Target, words: str
) -> None:
    async with two_nodes(cluster) as (remote, instance):
        with trio.fail_after(20), pytest.raises(OSError, match=words):
            await remote.dial(wanted)
        assert instance.served == 0


async def test_response_truncated_on_the_remote_node_does_not_look_complete(cluster: TrustedCluster) -> None:
    async with two_nodes(cluster) as (remote, instance):
        instance.breaks = True
        stream = await remote.dial(target())
        async with stream:
            await stream.send_all(b"x")
            with pytest.raises(trio.BrokenResourceError):
                await read_all(stream)


async def test_proxy_that_goes_away_is_noticed_by_the_instance(cluster: TrustedCluster) -> None:
    async with two_nodes(cluster) as (remote, instance):
        for _ in range(3):
            stream = await remote.dial(target())
            await stream.send_all(b"x")
            assert await stream.receive_some() == b"x"
            stream.socket.close()
        assert instance.served == 3


@pytest.mark.parametrize(
    "behaviour",
    [port_clients.reset_after_a_reply, port_clients.refusal_of_an_unread_upload, port_clients.reset_after_a_request],
)
async def test_last_bytes_before_a_reset_arrive(cluster: TrustedCluster, behaviour) -> None:
    def connect():
        link = socket.socket(fileno=trio.from_thread.run(remote.dial, target()).socket.detach())
        link.settimeout(30)
        return link

    with port_server.Server("127.0.0.1", 0) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        expected = behaviour(partial(socket.create_connection, server.server_address, 30))
        async with two_nodes(cluster) as (remote, instance):
            instance.port = server.server_address[1]
            assert await trio.to_thread.run_sync(behaviour, connect) == expected
        server.shutdown()


async def test_closed_port_on_another_node_is_reported_with_its_reason(cluster):
    async with two_nodes(cluster) as (remote, instance):
        instance.port = free_port()
        with pytest.raises(RuntimeUnavailableError, match="Connection refused"):
            async with remote.connect(THERE, REPLICA, 80):
                pytest.fail("nothing listens there")
