"""UDP ingress ports: replica affinity, reply addresses and session expiry."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import trio
import trio.testing

from node.proxy.routing.route_table import RoutedService, Target, build_route_table
from node.proxy.serving import udp_passthrough
from node.proxy.transport.datagram_relay import datagram_pair, relay_datagrams
from orca.model.ids import AllocationId, ServiceId
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import Protocol
from tests.support.node.proxy.proxy_world import World, proxy_world, until
from tests.support.ports import free_port


class Backend:
    """Answers each datagram with its name and the same words, while it is `answering`."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.socket = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.heard: list[bytes] = []
        self.answering = trio.Event()
        self.answering.set()

    async def serve(self, *, task_status: trio.TaskStatus[None]) -> None:
        await self.socket.bind(("127.0.0.1", 0))
        task_status.started()
        with self.socket:
            while True:
                words, client = await self.socket.recvfrom(65_535)
                self.heard.append(words)
                await self.answering.wait()
                await self.socket.sendto(self.name.encode() + b":" + words, client)

    @property
    def target(self) -> Target:
        port = self.socket.getsockname()[1]
        name = AllocationId(self.name)
        return Target(allocation=name, port=53, host="127.0.0.1", host_port=port, protocol=Protocol.UDP)


def relay(world: World, port: int, *targets: Target) -> None:
    world.revision += 1
    ports = (RelayedPort(listen=port, port=53),)
    routed = RoutedService(service=ServiceId("default/dns"), routes=(), main_port=None, targets=targets, udp=ports)
    world.proxy.set_table(build_route_table([routed], world.revision))


async def start(world: World, *names: str) -> list[Backend]:
    replicas = [Backend(name) for name in names]
    for one in replicas:
        await world.nursery.start(one.serve)
    return replicas


@contextmanager
def client_of(port: int, host: str = "127.0.0.1") -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as made:
        made.setblocking(False)
        made.connect((host, port))
        yield made


async def ask(client: socket.socket, words: bytes) -> bytes:
    """What is answered to `words`, which are said again as long as nobody does."""
    while True:
        with trio.move_on_after(0.2):
            try:
                client.send(words)
                await trio.lowlevel.wait_readable(client)
                return client.recv(65_535)
            except ConnectionRefusedError:  # the port is not open yet
                await trio.sleep(0.01)


async def test_udp_client_sticks_to_its_replica_and_replies_use_the_original_address() -> None:
    async with proxy_world() as world:
        replicas, port = await start(world, "a", "b"), free_port()
        relay(world, port, *(one.target for one in replicas))
        with client_of(port) as one, client_of(port, "127.0.0.2") as two:
            first = await ask(one, b"x")
            assert {first, await ask(two, b"x")} == {b"a:x", b"b:x"}, "the one with less to do is asked"
            for words in (b"", b"y" * 60_000):
                assert await ask(one, words) == first[:2] + words
        assert world.proxy.stats().datagrams >= 4


async def test_replica_that_is_not_listening_is_skipped() -> None:
    async with proxy_world() as world:
        [replica], port = await start(world, "a"), free_port()
        gone = Target(allocation=AllocationId("gone"), port=53, host="127.0.0.1", host_port=1, protocol=Protocol.UDP)
        relay(world, port, gone, replica.target)
        with client_of(port) as client:
            for _ in range(5):
                assert await ask(client, b"x") == b"a:x"


async def test_stopping_replica_may_reply_but_receives_no_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(udp_passthrough, "RESPONSE_WAIT_S", 0.5)
    async with proxy_world() as world:
        (old, new), port = await start(world, "old", "new"), free_port()
        relay(world, port, old.target)
        with client_of(port) as client:
            assert await ask(client, b"1") == b"old:1"
            old.answering = trio.Event()
            client.send(b"2")
            await until(lambda: old.heard[-1] == b"2")
            relay(world, port, new.target)
            await trio.testing.wait_all_tasks_blocked()
            old.answering.set()
            await trio.lowlevel.wait_readable(client)
            assert client.recv(99) == b"old:2"
            assert await ask(client, b"3") == b"new:3"
            assert await world.proxy.drain(AllocationId("old"), 20.0) == 0


async def test_longest_idle_session_is_evicted_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(udp_passthrough, "SESSIONS_MAX", 2)
    async with proxy_world() as world:
        [replica], port = await start(world, "a"), free_port()
        relay(world, port, replica.target)
        with client_of(port) as one, client_of(port) as two, client_of(port) as three:
            for client in (one, two, one, three, one):
                assert await ask(client, b"x") == b"a:x"
                assert world.proxy.stats().in_flight <= 3
            await until(lambda: world.proxy.stats().in_flight == 2)


async def test_stream_preserves_datagram_boundaries() -> None:
    near, far = trio.testing.memory_stream_pair()
    (client, here), (there, replica) = datagram_pair(), datagram_pair()
    with client, here, there, replica:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(relay_datagrams, here, near)
            nursery.start_soon(relay_datagrams, there, far)
            sent = [b"", b"a", b"b" * 60_000, b"c"]
            for words in sent:
                client.send(words)
            found: list[bytes] = []
            while len(found) < len(sent):
                await trio.lowlevel.wait_readable(replica)
                found.append(replica.recv(65_535))
            assert found == sent
            nursery.cancel_scope.cancel()
