"""The DNS server's sockets, which pass from the daemon to the fallback server and back without closing."""

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

import trio

from orca.errors import RuntimeUnavailableError

PORT: Final = 353
"""Privileged, so that no ordinary user can take it, and not used by any common program."""
HANDOVER_S: Final = 10.0
"""The fallback server may still be starting."""
ATTEMPTS_MAX: Final = 3
_CREDENTIALS: Final = struct.Struct("3i")


class DnsSockets(NamedTuple):
    """`control` is where a starting daemon asks for all three."""

    udp: trio.socket.SocketType
    tcp: trio.socket.SocketType
    control: trio.socket.SocketType

    @classmethod
    def from_descriptors(cls, descriptors: Iterable[int]) -> DnsSockets:
        """Take ownership of open descriptors."""
        found = [socket.socket(fileno=one) for one in descriptors]
        for one in found:
            one.set_inheritable(False)
        return cls(*map(trio.socket.from_stdlib_socket, found))

    @property
    def descriptors(self) -> list[int]:
        """The descriptors, in the order of the fields."""
        return [one.fileno() for one in self]

    def close(self) -> None:
        """Close this process's descriptors."""
        for one in self:
            one.close()

    async def refuse_handovers(self) -> None:
        """Tell other daemons that the sockets are in use, until cancelled."""
        while True:
            with contextlib.suppress(OSError), await self._next_request() as request:
                await request.send(b"-")

    async def hand_over(self) -> None:
        """Return once a daemon has received the sockets."""
        rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(self)}i", *self.descriptors))
        while True:
            with contextlib.suppress(OSError), await self._next_request() as request:
                if _is_same_user(request):
                    await request.sendmsg([b"+"], [rights])
                    return

    async def _next_request(self) -> trio.socket.SocketType:
        while True:
            try:
                return (await self.control.accept())[0]
            except OSError:  # out of descriptors
                await trio.sleep(1)


async def acquire_sockets(address: str) -> DnsSockets:
    """Take the sockets for `address` from a fallback server, or open them.

    Raises RuntimeUnavailableError or OSError.
    """
    # Like the ports, an abstract name belongs to the network namespace and ends with its last holder.
    control = f"\0orca-dns-{address}"
    for _ in range(ATTEMPTS_MAX):  # a fallback server may be exiting
        if (received := await _request(control)) is not None:
            return received
        try:
            return await _open(address, control)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        await trio.sleep(0.05)
    raise RuntimeUnavailableError(
        f"{address} port {PORT} is in use, perhaps by another node on this host with the same port_offset"
    )


async def _request(control: str) -> DnsSockets | None:
    with socket.socket(socket.AF_UNIX) as request, trio.move_on_after(HANDOVER_S), contextlib.suppress(OSError):
        request.setblocking(False)
        request.connect(control)
        if not _is_same_user(request):
            return None
        await trio.lowlevel.wait_readable(request)
        _, descriptors, _, _ = socket.recv_fds(request, 1, len(DnsSockets._fields))
        if descriptors:
            return DnsSockets.from_descriptors(descriptors)
    return None


async def _open(address: str, control: str) -> DnsSockets:
    with contextlib.ExitStack() as stack:
        sockets = DnsSockets(
            udp=stack.enter_context(trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)),
            tcp=stack.enter_context(trio.socket.socket(socket.AF_INET)),
            control=stack.enter_context(trio.socket.socket(socket.AF_UNIX)),
        )
        sockets.tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        await sockets.control.bind(control)
        for one in (sockets.udp, sockets.tcp):
            await one.bind((address, PORT))
        for one in (sockets.tcp, sockets.control):
            one.listen()
        stack.pop_all()
    return sockets


def _is_same_user(connection: socket.socket | trio.socket.SocketType) -> bool:
    """An abstract socket has no file permissions."""
    _, user, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return bool(user == os.geteuid())
