"""Connections that containers open to virtual addresses, passed on to a ready copy wherever it runs."""

import socket
import struct
from ipaddress import IPv4Address
from typing import Final

import structlog
import trio

from consensus.state.cluster import ServiceRecord
from node.ingress import WAKE_S
from node.names.choosing import Copy
from node.names.directory import Directory
from node.names.neighbours import Neighbours
from node.proxy.remote import RemoteInstances, pass_bytes
from node.proxy.uses import Uses
from orca.errors import OrcaError
from orca.model.ids import AllocationId

_log = structlog.get_logger("orca.names")
SO_ORIGINAL_DST: Final = 80
"""Where a connection was headed before the kernel handed it over (linux/netfilter_ipv4.h)."""
WAIT_S: Final = 10.0
"""For a copy to be ready, while its service starts or moves."""
LOOK_AGAIN_S: Final = 0.2
ATTEMPTS_MAX: Final = 3
CONNECT_S: Final = 5.0
CONNECTIONS_MAX: Final = 4096
_RESET: Final = struct.pack("ii", 1, 0)


class Relay:
    """`uses` hears who is called."""

    def __init__(self, directory: Directory, remote: RemoteInstances, neighbours: Neighbours, uses: Uses) -> None:
        self._uses = uses
        self._directory = directory
        self._remote = remote
        self._neighbours = neighbours
        self._places = trio.CapacityLimiter(CONNECTIONS_MAX)
        self._targets: dict[trio.SocketStream, AllocationId] = {}

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Give the connections to a replica that is being replaced up to `timeout_s` to finish."""
        with trio.move_on_after(timeout_s):
            while allocation in self._targets.values() and self._directory.has_substitute(allocation):  # noqa: ASYNC110
                await trio.sleep(LOOK_AGAIN_S)

    async def serve(self, listener: trio.SocketListener) -> None:
        """Until cancelled."""
        await trio.serve_listeners(self._carry, [listener])

    async def _carry(self, near: trio.SocketStream) -> None:
        """One connection to its end. Whoever cannot be served is refused by a reset, as by a port where nobody is."""
        is_clean = False
        try:
            self._places.acquire_on_behalf_of_nowait(near)
            try:
                is_clean = await self._through(near)
            finally:
                self._places.release_on_behalf_of(near)
        except (OSError, OrcaError, trio.WouldBlock, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            _log.debug("a connection between services ended", reason=str(error))
        except Exception:  # noqa: BLE001 - one connection's bad luck must not end all others
            _log.exception("a connection between services failed")
        finally:
            if not is_clean:
                near.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            near.socket.close()

    async def _through(self, near: trio.SocketStream) -> bool:
        """Whether it was carried to a clean end."""
        caller = near.socket.getpeername()[0]
        address, port = headed_for(near.socket)
        record = self._directory.service_at(address)
        if record is None or not self._directory.may_call(await self._neighbours.caller(caller), record):
            return False
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        near.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self._uses.begin(id(near), record.id)
        try:
            for copy in (await self._some(record))[:ATTEMPTS_MAX]:
                self._targets[near] = copy.allocation
                if await self._join(near, copy, port):
                    return True
            return False
        finally:
            self._targets.pop(near, None)
            self._uses.end(id(near))

    async def _some(self, record: ServiceRecord) -> list[Copy]:
        """Whom to try: ready copies, as soon as there are any; none when that takes too long, or nobody wants any."""
        with trio.move_on_after(WAIT_S if not record.sleeps else WAKE_S):
            while True:
                found = self._directory.candidates(record)
                if found or self._directory.is_given_up(record):
                    return found
                self._uses.wanted(record.id)
                await trio.sleep(LOOK_AGAIN_S)
        return []

    async def _join(self, near: trio.SocketStream, copy: Copy, port: int) -> bool:
        """Carry `near` to `copy`; False when it cannot be reached. Raises trio.BrokenResourceError once it was."""
        is_open = False
        try:
            async with self._remote.connect(copy.node, copy.allocation, port) as far:
                is_open = True
                await pass_bytes(near, far)
        except (OrcaError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            if is_open:
                raise
            _log.debug("a copy was not reached", allocation=copy.allocation, reason=str(error.__cause__ or error))
            return False
        return True


def headed_for(line: trio.socket.SocketType) -> tuple[IPv4Address, int]:
    """The address and port that a connection was opened to. Raises OSError for one that nobody handed over."""
    found = line.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, 16)
    port, address = struct.unpack_from("!2xH4s", found)
    return IPv4Address(address), port
