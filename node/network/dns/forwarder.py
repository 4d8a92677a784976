"""Forward queries for external names to the host's resolvers.

resolv.conf is reread whenever it changes: a host that switches networks or joins a VPN gets other resolvers, which may
be on loopback, where containers cannot reach them.
"""

import contextlib
import socket
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import trio

TIMEOUT_S: Final = 2.0
"""Timeout per resolver. Docker waits four seconds for this node."""
RESOLVERS_MAX: Final = 2
PACKET_BYTES_MAX: Final = 65_535
RESOLV_CONF: Final = Path("/etc/resolv.conf")
BEHIND_STUB: Final = Path("/run/systemd/resolve/resolv.conf")
"""The upstream resolvers of systemd's loopback stub."""


def servers_in(text: str) -> tuple[str, ...]:
    """Return the name servers of a resolv.conf."""
    words = [line.split() for line in text.splitlines()]
    return tuple(line[1] for line in words if len(line) > 1 and line[0] == "nameserver" and _is_address(line[1]))


def domains_in(text: str) -> tuple[str, ...]:
    """Return the search list of a resolv.conf; the last one wins."""
    found = [line.split()[1:] for line in text.splitlines() if line.split()[:1] in (["search"], ["domain"])]
    return tuple(found[-1]) if found else ()


def reachable(servers: tuple[str, ...]) -> tuple[str, ...]:
    """Return the servers that a container can reach too."""
    return tuple(one for one in servers if not ip_address(one.partition("%")[0]).is_loopback)


def read_text(path: Path) -> str:
    """Return the file's text; empty if it is unreadable."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def _is_address(text: str) -> bool:
    try:
        ip_address(text.partition("%")[0])
    except ValueError:
        return False
    return True


async def send_message(connection: trio.socket.SocketType, packet: bytes) -> None:
    """Send a DNS message over TCP, where its length precedes it (RFC 1035 §4.2.2). Raises OSError."""
    remaining = len(packet).to_bytes(2) + packet
    while remaining:
        remaining = remaining[await connection.send(remaining) :]


async def receive_message(connection: trio.socket.SocketType) -> bytes:
    """Receive a DNS message over TCP. Raises OSError, also if the peer has closed the connection."""
    return await _receive(connection, int.from_bytes(await _receive(connection, 2)))


async def _receive(connection: trio.socket.SocketType, size: int) -> bytes:
    received = bytearray()
    while len(received) < size:
        if not (part := await connection.recv(size - len(received))):
            raise ConnectionResetError("the peer closed the connection")
        received += part
    return bytes(received)


class Upstream:
    """The host's resolvers. `without` is the node's own address, excluded to prevent a loop."""

    def __init__(self, without: str) -> None:
        self._without = without
        self._stamp: tuple[int, int] = (0, 0)
        self._servers: tuple[str, ...] = ()

    async def forward(self, packet: bytes, *, is_tcp: bool) -> bytes | None:
        """Forward `packet` and return the first response; None on timeout."""
        for server in self._current()[:RESOLVERS_MAX]:
            family = socket.AF_INET6 if ":" in server else socket.AF_INET
            kind = socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM
            with trio.move_on_after(TIMEOUT_S), contextlib.suppress(OSError), trio.socket.socket(family, kind) as line:
                await line.connect((server, 53))
                if is_tcp:
                    await send_message(line, packet)
                    return await receive_message(line)
                await line.send(packet)
                while (reply := await line.recv(PACKET_BYTES_MAX))[:2] != packet[:2]:
                    continue
                return reply
        return None

    def _current(self) -> tuple[str, ...]:
        try:
            status = RESOLV_CONF.stat()
        except OSError:
            return ()
        stamp = (status.st_mtime_ns, status.st_ino)
        if stamp != self._stamp:
            self._stamp = stamp
            self._servers = tuple(one for one in servers_in(read_text(RESOLV_CONF)) if one != self._without)
        return self._servers
