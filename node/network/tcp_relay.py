"""Relay the TCP connections that the kernel cannot forward, and those of WebAssembly guests."""

import errno
import math
import socket
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from ipaddress import IPv4Address
from typing import Final

import structlog
import trio

from consensus.state.cluster import ServiceRecord
from node.network.backend_selection import Backend
from node.network.client_addresses import original_destination
from node.network.container_lookup_interface import LocalContainers
from node.network.held_stream import HeldStream
from node.network.relay_limits import RelayLimits
from node.network.service_directory import Directory
from node.proxy.limits import WAKE_S
from node.proxy.output_hold import ConfirmWrites, confirm_nothing
from node.proxy.routing.idle_tracking import ServiceActivity
from node.proxy.transport.mesh_tunnels import RemoteReplicas, pass_bytes
from orca.errors import OrcaError
from orca.model.ids import AllocationId, ServiceId
from orca.model.replicas.allocation import Allocation

_log = structlog.get_logger("orca.names")
WAIT_S: Final = 10.0
"""Time to wait for a ready replica while a service starts or moves."""
POLL_S: Final = 0.2
ATTEMPTS_MAX: Final = 3
CONNECT_S: Final = 5.0
CONNECTIONS_MAX: Final = 8192
"""Including those that wait for a replica."""
REPORT_INTERVAL_S: Final = 60.0
_RESET: Final = struct.pack("ii", 1, 0)


class Relay:
    """The TCP relay. `uses` tracks which services are being called; `on_full` reports a rejected connection."""

    def __init__(
        self,
        directory: Directory,
        remote: RemoteReplicas,
        uses: ServiceActivity,
        on_full: Callable[[ServiceId], None],
    ) -> None:
        self.confirm_writes: ConfirmWrites = confirm_nothing
        self._uses = uses
        self._on_full = on_full
        self._limits = RelayLimits(directory.own)
        self._reported: dict[ServiceId, float] = {}
        self._directory = directory
        self._remote = remote
        self._limiter = trio.CapacityLimiter(CONNECTIONS_MAX)
        self._targets: dict[object, AllocationId] = {}

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Give the connections to a replica that is being replaced up to `timeout_s` to finish."""
        with trio.move_on_after(timeout_s):
            while allocation in self._targets.values() and self._directory.has_substitute(allocation):  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    async def serve(self, listener: trio.SocketListener, neighbours: LocalContainers) -> None:
        """Accept the connections of `neighbours` until cancelled."""
        await trio.serve_listeners(partial(self._handle, neighbours), [listener])

    async def _handle(self, neighbours: LocalContainers, near: trio.SocketStream) -> None:
        """Relay one connection. If it cannot be served, reset it as a closed port would."""
        is_clean = False
        try:
            self._limiter.acquire_on_behalf_of_nowait(near)
            try:
                await self._relay(neighbours, near)
                is_clean = True
            finally:
                self._limiter.release_on_behalf_of(near)
        except (OSError, OrcaError, trio.WouldBlock, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            _log.debug("relayed connection closed", reason=str(error))
        except Exception:  # noqa: BLE001 - one failed connection must not close the others
            _log.exception("relayed connection failed")
        finally:
            if not is_clean:
                near.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            near.socket.close()

    async def _relay(self, neighbours: LocalContainers, near: trio.SocketStream) -> None:
        """Authorize and relay a connection."""
        caller = near.socket.getpeername()[0]
        address, port = original_destination(near.socket)
        allocation = await neighbours.caller(caller)
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        near.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        async with self.connect(allocation, address, port) as far:
            await pass_bytes(near, far)

    def destination(
        self, caller: AllocationId | None, address: IPv4Address
    ) -> tuple[ServiceRecord, Allocation | None] | None:
        """Return the service at `address`, with the replica if it is one's own; None unless `caller` may call it."""
        replica = None if address in self._directory.range else self._directory.replica_at(address)
        record = self._directory.service_at(address) if replica is None else self._directory.service_of(replica.id)
        return (record, replica) if record is not None and self._directory.may_call(caller, record) else None

    @asynccontextmanager
    async def connect(
        self, caller: AllocationId | None, address: IPv4Address, port: int
    ) -> AsyncIterator[trio.abc.HalfCloseableStream]:
        """Connect `caller` to a ready replica at `address`. Raises ConnectionRefusedError."""
        found = self.destination(caller, address)
        if found is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"{address} is in none of the caller's networks")
        record, replica = found

        # The hold is read before the replica is chosen. If the owner changes in between, its confirmations fail.
        present_hold = partial(self._directory.hold_of_call, caller, record.id)
        hold = present_hold()
        async with self.connect_to(record, replica, port) as stream:
            yield HeldStream(stream, hold, present_hold, self.confirm_writes)

    @asynccontextmanager
    async def connect_to(
        self, record: ServiceRecord, replica: Allocation | None, port: int
    ) -> AsyncIterator[trio.abc.HalfCloseableStream]:
        """Connect to `replica`, or to any ready one of `record`, for an authorized caller. Raises like `connect`."""
        key = object()
        self._uses.begin(id(key), record.id)
        try:
            if replica is not None:
                targets = [(replica.node, replica.id)]
            else:
                targets = [(one.node, one.allocation) for one in await self._wait_for_backends(record)]
            for node, allocation in targets[:ATTEMPTS_MAX]:
                if not self._limits.acquire(node, record.id):
                    self._report_full(record.id)
                    continue
                self._targets[key] = allocation
                async with AsyncExitStack() as stack:
                    stack.callback(self._limits.release, node, record.id)
                    try:
                        far = await stack.enter_async_context(self._remote.connect(node, allocation, port))
                    except (OrcaError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                        reason = str(error.__cause__ or error)
                        _log.debug("failed to connect to replica", allocation=allocation, reason=reason)
                        continue
                    yield far
                    return
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"no replica of {record.id} accepted the connection")
        finally:
            self._targets.pop(key, None)
            self._uses.end(id(key))

    def _report_full(self, service: ServiceId) -> None:
        now = trio.current_time()
        if now >= self._reported.get(service, -math.inf) + REPORT_INTERVAL_S:
            self._reported[service] = now
            self._on_full(service)

    async def _wait_for_backends(self, record: ServiceRecord) -> list[Backend]:
        """Wait for ready replicas. Return none on timeout or if the service is stopped."""
        with trio.move_on_after(WAIT_S if not record.sleeps else WAKE_S):
            while True:
                found = self._directory.candidates(record)
                if found or self._directory.is_stopped(record):
                    return found
                self._uses.wanted(record.id)
                await trio.sleep(POLL_S)
        return []
