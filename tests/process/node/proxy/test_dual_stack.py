"""The default ingress address covers IPv4 and IPv6."""

import errno
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import trio

from node.proxy.ingress_startup import open_ingress, open_port, open_udp_port
from node.proxy.transport.socket_handoff import socket_handoff
from orca.config import NodeConfig
from tests.support.ports import free_port

pytestmark = pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
LOOPBACKS = ("127.0.0.1", "::1")


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


async def clients_seen(listeners: list[trio.SocketListener], stack: ExitStack) -> list[str]:
    """Connect to each listener from the loopback address of its family, and return the addresses that they see."""
    port, seen = listeners[0].socket.getsockname()[1], []
    for listener, host in zip(listeners, LOOPBACKS, strict=False):
        stack.enter_context(listener.socket)
        async with await trio.open_tcp_stream(host, port), await listener.accept() as accepted:
            seen.append(accepted.socket.getpeername()[0])
    return seen


async def test_tcp_ports_accept_both_families_and_see_plain_addresses(stack: ExitStack) -> None:
    config = NodeConfig(http_port=0, https_port=0)
    ingress = await open_ingress(config)
    for listeners in (ingress.listeners, ingress.tls_listeners, await open_port(config, free_port())):
        assert await clients_seen(listeners, stack) == list(LOOPBACKS)


async def test_udp_ports_respond_to_both_families(stack: ExitStack) -> None:
    number = free_port()
    for port, host in zip(await open_udp_port(NodeConfig(), number), LOOPBACKS, strict=True):
        stack.enter_context(port.socket)
        client = stack.enter_context(trio.socket.socket(port.socket.family, socket.SOCK_DGRAM))
        await client.connect((host, number))
        await client.send(b"ping")
        await trio.lowlevel.wait_readable(port.socket)
        received = port.receive()
        assert received is not None
        assert received[1][0] == host
        port.send(b"pong", *received[1:])
        assert await client.recv(16) == b"pong"


async def test_inherited_ipv4_listener_keeps_its_clients_and_gains_ipv6(stack: ExitStack) -> None:
    inherited = socket.create_server(("", free_port()))
    socket_handoff()._inherited.append(inherited)
    port = inherited.getsockname()[1]
    with await trio.to_thread.run_sync(socket.create_connection, ("127.0.0.1", port)) as waiting:
        listeners = await open_port(NodeConfig(), port)
        async with await listeners[0].accept() as accepted:
            assert accepted.socket.getpeername() == waiting.getsockname()
    assert await clients_seen(listeners, stack) == list(LOOPBACKS)


async def test_inherited_dual_stack_listener_serves_alone(stack: ExitStack) -> None:
    inherited = socket.create_server(("", free_port()), family=socket.AF_INET6, dualstack_ipv6=True)
    socket_handoff()._inherited.append(inherited)
    listeners = await open_port(NodeConfig(), inherited.getsockname()[1])
    assert await clients_seen(listeners, stack) == ["::ffff:127.0.0.1"], "the proxy strips the prefix"


async def test_ipv4_works_when_another_program_has_the_ipv6_port(stack: ExitStack) -> None:
    other = stack.enter_context(socket.create_server(("::1", free_port()), family=socket.AF_INET6))
    assert await clients_seen(await open_port(NodeConfig(), other.getsockname()[1]), stack) == ["127.0.0.1"]


async def test_ipv4_works_on_a_host_without_ipv6(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    create = socket.socket.__init__

    def without_ipv6(self: socket.socket, family: int = -1, *more: Any, **named: Any) -> None:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        create(self, family, *more, **named)

    monkeypatch.setattr(socket.socket, "__init__", without_ipv6)
    assert await clients_seen(await open_port(NodeConfig(), free_port()), stack) == ["127.0.0.1"]
    ports = await open_udp_port(NodeConfig(), free_port())
    assert [stack.enter_context(one.socket).family for one in ports] == [socket.AF_INET]
