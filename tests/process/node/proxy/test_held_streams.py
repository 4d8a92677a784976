"""No byte of a stream reaches its client before a confirmation that began after the app had sent it."""

import contextlib
import ssl

import pytest
import trio
from msgspec.structs import replace

from node.proxy.transport.upstream_pool import dial_local
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy.test_output_hold import CHUNKED, HOLD, Standby, has_nothing, request, serve
from tests.process.node.proxy.test_tcp_passthrough import echo, reach
from tests.support.node.proxy.proxy_world import proxy_world
from tests.support.ports import free_port


def record_clients(world):
    """Stand in for the dialer that connects from a client's address, and return the addresses that it is asked for."""
    clients = []

    async def dial(target):
        clients.append(target.client)
        return await dial_local(replace(target, client=""))

    world.proxy.set_remote_dialer(dial)
    return clients


def client_hello(name):
    sent = ssl.MemoryBIO()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, server_hostname=name)
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return sent.read()


async def open_stream(world, kind, **fields):
    """Return a client whose bytes an app sends back."""
    hello = client_hello("a.example")

    async def switch_and_echo(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        await echo(peer)

    async def echo_after_hello(peer):
        await peer.exactly(len(hello))
        while piece := await peer.exactly(3):
            await peer.send(piece)

    if kind == "websocket":
        await serve(world, switch_and_echo, **fields)
        world.proxy.set_local_confirmer(lambda hold: hold.is_read)  # for the 101
        client = await world.client()
        await client.send(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        assert (await client.head()).startswith(b"HTTP/1.1 101 ")
    elif kind == "tcp":
        port = free_port()
        await serve(world, echo, **fields, tcp=(RelayedPort(listen=port, port=80),))
        client = await reach(world, port)
    else:
        await serve(world, echo_after_hello, **fields, routes=[RouteSpec(domain="a.example")], passes_tls=True)
        client = await reach(world, world.tls_port)
        await client.send(hello)
    return client


every_kind = pytest.mark.parametrize("kind", ["websocket", "tcp", "passthrough"])


@every_kind
async def test_each_piece_waits_for_its_own_confirmation_and_a_failure_resets(kind):
    async with proxy_world() as world:
        standby = Standby(world)
        client = await open_stream(world, kind)
        for count, piece in enumerate((b"one", b"two"), 1):
            await client.send(piece)
            await standby.asked(count)
        assert has_nothing(client)

        standby.answer(True)
        assert await client.exactly(3) == b"one"
        await standby.asked(2)
        assert has_nothing(client)

        standby.answer(False)
        with pytest.raises(trio.BrokenResourceError):
            await client.rest()
        assert (client.buffer, standby.holds) == (b"", [HOLD, HOLD])


@every_kind
async def test_stream_that_opts_out_does_not_wait(kind):
    async with proxy_world() as world:
        client = await open_stream(world, kind, rules=RouteRules(hold=()))
        await client.send(b"one")
        assert await client.exactly(3) == b"one"


async def test_end_of_a_stream_waits_too():
    async with proxy_world() as world:
        standby = Standby(world)
        client = await open_stream(world, "tcp")
        await client.stream.send_eof()
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert await client.rest() == b""


@pytest.mark.parametrize("opts_out", [False, True])
async def test_connection_from_before_failover_is_reset_unless_its_port_opts_out(opts_out):
    async with proxy_world() as world:
        upstream = await world.upstream(echo)
        port = free_port()
        ports = {"tcp": (RelayedPort(listen=port, port=80),), "unheld_ports": (port,) if opts_out else ()}
        world.route(upstream.target, **ports)
        client = await reach(world, port)
        await client.send(b"one")
        assert await client.exactly(3) == b"one"

        world.route(upstream.target, hold=HOLD, **ports)
        await client.send(b"two")
        with contextlib.nullcontext() if opts_out else pytest.raises(trio.BrokenResourceError):
            assert await client.exactly(3) == b"two"


async def test_middle_of_a_streamed_response_waits():
    may_go_on = trio.Event()

    async def stream(peer):
        await peer.head()
        await peer.send(CHUNKED)
        await may_go_on.wait()
        await peer.send(b"5\r\nsaved\r\n")
        await trio.sleep_forever()

    async with proxy_world() as world:
        await serve(world, stream)
        standby = Standby(world)
        standby.answer(True)
        client = await world.client()
        await client.send(request())
        await client.head()

        may_go_on.set()
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(True)
        assert await client.until(b"saved") == b"5\r\nsaved"


async def test_published_port_80_gets_unclaimed_names_with_the_clients_own_address_and_headers():
    async with proxy_world() as world:
        clients = record_clients(world)
        routes = [RouteSpec(domain="claimed.example", path="/api")]
        upstream = await serve(world, routes=routes, shared_http=RelayedPort(listen=80, port=80))
        standby = Standby(world)
        client = await world.client()

        await client.send(b"GET / HTTP/1.1\r\nHost: other.example\r\nX-Forwarded-Proto: https\r\n\r\n")
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.answer()).endswith(b"ok")

        await client.send(b"GET / HTTP/1.1\r\nHost: claimed.example\r\n\r\n")
        assert (await client.answer()).startswith(b"HTTP/1.1 404 ")
        assert (clients, standby.holds) == (["127.0.0.1"], [HOLD])
        assert upstream.received == b"GET / HTTP/1.1\r\nHost: other.example\r\nX-Forwarded-Proto: https\r\n\r\n"
