"""Proxy workers share limits and counters, and clients do not notice one that dies or hangs."""

import contextlib
import json
import os
import random
import signal
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest
import trio
import trio.testing

from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from node.core.monitoring.trace_spans import Span, Tracer
from node.proxy.acme_challenges import FILE_PATH, PROTOCOL
from node.proxy.ingress_startup import make_proxy
from node.proxy.routing.route_table import Target
from node.proxy.server import ProxyServer
from node.proxy.transport.ipc_channel import Channel
from node.proxy.transport.listening_sockets import open_listeners
from node.proxy.workers import pool
from node.proxy.workers.__main__ import WorkerProcess
from node.proxy.workers.accept_balancing import shared_counts
from node.proxy.workers.messages import Begin, NodeMessage
from orca.config import NodeConfig, ProxySection
from orca.model.ids import AllocationId, NodeId
from orca.model.spec.route_rules import RateSpec, RouteRules
from tests.process.node.proxy.test_http2 import speak
from tests.process.node.proxy.tls_world import CLOSING_GET, GET, connect, show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import OK, Peer, TrioClock, World, until

pytestmark = pytest.mark.long


def workers() -> list[int]:
    """The process ids of those that live."""
    found = []
    for one in psutil.Process().children():
        with contextlib.suppress(psutil.NoSuchProcess):
            found += [one.pid] if "node.proxy.workers" in one.cmdline() else []
    return found


async def wait_until_both_listen() -> None:
    """A new process is visible before it ignores signals, is counted as a worker and has the listeners."""
    await until(lambda: sum(bool(psutil.Process(one).net_connections("tcp")) for one in workers()) == 2)


async def wait_until_applied(world: World) -> None:
    """Wait until the workers have handled all updates so far; they handle a drain after those."""
    await world.proxy.drain(AllocationId("nobody"), 30.0)


@asynccontextmanager
async def crewed_world(path: Path, tracer: Tracer | None = None, **settings: Any) -> AsyncIterator[World]:
    proxy = make_proxy(NodeConfig(proxy=ProxySection(workers=2, **settings)), path, TrioClock(), random.Random(5))
    if tracer is not None:
        proxy.set_tracer(tracer)
    listeners, port = await open_listeners("127.0.0.1", 0)
    tls_listeners, tls_port = await open_listeners("127.0.0.1", 0)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            await nursery.start(proxy.serve, listeners, tls_listeners)
            world = World(proxy, port, tls_port, nursery)
            try:
                yield world
            finally:
                for client in world.clients:
                    client.stream.socket.close()
            nursery.cancel_scope.cancel()
    assert not workers()


async def test_workers_serve_restart_and_drain_as_one_proxy(tmp_path: Path) -> None:
    may_answer = trio.Event()

    async def late(peer: Peer) -> None:
        while await peer.head():
            await may_answer.wait()
            await peer.send(OK)

    async with crewed_world(tmp_path) as world:
        await world.serve_by()
        await wait_until_both_listen()
        await wait_until_applied(world)
        for _ in range(20):
            assert (await world.ask(CLOSING_GET)).endswith(b"ok")
        await until(lambda: world.proxy.stats().requests == 20)
        for one in workers():
            os.kill(one, signal.SIGTERM)  # as systemd does to all that belong to a unit
        first, second = workers()
        os.kill(first, signal.SIGKILL)
        await until(lambda: first not in workers())
        assert second in workers(), "the node ends it, and nobody else"
        for _ in range(20):
            assert (await world.ask(CLOSING_GET)).endswith(b"ok"), "who waits is served by the other"
        await until(lambda: len(workers()) == 2 and first not in workers())
        await until(lambda: world.proxy.stats().requests == 40)
        await wait_until_both_listen()

        upstream = await world.serve_by(late, "alloc-b")
        await wait_until_applied(world)
        clients: list[Peer] = []
        for paused in workers():  # each worker gets four clients
            os.kill(paused, signal.SIGSTOP)
            for _ in range(4):
                clients.append(await world.client())
                await clients[-1].send(CLOSING_GET)
            await until(lambda: upstream.received.count(b"GET /") == len(clients))
            os.kill(paused, signal.SIGCONT)
        world.route()
        replica = AllocationId("alloc-b")
        await world.proxy.wait_unrouted(replica)
        with trio.move_on_after(0.3) as early:
            await world.proxy.drain(replica, 20.0)
        assert early.cancelled_caught, "requests are on their way to it"
        may_answer.set()
        assert await world.proxy.drain(replica, 20.0) == 0
        for client in clients:
            assert (await client.rest()).endswith(b"ok")


async def test_worker_with_more_clients_lets_the_other_accept_first(
    tmp_path: Path, mock_clock: trio.testing.MockClock
) -> None:
    """Both run in this process on a stopped clock, so the head start does not depend on the kernel's scheduler."""
    with contextlib.ExitStack() as stack:
        counts = shared_counts()
        stack.callback(os.close, counts)
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        for _ in range(4):
            stack.enter_context(socket.create_connection(listening.getsockname()))
        async with trio.open_nursery() as nursery:

            async def start_worker(place: int) -> ProxyServer:
                bare, _ = map(stack.enter_context, socket.socketpair())
                begin = Begin(config=ProxySection(), directory=str(tmp_path), place=place, workers=2)
                proxy = WorkerProcess(Channel(bare, NodeMessage), begin, counts, nursery)._proxy
                await nursery.start(proxy.serve, [trio.SocketListener(trio.socket.from_stdlib_socket(listening.dup()))])
                return proxy

            first = await start_worker(0)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert first.stats().connections == 2, "two ahead, it leaves the rest waiting"
            second = await start_worker(1)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert (first.stats().connections, second.stats().connections) == (2, 2)
            nursery.cancel_scope.cancel()


async def test_shared_limits_are_counted_centrally_and_a_hung_worker_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = TestAuthority()
    async with crewed_world(tmp_path) as world:
        upstream = await world.upstream()
        world.route(upstream.target, rules=RouteRules(rate=RateSpec(requests=6, per_s=3600.0)))
        show(world, authority, "a.example")
        await wait_until_applied(world)
        answers = [await world.ask(CLOSING_GET) for _ in range(4)]
        for _ in range(4):
            client = await connect(world, authority.client_context())
            await client.send(CLOSING_GET)
            answers.append(await client.rest())
        assert [answer.split()[1] for answer in answers] == [b"200"] * 6 + [b"429"] * 2
        http2 = await speak(world, authority)
        assert (await http2.answer(await http2.ask()))[0] == "429"
        world.route(upstream.target, rules=RouteRules(client_max=50))
        await world.proxy.wait_unrouted(AllocationId("nobody"))
        for number in [await http2.ask() for _ in range(20)]:
            assert await http2.answer(number) == ("200", b"ok")

        show(world, authority, "b.example")
        await wait_until_applied(world)
        for _ in range(4):
            assert (await connect(world, authority.client_context(), "b.example")).names() == ["b.example"]
            with pytest.raises(trio.BrokenResourceError):
                await connect(world, authority.client_context(), "a.example")
        monkeypatch.setattr(pool, "SILENT_S", 0.5)
        first = workers()[0]
        os.kill(first, signal.SIGSTOP)
        await until(lambda: first not in workers())
        monkeypatch.undo()
        await until(lambda: len(workers()) == 2)
        await world.proxy.shut_down(5.0, lambda _: None)
        await until(lambda: not workers())


async def test_clients_served_by_the_node_shut_down_like_worker_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pool, "GRACE_S", 20.0)  # a worker that is killed cannot close its clients cleanly
    may_answer = trio.Event()

    async def late(peer: Peer) -> None:
        while b"/late" not in await peer.head():
            await peer.send(OK)
        await may_answer.wait()
        await peer.send(OK)

    authority = TestAuthority()
    kept: list[socket.socket] = []
    async with crewed_world(tmp_path) as world:
        upstream = await world.upstream(late)
        world.route(upstream.target, rules=RouteRules(rate=RateSpec(requests=100)))
        show(world, authority, "a.example")
        await wait_until_applied(world)
        clients = [
            await world.client(),
            await world.client(),
            *[await connect(world, authority.client_context()) for _ in range(2)],
        ]
        busy = clients[::2]
        for client in clients:
            await client.send(GET)
            assert (await client.answer()).endswith(b"ok")
        for client in busy:
            await client.send(GET.replace(b"/ ", b"/late "))
        await until(lambda: upstream.received.count(b"/late") == 2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.proxy.shut_down, 20.0, lambda one: kept.append(one.dup()))
            await trio.sleep(0.1)
            assert not kept, "requests are under way"
            may_answer.set()
            for client in busy:
                answer = await client.rest()
                assert b"Connection: close" in answer
                assert answer.endswith(b"ok")
        for client in clients:
            assert await client.rest() == b"", "closed, not reset"
        await until(lambda: not workers())
        assert {one.getsockname()[1] for one in kept} == {world.port, world.tls_port}
        for one in kept:
            one.close()


async def test_worker_serves_the_custom_404_page_and_reports_spans_and_access_logs(tmp_path: Path) -> None:
    page = tmp_path / "404.html"
    page.write_text("nobody lives here")
    tracer = Tracer(TrioClock(), random.Random(3), 1.0)
    async with crewed_world(tmp_path, tracer, not_found_page=str(page), access_log="json") as world:
        await until(lambda: len(workers()) == 2)
        page.unlink()
        first = workers()
        for one in first:
            os.kill(one, signal.SIGKILL)
        assert (await world.ask(CLOSING_GET)).endswith(b"nobody lives here"), "from one that began without the file"

        upstream = await world.upstream()

        async def dial(_: Target) -> trio.SocketStream:
            return await trio.open_tcp_stream("127.0.0.1", upstream.port)

        world.proxy.set_remote_dialer(dial)
        world.route(msgspec.structs.replace(upstream.target, node=NodeId("far"), host_port=1))
        proof = ChallengeResponse(domain="a.example", kind=ChallengeType.TLS, token="t", authorization="t.key")
        world.proxy.acme_challenges.add(proof)
        world.proxy.acme_challenges.add(msgspec.structs.replace(proof, kind=ChallengeType.HTTP))
        await wait_until_applied(world)
        await until(lambda: len(workers()) == 2)
        for _ in range(8):
            assert (await world.ask(CLOSING_GET)).endswith(b"ok"), "by the way that the node has"
            assert (await world.ask(CLOSING_GET.replace(b"/ ", FILE_PATH.encode() + b"t "))).endswith(b"t.key")
            stranger = ssl.create_default_context()
            stranger.check_hostname, stranger.verify_mode = False, ssl.CERT_NONE
            stranger.set_alpn_protocols([PROTOCOL])
            client = await connect(world, stranger)
            assert client.tls.selected_alpn_protocol() == PROTOCOL
        spans: list[Span] = []
        while len(spans) < 17:
            await trio.sleep(0.01)
            spans += tracer.take()
        assert {one.name for one in spans} == {"GET", "GET web"}
        assert max(one.trace for one in spans) >= 2**64, "128 bits, by chance"
        log = tmp_path / "access.log"
        await until(lambda: log.exists() and len(log.read_bytes().splitlines()) == 17)
        assert {json.loads(line)["status"] for line in log.read_bytes().splitlines()} == {200, 404}
