"""Look up the client's end of a local TCP connection, with sock_diag(7) or else in /proc/net."""

import socket
import struct
import sys
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Final, NamedTuple

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_INET_DIAG_CGROUP_ID: Final = 21
_HEADER: Final = struct.Struct("=IHHII")
_REQUEST: Final = struct.Struct("=BBxxI")
_ENDS: Final = struct.Struct("!HH16s16s")
_ANY_INTERFACE_AND_COOKIE: Final = bytes(4) + b"\xff" * 8
_REPLY: Final = struct.Struct("=xB62xII")
"""The state, user and inode in a `struct inet_diag_msg`."""
_ATTRIBUTE: Final = struct.Struct("=HH")
_CONNECTED: Final = frozenset({1, 4, 5})
"""ESTABLISHED, and FIN_WAIT1 and FIN_WAIT2 for a client that has shut down only its sending side."""


class Endpoint(NamedTuple):
    """One end of a TCP connection."""

    address: IPv4Address | IPv6Address
    port: int

    @classmethod
    def parse(cls, host: str, port: int) -> Endpoint:
        """Return the endpoint, with an IPv4-mapped address converted to IPv4."""
        address = ip_address(host.partition("%")[0])
        return cls((isinstance(address, IPv6Address) and address.ipv4_mapped) or address, port)


class ClientSocket(NamedTuple):
    """An open socket. `cgroup` is the ID of the cgroup (v2) in which it was created, if the kernel reports it."""

    uid: int
    inode: int
    cgroup: int | None = None


def find_socket(client: Endpoint, server: Endpoint) -> ClientSocket | None:
    """Return the socket at `client` that is connected to `server`, or None if no process has it open. Blocks."""
    try:
        found = query_sock_diag(client, server)
    except OSError:  # a sandbox may forbid netlink
        found = None
    return found or search_proc_net(client, server)


def query_sock_diag(client: Endpoint, server: Endpoint) -> ClientSocket | None:
    """Ask the kernel for exactly this socket. An IPv4 query also finds IPv4-mapped sockets. Raises OSError."""
    family = socket.AF_INET if client.address.version == 4 else socket.AF_INET6
    request = (
        _REQUEST.pack(family, socket.IPPROTO_TCP, 0xFFFFFFFF)
        + _ENDS.pack(client.port, server.port, client.address.packed, server.address.packed)
        + _ANY_INTERFACE_AND_COOKIE
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(1.0)
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + request)
        reply = kernel.recv(8192)
    if _HEADER.unpack_from(reply)[1] != _SOCK_DIAG_BY_FAMILY:
        return None
    state, uid, inode = _REPLY.unpack_from(reply, _HEADER.size)
    cgroup = dict(_attributes(reply[_HEADER.size + _REPLY.size :])).get(_INET_DIAG_CGROUP_ID)
    return _if_open(state, ClientSocket(uid, inode, int.from_bytes(cgroup, sys.byteorder) if cgroup else None))


def search_proc_net(client: Endpoint, server: Endpoint) -> ClientSocket | None:
    """Search the tables of all TCP sockets, which is slower."""
    for table, width in (("tcp", 4), ("tcp6", 16)):
        if len(client.address.packed) > width:
            continue
        ends = f" {_proc_notation(client, width)} {_proc_notation(server, width)} "
        try:
            with Path("/proc/self/net", table).open(encoding="ascii") as lines:
                rows = [line.split() for line in lines if ends in line]
        except OSError:
            continue
        for row in rows:
            if found := _if_open(int(row[3], 16), ClientSocket(uid=int(row[7]), inode=int(row[9]))):
                return found
    return None


def _if_open(state: int, found: ClientSocket) -> ClientSocket | None:
    """Reject a closed socket, which has no inode and may report root as its user, and a listener on the same port."""
    return found if state in _CONNECTED and found.inode else None


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        yield kind, data[_ATTRIBUTE.size : length]
        data = data[max(_ATTRIBUTE.size, (length + 3) & ~3) :]


def _proc_notation(end: Endpoint, width: int) -> str:
    """Format `end` as /proc/net does: 32-bit words in host byte order, then the port."""
    packed = end.address.packed
    if len(packed) < width:
        packed = bytes(10) + b"\xff\xff" + packed
    return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", packed)) + f":{end.port:04X}"
