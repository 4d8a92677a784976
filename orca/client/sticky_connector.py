"""Keep a process's connections to a name on one of its addresses.

A cluster's domain resolves to several nodes in a changing order, but a deploy must reach the node that has its uploads
and builds.
"""

import trio

from orca.http.connectors_and_listeners import Connect, tcp_connector

_reached: dict[tuple[str, int], str] = {}


def sticky_connector(host: str, port: int) -> Connect:
    """Return a connector that stays with the address that `host` first led to, for as long as that one responds."""

    async def connect() -> trio.abc.Stream:
        if address := _reached.get((host, port)):
            try:
                return await tcp_connector(address, port)()
            except OSError:
                # The caller learns that its node is gone, and its next attempt goes to any other.
                _reached.pop((host, port), None)
                raise

        stream = await tcp_connector(host, port)()
        assert isinstance(stream, trio.SocketStream), "a TCP connector returns a socket"
        try:
            _reached.setdefault((host, port), stream.socket.getpeername()[0])
        except OSError:  # it was reset already
            await trio.aclose_forcefully(stream)
            raise
        return stream

    return connect
