"""Loopback TCP socket pairs for bridges between the proxy and a replica."""

import socket

import trio


def connection_pair() -> tuple[trio.SocketStream, trio.SocketStream]:
    """Return both ends of a loopback TCP connection, verifying that no other process connected first.

    A Unix socket pair would be cheaper, but cannot signal a reset.
    """
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(1)
        ours = socket.create_connection(listener.getsockname(), timeout=1.0)
        theirs, address = listener.accept()
    if address != ours.getsockname():
        ours.close()
        theirs.close()
        raise OSError("another process connected to an internal proxy socket")
    made = []
    for one in (ours, theirs):
        one.setblocking(False)
        one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        made.append(trio.SocketStream(trio.socket.from_stdlib_socket(one)))
    return made[0], made[1]
