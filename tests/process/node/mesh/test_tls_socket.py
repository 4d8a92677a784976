"""A `TlsPipe` delivers every byte, although OpenSSL and the kernel each hold some of them."""

import random
import socket

import pytest
import trio

from node.mesh.tls_socket import TlsPipe, TlsStream
from orca.errors import NodeUnreachableError, PeerProtocolError
from tests.process.node.mesh.party import A, B
from tests.support.node.mesh.credentials import TrustedCluster


@pytest.fixture
def pipes(tmp_path):
    """A client and a server before their handshake."""
    cluster = TrustedCluster(tmp_path)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        with socket.create_connection(listener.getsockname()) as dialled, listener.accept()[0] as accepted:
            for end in (dialled, accepted):
                end.setblocking(False)
                end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)
            client = TlsPipe(dialled, cluster.credentials(A).client_context(), is_server=False)
            yield client, TlsPipe(accepted, cluster.credentials(B).server_context(), is_server=True)


async def shake_hands(*pipes):
    async with trio.open_nursery() as nursery:
        for pipe in pipes:
            nursery.start_soon(pipe.handshake, trio.Lock())


async def test_data_that_arrives_with_the_end_of_the_handshake_needs_no_further_packet(pipes):
    client, server = pipes
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.handshake, trio.Lock())
        await client.handshake(trio.Lock())
        client.send(b"early")
    with trio.fail_after(30):
        assert await TlsStream(server, 100).receive_some() == b"early"


async def test_write_that_exceeds_the_kernels_buffer_arrives_whole_before_the_end(pipes):
    client, server = pipes
    await shake_hands(client, server)
    parts = [random.randbytes(size) for size in (10, 3_000_000, 1, 16_384)]
    client.send(*parts)
    assert client.has_unsent

    async def finish():
        await client.drain()
        client.shut_down()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(finish)
        received = [chunk async for chunk in TlsStream(server, 10**7)]
    assert b"".join(received) == b"".join(parts)


async def test_damaged_record_is_reported_after_the_data_before_it(pipes):
    client, server = pipes
    await shake_hands(client, server)
    client.send(b"intact")
    client.socket.send(b"\x17\x03\x03\x00\x20" + bytes(32))

    stream = TlsStream(server, 100)
    assert await stream.receive_some() == b"intact"
    with pytest.raises(trio.BrokenResourceError) as raised:
        await stream.receive_some()
    assert isinstance(raised.value.__cause__, PeerProtocolError)


async def test_handshake_fails_if_the_peer_closes(pipes):
    client, server = pipes
    client.close()
    with pytest.raises(NodeUnreachableError, match="closed the connection"):
        await server.handshake(trio.Lock())
