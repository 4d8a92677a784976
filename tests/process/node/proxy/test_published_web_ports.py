"""A service that publishes port 80 or 443 gets what no route claims as it was sent, and nothing else."""

import socket

import pytest
import trio
from msgspec.structs import replace

from node.proxy.limits import ProxyLimits
from node.proxy.serving import tls_listener
from node.proxy.transport.upstream_pool import SILENCE_MS, UpstreamPool, dial_local
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy.test_held_streams import client_hello, record_clients
from tests.process.node.proxy.test_output_hold import HOLD, Standby, has_nothing
from tests.process.node.proxy.test_tcp_passthrough import reach
from tests.support.node.proxy.proxy_world import Peer, TrioClock, proxy_world, simple, until

CLAIMED = (RouteSpec(domain="claimed.example"),)
SHARED = {"shared_http": RelayedPort(listen=80, port=80), "shared_tls": RelayedPort(listen=443, port=80)}
UNUSUAL = {
    "long target": (b"GET /" + b"a" * 60_000, b""),
    "raw Latin-1": ("GET /größe?q=é".encode("latin-1"), b""),
    "dots": (b"GET /a/../b", b""),
    "backslash and fragment": (b"GET /a\\b#c", b""),
    "trace": (b"TRACE /", b""),
    "method": (b"purge2 /", b""),
    "large cookie": (b"GET /", b"Cookie: " + b"c" * 100_000 + b"\r\n"),
    "many headers": (b"GET /", b"A: b\r\n" * 500),
    "expectation": (b"GET /", b"Expect: nothing\r\n"),
}


def head(line=b"GET /", fields=b"", host=b"other.example"):
    return b"%b HTTP/1.1\r\n%bhost:  %b\r\n\r\n" % (line, fields, host)


async def publish(world, handler=simple, routes=CLAIMED, **fields):
    """Return the app, and the list to which each client for the gate is added with its sockets."""
    passed = []

    def take(client, sockets):
        peers = [Peer(trio.SocketStream(trio.socket.from_stdlib_socket(connected))) for connected in sockets]
        world.clients += peers
        passed.append((client, *peers))

    record_clients(world)
    world.proxy.set_gate(take)
    app = await world.upstream(handler)
    world.route(app.target, routes=routes, **SHARED, **fields)
    return app, passed


async def status_of(client, request):
    await client.send(request)
    return int((await client.answer()).split()[1])


@pytest.mark.parametrize("kind", UNUSUAL)
async def test_unusual_request_arrives_as_sent_but_is_still_refused_for_a_route(kind):
    async with proxy_world() as world:
        app, _ = await publish(world)
        client = await world.client()
        assert await status_of(client, head(*UNUSUAL[kind])) == 200
        assert await status_of(client, head(*UNUSUAL[kind], host=b"claimed.example")) in range(400, 500)
        assert app.received == head(*UNUSUAL[kind])


@pytest.mark.parametrize(
    "sent",
    [head(fields=b"Proxy-Authorization: x\r\nTE: trailers\r\nConnection: TE, close\r\n"), b"GET / HTTP/1.0\r\n\r\n"],
)
async def test_version_and_hop_by_hop_headers_arrive_also_at_an_unready_replica(sent):
    async with proxy_world() as world:
        app, _ = await publish(world)
        world.route(routes=CLAIMED, unready_targets=(app.target,), **SHARED)
        assert await status_of(await world.client(), sent) == 200
        assert await status_of(await world.client(), head(host=b"claimed.example")) == 503
        assert app.received == sent


@pytest.mark.parametrize(
    "sent",
    [
        head(b"GET /\xc3\xa4", b"Content-Length: 0\r\nTransfer-Encoding: chunked\r\n"),
        head(b"GET /\xc3\xa4", b"Host: claimed.example\r\n"),
        head(b"GET /\xc3\xa4", b"Expect: x\r\n folded\r\n"),
        head(b"GET /a HTTP/1.0 /b"),
        head(b"connect /"),
    ],
)
async def test_request_whose_end_or_name_is_in_doubt_is_refused(sent):
    async with proxy_world() as world:
        app, _ = await publish(world)
        assert await status_of(await world.client(), sent) == 400
        assert app.received == b""


@pytest.mark.parametrize("target", [b"/x/../admin", b"/admin#", b"/\\admin"])
async def test_ambiguous_path_cannot_pass_a_route_of_the_same_service(target):
    async with proxy_world() as world:
        await publish(world, routes=[RouteSpec(path="/admin")])
        assert await status_of(await world.client(), head(b"GET " + target)) == 400


async def test_app_sees_neither_another_name_nor_an_offer_of_http2():
    async with proxy_world() as world:
        app, _ = await publish(world)
        sent = head(b"GET http://other.example/", b"Upgrade: h2c\r\nConnection: upgrade\r\n", b"claimed.example")
        assert await status_of(await world.client(), sent) == 200
        assert app.received.split(b"\r\n")[1:] == [b"Connection: upgrade", b"Host: other.example", b"", b""]


async def test_waiting_requests_leave_room_for_the_routes():
    async def respond_only_to_routes(peer):
        if b"claimed" in await peer.head():
            await peer.send(b"HTTP/1.1 204 No Content\r\n\r\n")
        await trio.sleep_forever()

    async with proxy_world(ProxyLimits(connections_max=16)) as world:
        app, _ = await publish(world, respond_only_to_routes)
        for _ in range(12):
            await (await world.client()).send(head())
        await until(lambda: len(app.connections) == 12)
        assert await status_of(await world.client(), head()) == 503
        assert await status_of(await world.client(), head(host=b"claimed.example")) == 204


async def test_websocket_goes_to_the_gate_after_its_101_is_confirmed():
    async def switch(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\none")
        await peer.send(await peer.exactly(3))
        await trio.sleep_forever()

    async with proxy_world() as world:
        _, passed = await publish(world, switch, hold=HOLD)
        standby = Standby(world)
        client = await world.client()
        await client.send(head(fields=b"Connection: upgrade\r\nUpgrade: websocket\r\n") + b"two")
        await standby.asked(1)
        assert has_nothing(client)

        standby.answer(True)
        await client.until(b"\r\n\r\none")
        await until(lambda: passed)
        ((message, near, far),) = passed
        assert (message.listen, message.hold, await far.exactly(3)) == (80, HOLD, b"two")
        await near.send(b"end")
        assert await client.exactly(3) == b"end"


async def test_upgrade_goes_to_the_gate_only_after_its_body():
    async def switch(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n")
        await peer.send(await peer.exactly(7))
        await trio.sleep_forever()

    async with proxy_world() as world:
        _, passed = await publish(world, switch)
        client = await world.client()
        await client.send(head(b"POST /", b"Connection: upgrade\r\nUpgrade: x\r\nContent-Length: 4\r\n"))
        assert (await client.head()).startswith(b"HTTP/1.1 101 ")
        assert not passed

        await client.send(b"bodynew")
        await until(lambda: passed)
        ((_, _, far),) = passed
        assert await far.exactly(7) == b"bodynew"


async def test_server_may_speak_first_on_443_beside_routes():
    async def greet(peer):
        await peer.send(b"SSH")
        await trio.sleep_forever()

    async with proxy_world() as world:
        _, passed = await publish(world, greet, hold=HOLD)
        client = await reach(world, world.tls_port)
        await until(lambda: passed)
        ((message, _, far),) = passed
        assert (message.listen, message.hold, await far.exactly(3)) == (443, HOLD, b"SSH")
        assert has_nothing(client)


async def test_slow_tls_client_is_routed_by_its_name(monkeypatch):
    monkeypatch.setattr(tls_listener, "SILENCE_S", 0)
    async with proxy_world() as world:
        app, passed = await publish(world)
        clients = [await reach(world, world.tls_port) for _ in range(2)]
        await until(lambda: len(app.connections) == 2)

        unclaimed = client_hello("other.example")
        await clients[0].send(client_hello("claimed.example"))
        await clients[1].send(unclaimed)
        await until(lambda: passed and world.proxy.stats().handshakes_failed)
        assert ([message.received for message, _ in passed], app.received) == ([unclaimed], b"")


async def test_request_stops_waiting_for_a_silent_host_only_once_its_replica_is_gone():
    async with proxy_world() as world:
        app = await world.upstream()
        remote = replace(app.target, node="other")
        pool = UpstreamPool(TrioClock(), ProxyLimits())
        pool.dial = lambda _target: dial_local(app.target)

        with (await pool.connect(remote.for_client("192.0.2.1", 80))).socket as link:
            for targets, timeout_ms in (((remote,), 0), ((), SILENCE_MS)):
                pool.keep_only(targets)
                assert link.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == timeout_ms
