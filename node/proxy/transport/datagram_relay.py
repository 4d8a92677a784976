"""Internal UDP sockets, and datagram framing over streams between nodes."""

import contextlib
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from orca.errors import PeerProtocolError

BYTES_MAX: Final = 65_535
"""The maximum size of a datagram."""
BATCH: Final = 32
"""Datagrams read from one socket before yielding to other tasks."""
_LENGTH: Final = struct.Struct("!H")


def datagram_socket(host: str, port: int) -> socket.socket:
    """Return a non-blocking UDP socket connected to `host` and `port`. Raises OSError."""
    made = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        made.setblocking(False)
        made.connect((host, port))
    except OSError:
        made.close()
        raise
    return made


def datagram_pair() -> tuple[socket.socket, socket.socket]:
    """Return two loopback UDP sockets connected to each other. Raises OSError.

    Unlike with a Unix socket pair, closing one makes the other fail as if a replica had stopped listening.
    """
    ours, theirs = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2))
    try:
        for one in (ours, theirs):
            one.setblocking(False)
            one.bind(("127.0.0.1", 0))
        ours.connect(theirs.getsockname())
        theirs.connect(ours.getsockname())
    except OSError:
        ours.close()
        theirs.close()
        raise
    return ours, theirs


async def relay_datagrams(near: socket.socket, far: trio.abc.Stream) -> None:
    """Relay between the UDP socket `near` and length-prefixed datagrams on `far` until either closes.

    Drops datagrams that `near` cannot take without blocking. Raises OSError, trio.BrokenResourceError or
    PeerProtocolError.
    """
    failure: Exception | None = None

    async def go_out() -> None:
        while True:
            await trio.lowlevel.wait_readable(near)
            await far.send_all(b"".join(_LENGTH.pack(len(one)) + one for one in read_some(near)))

    async def come_in() -> None:
        buffer = bytearray()
        while received := await far.receive_some(BYTES_MAX):
            buffer += received
            while len(buffer) >= 2 and len(buffer) >= (end := 2 + _LENGTH.unpack_from(buffer)[0]):
                with contextlib.suppress(BlockingIOError):
                    near.send(buffer[2:end])
                del buffer[:end]
        if buffer:
            raise PeerProtocolError("stream ended in the middle of a datagram")

    async def until_it_ends(way: Callable[[], Awaitable[None]]) -> None:
        nonlocal failure
        try:
            await way()
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError, PeerProtocolError) as error:
            failure = error
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(until_it_ends, go_out)
        nursery.start_soon(until_it_ends, come_in)
    if failure is not None:
        raise failure


def read_some(source: socket.socket) -> list[bytes]:
    """Read up to `BATCH` pending datagrams. Raises OSError if the peer is not listening."""
    found: list[bytes] = []
    try:
        while len(found) < BATCH:
            found.append(source.recv(BYTES_MAX))
    except BlockingIOError:
        pass
    except OSError:
        if not found:
            raise
    return found
