"""Find out from its TCP sockets whether others can talk to a process. Every function blocks."""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from node.api.local_access.client_socket import Endpoint
from node.api.local_access.policy import Exposure

_LISTEN: Final = "0A"
_TIME_WAIT: Final = " 06 "
_SOCKET_PREFIX: Final = "socket:["


class _Socket(NamedTuple):
    """A row of /proc/net/tcp. The ends stay in its notation, because a busy host has tens of thousands of rows."""

    local: str
    remote: str
    is_listener: bool
    inode: int


def exposure_of(pid: int, parent_pid: int, api_inode: int | None) -> Exposure:
    """Return who can talk to a process. `api_inode` is its socket to the API, if that is a TCP socket.

    Raises OSError, also if the process has closed all its sockets.
    """
    protocols = _socket_protocols(pid)
    if not protocols:
        raise ProcessLookupError(f"process {pid} no longer holds its connection")

    # A server that forks for each client keeps its listener in the parent.
    with suppress(OSError):
        if Path(f"/proc/{pid}/cmdline").read_bytes() == Path(f"/proc/{parent_pid}/cmdline").read_bytes():
            protocols |= _socket_protocols(parent_pid)

    # Most clients have no other TCP socket. That spares the host's table, which takes milliseconds to read.
    inodes = {inode for inode, protocol in protocols.items() if b"TCP" in protocol and inode != api_inode}
    if not inodes:
        return Exposure()

    table = list(_tcp_sockets(pid))
    held = [socket for socket in table if socket.inode in inodes]
    listeners = [_endpoint(socket.local) for socket in held if socket.is_listener]
    connections = [socket for socket in held if not socket.is_listener]
    clients = _without_this_node(_accepted(connections, table), table)
    peers = [_endpoint(socket.remote).address for socket in connections]

    client_port = _endpoint(clients[0].local).port if clients else None

    # A visitor can vanish from the table by resetting its connection, and HAProxy still passes on its request.
    has_unlisted_socket = bool(inodes - {socket.inode for socket in held})
    if client_port is None and listeners and has_unlisted_socket:
        client_port = listeners[0].port

    return Exposure(
        listens=bool(listeners),
        network_port=next((listener.port for listener in listeners if not listener.address.is_loopback), None),
        client_port=client_port,
        remote_peer=next((str(peer) for peer in peers if not peer.is_loopback), ""),
    )


def _accepted(connections: list[_Socket], table: list[_Socket]) -> list[_Socket]:
    """Return the `connections` that the other end has opened. The kernel does not record that, so the port tells."""
    listening_ports = {_endpoint(socket.local).port for socket in table if socket.is_listener}
    first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split())

    accepted = []
    for socket in connections:
        port = _endpoint(socket.local).port
        # A forwarder for a single client has closed its listener, but its port is not one that the kernel assigns.
        if port in listening_ports or not first <= port <= last:
            accepted.append(socket)
    return accepted


def _without_this_node(accepted: list[_Socket], table: list[_Socket]) -> list[_Socket]:
    """Leave out the connections of the node and its children. A script may serve it a git repository."""
    if not accepted:
        return []
    import psutil  # imported lazily: few nodes ever get here

    own_inodes = set(_socket_protocols("self"))
    with suppress(psutil.Error):
        for child in psutil.Process().children(recursive=True):
            with suppress(OSError):
                own_inodes.update(_socket_protocols(child.pid))

    from_node = {(socket.remote, socket.local) for socket in table if socket.inode in own_inodes}
    return [socket for socket in accepted if (socket.local, socket.remote) not in from_node]


def _socket_protocols(pid: int | str) -> dict[int, bytes]:
    """Return the protocol of each socket that a process holds, by its inode."""
    protocols = {}
    with os.scandir(f"/proc/{pid}/fd") as descriptors:
        for descriptor in descriptors:
            with suppress(FileNotFoundError):
                target = os.readlink(descriptor.path)  # noqa: PTH115 - much faster than a Path per descriptor
                if target.startswith(_SOCKET_PREFIX):
                    inode = int(target.removeprefix(_SOCKET_PREFIX).removesuffix("]"))
                    protocols[inode] = _protocol(descriptor.path)
    return protocols


def _protocol(descriptor_path: str) -> bytes:
    try:
        return os.getxattr(descriptor_path, "system.sockprotoname")
    except OSError:  # it was closed meanwhile, or a sandbox lacks the attribute, so assume the worst
        return b"TCP"


def _tcp_sockets(pid: int) -> Iterator[_Socket]:
    """Yield all sockets of the network namespace that the process is in."""
    has_ipv6 = Path("/proc/self/net/tcp6").exists()
    for table in ("tcp", "tcp6") if has_ipv6 else ("tcp",):
        with Path(f"/proc/{pid}/net/{table}").open(encoding="ascii") as lines:
            lines.readline()  # the heading
            for line in lines:
                if _TIME_WAIT in line:  # no process holds these, and they are most of the table
                    continue
                row = line.split()
                yield _Socket(local=row[1], remote=row[2], is_listener=row[3] == _LISTEN, inode=int(row[9]))


def _endpoint(notation: str) -> Endpoint:
    """Parse an end as /proc/net prints it: 32-bit words in host byte order, then the port."""
    digits, _, port = notation.partition(":")
    packed = b"".join(struct.pack("=I", word) for (word,) in struct.iter_unpack("!I", bytes.fromhex(digits)))
    return Endpoint.parse(str(ip_address(packed)), int(port, 16))
