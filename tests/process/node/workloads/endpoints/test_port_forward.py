"""`orca forward` forwards local connections to a replica."""

from collections.abc import AsyncGenerator
from functools import partial

import pytest
import trio

from orca.client import NodeAddress, NodeClient, open_client
from orca.commands.port_forward import forward, parse_ports
from orca.errors import InvalidRequestError, OrcaError
from orca.model.ids import AllocationId
from tests.support.node.api.fake_node import REPLICA, FakeControl
from tests.support.node.api.raw import serving


@pytest.fixture
async def client() -> AsyncGenerator[NodeClient]:
    async with serving(FakeControl()) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            yield client


async def shout(stream: trio.SocketStream) -> None:
    """A replica that responds after the end of its input."""
    heard = b""
    async for data in stream:
        heard += data
    await stream.send_all(heard.upper())
    await stream.aclose()


async def test_connections_are_forwarded_both_ways_and_unreachable_targets_are_reported(client: NodeClient) -> None:
    send, receive = trio.open_memory_channel[OrcaError](1)
    async with trio.open_nursery() as nursery:
        replicas = await nursery.start(partial(trio.serve_tcp, shout, 0, host="127.0.0.1"))

        async def find() -> AllocationId:
            return REPLICA

        async def connect(port: int) -> trio.SocketStream:
            (here,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            nursery.start_soon(forward, client, find, port, here, send.send_nowait)
            return await trio.open_tcp_stream(*here.socket.getsockname())

        async with await connect(replicas[0].socket.getsockname()[1]) as stream:
            await stream.send_all(b"hello " * 100_000)
            await stream.send_eof()
            assert b"".join([bytes(data) async for data in stream]) == b"HELLO " * 100_000
        async with await connect(1) as stream:
            assert "does not take a connection" in (await receive.receive()).message
        nursery.cancel_scope.cancel()


def test_ports_are_parsed_and_invalid_ones_are_rejected() -> None:
    assert parse_ports("5432") == (5432, 5432)
    assert parse_ports("8080:80") == (8080, 80)
    for text in ("", "web", "80:", ":80", "0", "99999999999", "1:2:3"):
        with pytest.raises(InvalidRequestError, match="8080:80"):
            parse_ports(text)
