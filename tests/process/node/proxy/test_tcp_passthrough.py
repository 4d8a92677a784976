"""TCP passthrough by ingress port and by SNI, and the PROXY protocol."""

import socket
import ssl
from typing import Any

import pytest
import trio

from node.core.host.tls_key_loading import chain_file
from node.proxy.limits import ProxyLimits
from node.proxy.routing.route_table import RoutedService, Target, build_route_table
from node.proxy.transport.proxy_protocol import make_proxy_header, read_proxy_header
from orca.model.ids import AllocationId, ServiceId
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy.tls_world import CLOSING_GET, connect, show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import OK, Peer, World, proxy_world, until
from tests.support.ports import free_port

GET = b"GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n"


def relay(world: World, port: int, *targets: Target, **fields: Any) -> None:
    """Pass what comes to `port` on to `targets`."""
    world.revision += 1
    routed = RoutedService(
        service=ServiceId("default/db"),
        routes=(),
        main_port=80,
        targets=targets,
        **{"tcp": (RelayedPort(listen=port, port=80),), **fields},
    )
    world.proxy.set_table(build_route_table([routed], world.revision))


async def reach(world: World, port: int) -> Peer:
    """A client of `port`, as soon as that is open."""
    while True:
        try:
            made = Peer(await trio.open_tcp_stream("127.0.0.1", port))
        except OSError:
            await trio.sleep(0.01)
            continue
        world.clients.append(made)
        return made


async def echo(peer: Peer) -> None:
    while await peer.more():
        taken, peer.buffer = peer.buffer, b""
        await peer.send(taken)


async def test_tcp_port_relays_both_ways_and_supports_half_close() -> None:
    async with proxy_world() as world:
        replica, port = await world.upstream(echo), free_port()
        relay(world, port, replica.target)
        client = await reach(world, port)
        await client.send(b"\x00not http\r\n\r\n")
        assert await client.exactly(13) == b"\x00not http\r\n\r\n"
        await client.stream.send_eof()
        assert await client.rest() == b""


async def test_unused_port_is_closed_and_a_port_in_use_is_reported() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        async with proxy_world() as world:
            replica, port = await world.upstream(echo), free_port()
            relay(world, port, replica.target)
            await reach(world, port)
            relay(world, taken.getsockname()[1], replica.target)
            await until(lambda: bool(world.refused))
            assert f"port {taken.getsockname()[1]}" in world.refused[0]
            with pytest.raises(OSError, match="connect"):
                await trio.open_tcp_stream("127.0.0.1", port)


async def test_connection_waits_for_a_replica_and_skips_those_that_refuse() -> None:
    async with proxy_world() as world:
        replica, port = await world.upstream(echo), free_port()
        dead = Target(allocation=AllocationId("dead"), port=80, host="127.0.0.1", host_port=free_port())
        relay(world, port, queue_timeout_s=10.0)
        client = await reach(world, port)
        await client.send(b"early")
        relay(world, port, dead, replica.target, queue_timeout_s=10.0)
        assert await client.exactly(5) == b"early"


async def test_drain_counts_relayed_connections_and_cuts_them_off_at_its_end() -> None:
    async with proxy_world() as world:
        replica, port = await world.upstream(echo), free_port()
        relay(world, port, replica.target)
        client = await reach(world, port)
        await client.send(b"x")
        await client.exactly(1)
        relay(world, port)
        await world.proxy.wait_unrouted(replica.name)
        assert await world.proxy.drain(replica.name, 0.1) == 1
        with pytest.raises(trio.BrokenResourceError):
            await client.rest()


@pytest.mark.parametrize("version", [1, 2])
async def test_replica_gets_a_proxy_protocol_header_when_configured(version: int) -> None:
    async with proxy_world() as world:
        replica, port = await world.upstream(echo), free_port()
        relay(world, port, replica.target, proxy_protocol=version)
        client = await reach(world, port)
        await client.send(b"hello")
        await until(lambda: replica.received.endswith(b"hello"))
        preface = read_proxy_header(replica.received)
        assert preface is not None
        assert (preface.client, replica.received[preface.length :]) == ("127.0.0.1", b"hello")


async def test_tls_passes_through_for_passthrough_domains_and_terminates_for_others() -> None:
    theirs, ours = TestAuthority("the copy's"), TestAuthority("the proxy's")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    async def end_tls(peer: Peer) -> None:
        tls = trio.SSLStream(peer.stream, context, server_side=True, https_compatible=True)
        while b"\r\n\r\n" not in peer.buffer:
            peer.buffer += await tls.receive_some()
        await tls.send_all(OK)
        await tls.aclose()

    async with proxy_world() as world:
        replica, plain = await world.upstream(end_tls), await world.upstream(name="plain")
        with chain_file(theirs.chain("a.example")) as path:
            context.load_cert_chain(path)
        show(world, ours, "a.example", "b.example")
        passed = RoutedService(
            service=ServiceId("default/own"),
            routes=(RouteSpec(domain="a.example"),),
            main_port=80,
            targets=(replica.target,),
            passes_tls=True,
        )
        other = RoutedService(
            service=ServiceId("default/web"),
            routes=(RouteSpec(domain="b.example"),),
            main_port=80,
            targets=(plain.target,),
        )
        world.proxy.set_table(build_route_table([passed, other], 1))
        client = await connect(world, theirs.client_context(), "a.example")
        await client.send(CLOSING_GET)
        assert (await client.answer()).endswith(b"ok")
        client = await connect(world, ours.client_context(), "b.example")
        await client.send(CLOSING_GET.replace(b"a.example", b"b.example"))
        assert (await client.answer()).endswith(b"ok")
        assert b"X-Forwarded-Proto: https" in plain.received


async def test_trusted_balancer_supplies_the_client_address_for_plain_and_tls() -> None:
    authority = TestAuthority()
    preface = make_proxy_header(2, ("203.0.113.9", 4711), ("192.0.2.1", 443))
    async with proxy_world(trusted_networks=("127.0.0.1/32",), hears_prefaces=True) as world:
        replica = await world.serve_by()
        assert (await world.ask(preface + GET)).endswith(b"ok")
        assert b"X-Forwarded-For: 203.0.113.9\r\n" in replica.received
        show(world, authority, "a.example")
        stream = await trio.open_tcp_stream("127.0.0.1", world.tls_port)
        await stream.send_all(make_proxy_header(1, ("203.0.113.10", 4711), ("192.0.2.1", 443)))
        tls = trio.SSLStream(stream, authority.client_context(), server_hostname="a.example", https_compatible=True)
        await tls.send_all(GET)
        assert b"200 OK" in await tls.receive_some()
        assert b"X-Forwarded-For: 203.0.113.10\r\n" in replica.received
        await trio.aclose_forcefully(tls)


async def test_proxy_header_is_required_only_from_trusted_balancers() -> None:
    async with proxy_world(ProxyLimits(header_timeout_s=0.2), ("127.0.0.1/32",), hears_prefaces=True) as world:
        replica = await world.serve_by()
        for said in (GET, b""):
            client = await world.client()
            await client.send(said)
            with pytest.raises(trio.BrokenResourceError):
                await client.rest()
        assert not replica.received
    async with proxy_world(trusted_networks=("192.0.2.1/32",), hears_prefaces=True) as world:
        await world.serve_by()
        assert (await world.ask(GET)).endswith(b"ok")
