"""Loopback TCP socket pairs for bridges between the proxy and a replica.

A Unix socket pair would be cheaper, but cannot signal a reset. The kernel normally completes a loopback handshake
within `connect`; it takes longer if packet processing is deferred or a firewall drops a packet.
"""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

HANDSHAKE_S: Final = 1.0


async def open_connection_pair() -> tuple[trio.SocketStream, trio.SocketStream]:
    """Return both ends of a loopback TCP connection, yielding only if the handshake is delayed. Raises OSError."""
    with _connecting() as (listener, ours):
        with suppress(BlockingIOError):
            return _accept(listener, ours)
        with trio.move_on_after(HANDSHAKE_S):
            await trio.lowlevel.wait_readable(listener)
        with suppress(BlockingIOError):
            return _accept(listener, ours)
        raise TimeoutError("an internal proxy connection timed out")


def connection_pair() -> tuple[trio.SocketStream, trio.SocketStream]:
    """Like `open_connection_pair`, for a caller that cannot await. A delayed handshake blocks up to `HANDSHAKE_S`."""
    with _connecting() as (listener, ours):
        listener.settimeout(HANDSHAKE_S)
        return _accept(listener, ours)


@contextmanager
def _connecting() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield a listener and a socket that has begun to connect to it. The latter is closed on failure."""
    with socket.socket() as listener:
        listener.setblocking(False)
        listener.bind(("127.0.0.1", 0))
        listener.listen(1)
        ours = socket.socket()
        try:
            ours.setblocking(False)
            with suppress(BlockingIOError):
                ours.connect(listener.getsockname())
            yield listener, ours
        except BaseException:
            ours.close()
            raise


def _accept(listener: socket.socket, ours: socket.socket) -> tuple[trio.SocketStream, trio.SocketStream]:
    """Accept the other end of `ours`, verifying that no other process connected first."""
    theirs, address = listener.accept()
    if address != ours.getsockname():
        theirs.close()
        raise OSError("another process connected to an internal proxy socket")
    made = []
    for one in (ours, theirs):
        one.setblocking(False)
        one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        made.append(trio.SocketStream(trio.socket.from_stdlib_socket(one)))
    return made[0], made[1]
