"""Choose ports for nodes that will bind them later."""

import errno
import os
import random
import socket
from collections import deque
from typing import Final

from orca.errors import AddressInUseError

PORTS: Final = range(20_000, 32_000)
"""Below the ephemeral range, so no outgoing connection takes the port of a node that is restarting."""
RESERVATIONS_MAX: Final = 256
"""Each holds a file descriptor; the oldest is released first."""
_reservations: deque[int] = deque()


def free_port(host: str = "127.0.0.1", ports: range = PORTS) -> int:
    """Reserve a port that is free for TCP and UDP. Raises AddressInUseError if there is none.

    A port looks free until its node has started, and again while the node is down. The reservation keeps other callers,
    in any process, from choosing it too. It is an abstract Unix socket, so it ends with this process.
    """
    first = random.randrange(len(ports))
    for index in range(len(ports)):
        port = ports[first - index]
        if _reserve(port) and _can_bind(host, port):
            return port
    raise AddressInUseError(
        f"no port from {ports[0]} to {ports[-1]} is free on {host}", hint="`ss -tulnp` shows what uses them."
    )


def _reserve(port: int) -> bool:
    with socket.socket(socket.AF_UNIX) as reservation:
        try:
            reservation.bind(f"\0orca-port-{port}")
        except OSError as error:
            return error.errno != errno.EADDRINUSE  # only Linux has abstract sockets
        _reservations.append(reservation.detach())
    if len(_reservations) > RESERVATIONS_MAX:
        os.close(_reservations.popleft())
    return True


def _can_bind(host: str, port: int) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as tcp, socket.socket(family, socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind((host, port))
            udp.bind((host, port))
        except OSError:
            return False
    return True
