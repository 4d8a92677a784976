"""The daemon's own connections to replicas.

They carry a mark, so that they reach only the replica even if its address is stale, and are not taken for a client's.
Their packets are not held, so whoever passes their output on to a client must hold that.
"""

import socket
from contextlib import suppress

import trio

from node.core.network.packet_mark import FOR_REPLICA, OWN_TRAFFIC_CLASS


def replica_socket(family: int) -> socket.socket:
    """Return a non-blocking TCP socket with the mark."""
    created = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    with suppress(OSError):  # a node without root has no rules either
        created.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, FOR_REPLICA)
        created.setsockopt(socket.SOL_IP, socket.IP_TOS, OWN_TRAFFIC_CLASS)
    return created


async def connect_to_replica(host: str, port: int) -> trio.SocketStream:
    """Connect to an address that this node can reach. Raises OSError."""
    connection = trio.socket.from_stdlib_socket(replica_socket(socket.AF_INET6 if ":" in host else socket.AF_INET))
    try:
        await connection.connect((host, port))
        return trio.SocketStream(connection)
    except BaseException:
        connection.close()
        raise
