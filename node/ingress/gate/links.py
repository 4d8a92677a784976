"""Connections to another node's gate, over the cluster network.

Only a replica's own host can connect to it from the client's address. So a link begins with a request that names the
client, and the other gate responds with one byte once the replica has accepted. The rest is the client's stream.

Whoever can make such a request can pose as any client, and reach any port. A source address proves nothing, because a
container on the host's network has the node's. The request therefore carries a key that nodes get over the mesh.
"""

import errno
import hmac
import socket
from typing import Final

import msgspec
import trio

from node.ingress.gate.messages import Destination, Peer
from node.network.client_addresses import use_whole_port_range
from orca.errors import UNREADABLE

CONNECT_S: Final = 1.5
"""Long enough for one lost packet."""
KEEP_ALIVE_AFTER_S: Final = 30
"""A busy tunnel drops packets, and a reset is sent only once. The other end then finds out by its next probe."""
ACCEPTED: Final = b"\x01"
_LENGTH_BYTES: Final = 2
_REQUEST_BYTES_MAX: Final = 1024


class NoLinkError(OSError):
    """The other gate cannot be reached, so the daemons' way is worth a try."""


class LinkRequest(msgspec.Struct, frozen=True, kw_only=True):
    """With `needs_hold`, a gate that has not heard yet that the service fails over must refuse."""

    key: bytes
    destination: Destination
    client: str
    needs_hold: bool = False


async def open_link(peer: Peer, request: LinkRequest) -> trio.SocketStream:
    """Return a connection that leads to the replica. Raises NoLinkError, or another OSError if the gate refuses."""
    link = trio.socket.socket()
    try:
        use_whole_port_range(link)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEP_ALIVE_AFTER_S)
        try:
            with trio.fail_after(CONNECT_S):
                await link.connect((peer.host, peer.port))
        except (OSError, trio.TooSlowError) as error:
            raise NoLinkError(f"cannot connect to the gate at {peer.host}") from error

        payload = msgspec.msgpack.encode(request)
        await link.send(len(payload).to_bytes(_LENGTH_BYTES) + payload)  # an empty socket takes it whole
        if await link.recv(len(ACCEPTED)) != ACCEPTED:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"the gate at {peer.host} has not reached the replica")
        return trio.SocketStream(link)
    except BaseException:
        link.close()
        raise


async def read_request(link: socket.socket, key: bytes) -> LinkRequest:
    """Read the request of another node, and nothing after it. Raises OSError unless it has `key`."""
    length = int.from_bytes(await _receive(link, _LENGTH_BYTES))
    payload = await _receive(link, min(length, _REQUEST_BYTES_MAX))
    try:
        request = msgspec.msgpack.decode(payload, type=LinkRequest)
    except UNREADABLE as error:
        raise PermissionError("this is no request of a gate") from error

    if not (key and hmac.compare_digest(request.key, key)):
        raise PermissionError("the request lacks this node's key")
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEP_ALIVE_AFTER_S)
    return request


async def _receive(link: socket.socket, count: int) -> bytes:
    received = b""
    while len(received) < count:
        try:
            piece = link.recv(count - len(received))
        except BlockingIOError:
            await trio.lowlevel.wait_readable(link)
            continue
        if not piece:
            raise ConnectionResetError("the link has ended within its request")
        received += piece
    return received
