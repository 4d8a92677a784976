"""A replica's only way to the network: every lookup, connection and datagram of its guests passes through here."""

import contextlib
import errno
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from ipaddress import ip_address
from typing import Final, Protocol

import structlog
import trio

from node.core.network.egress_connector import DeniedError, look_up
from node.runtime.wasm.held_sending import HeldSending
from orca.model.ids import AllocationId
from orca.model.network.allowed_hosts import Address, AllowedHosts, canonical_address
from orca.model.spec.service import ServiceSpec

_log = structlog.get_logger("orca.wasm")
CONNECTIONS_MAX: Final = 256
"""Open requests, sockets and lookups per replica."""
_LOOKUPS_MAX: Final = 8
_ATTEMPT_S: Final = 5.0
"""Time for an address before the next one is tried."""
_DENIALS_MAX: Final = 256

Stream = trio.abc.HalfCloseableStream


class ConnectionLimitError(OSError):
    """The replica has `CONNECTIONS_MAX` connections."""


class GuestOutput(Protocol):
    """Decides when the output of one replica may leave its project."""

    def may_wait(self) -> bool:
        """Return whether `release` could wait or fail now. Any thread may call it."""

    async def release(self, address: Address, port: int, name: str) -> None:
        """Return once what the guest has sent so far may go to a destination. Raises OSError."""


class ClusterAccess(Protocol):
    """The cluster as a replica on this node sees it."""

    def output_of(self, caller: AllocationId, spec: ServiceSpec) -> GuestOutput:
        """Return what holds the output of a replica that starts now."""

    def objection(self, caller: AllocationId, address: Address, port: int, name: str) -> str:
        """Return why the egress policy denies a destination that `allowed_hosts` match. Any thread may call it."""

    def resolve(self, caller: AllocationId, name: str) -> list[str] | None:
        """Return the addresses of a name in the cluster, or None if the name is for the host's resolver."""

    def is_reachable(self, caller: AllocationId, address: Address) -> bool:
        """Return whether `address` belongs to a service or replica that shares a network with `caller`."""

    def connect(self, caller: AllocationId, address: Address, port: int) -> AbstractAsyncContextManager[Stream]:
        """Connect to a reachable address. Raises OSError."""


class GuestNetwork:
    """The network of replica `caller`. Its tasks run in `nursery`, and `note` writes to its log."""

    def __init__(
        self,
        caller: AllocationId,
        spec: ServiceSpec,
        allowed: AllowedHosts,
        cluster: ClusterAccess | None,
        nursery: trio.Nursery,
        note: Callable[[str], None],
    ) -> None:
        self.token = trio.lowlevel.current_trio_token()
        self._caller = caller
        self._allowed = allowed
        self._cluster = cluster
        self._output = None if cluster is None else cluster.output_of(caller, spec)
        self._nursery = nursery
        self._note = note
        self._slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        self._lookups = trio.CapacityLimiter(_LOOKUPS_MAX)  # its own, so that slow DNS takes no thread from the node
        self._denials: set[str] = set()

    def start(self, work: Callable[[GuestNetwork], Awaitable[None]]) -> Callable[[], None]:
        """Run `work` on the event loop and return a function that cancels it. Both are for the guest's thread.

        Raises `ConnectionLimitError`.
        """
        if not self._slots.acquire(blocking=False):
            raise ConnectionLimitError
        scope = trio.CancelScope()

        async def run() -> None:
            try:
                with scope:
                    await work(self)
            except Exception:  # noqa: BLE001 - a guest's connection must not stop the node
                _log.exception("outgoing connection failed", allocation=self._caller)
            finally:
                self._slots.release()

        def begin() -> None:
            with contextlib.suppress(RuntimeError):  # the runtime has stopped
                self._nursery.start_soon(run)

        self.call_soon(begin)
        return lambda: self.call_soon(scope.cancel)

    def call_soon(self, function: Callable[[], object]) -> None:
        """Call `function` on the event loop, from any thread."""
        with contextlib.suppress(trio.RunFinishedError):
            self.token.run_sync_soon(function)

    async def resolve(self, name: str) -> list[Address]:
        """Return the addresses of a name or IP literal. Raises `DeniedError` or `socket.gaierror`."""
        with contextlib.suppress(ValueError):
            return [canonical_address(ip_address(name))]
        found = None if self._cluster is None else self._cluster.resolve(self._caller, name.lower().removesuffix("."))
        if found is None:
            if not self._allowed.may_resolve(name):
                raise self._deny(name, "it is neither a service in a shared network nor in allowed_hosts")
            return await trio.to_thread.run_sync(look_up, name, limiter=self._lookups, abandon_on_cancel=True)
        if not found:
            raise socket.gaierror(socket.EAI_NONAME, "the name has no address")
        return [canonical_address(ip_address(one)) for one in dict.fromkeys(found)]

    def check(self, address: Address, port: int, name: str) -> None:
        """Raise `DeniedError` unless a destination outside the cluster is allowed. Any thread may call it.

        `name` is the name that resolved to `address`, or empty.
        """
        address = canonical_address(address)
        reason = self._allowed.objection(address, port, name)
        if not reason and self._cluster is not None:
            reason = self._cluster.objection(self._caller, address, port, name)
        if reason:
            host = f"{name} ({address})" if name and name != str(address) else address
            raise self._deny(f"{host} port {port}", reason)

    def may_wait(self) -> bool:
        """Return whether output must pass `release`. Any thread may call it."""
        return self._output is not None and self._output.may_wait()

    async def release(self, address: Address, port: int, name: str) -> None:
        """Return once what the guest has sent so far may go to a destination. Raises OSError."""
        if self._output is not None:
            await self._output.release(canonical_address(address), port, name)

    @contextlib.asynccontextmanager
    async def connect_to_name(self, name: str, port: int) -> AsyncIterator[Stream]:
        """Connect to the first address of `name` that is allowed and responds. Raises OSError."""
        addresses = await self.resolve(name)
        async with contextlib.AsyncExitStack() as stack:
            errors: list[OSError] = []
            for address in addresses:
                try:
                    connection = self.connect(address, port, name, is_last=address is addresses[-1])
                    stream = await stack.enter_async_context(connection)
                    break
                except OSError as error:
                    errors.append(error)
            else:
                raise min(errors, key=lambda error: isinstance(error, DeniedError))
            yield stream

    @contextlib.asynccontextmanager
    async def connect(self, address: Address, port: int, name: str, *, is_last: bool = True) -> AsyncIterator[Stream]:
        """Open a TCP connection to a service or an allowed address. Raises OSError."""
        address = canonical_address(address)
        release = partial(self.release, address, port, name)
        if self._cluster is not None and self._cluster.is_reachable(self._caller, address):
            await release()
            async with self._cluster.connect(self._caller, address, port) as stream:
                yield HeldSending(stream, release)
            return

        self.check(address, port, name)
        await release()
        with trio.socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6) as sock:
            with trio.CancelScope() if is_last else trio.move_on_after(_ATTEMPT_S) as scope:
                await sock.connect((str(address), port))
            if scope.cancelled_caught:
                raise OSError(errno.ETIMEDOUT, "timed out")
            yield HeldSending(trio.SocketStream(sock), release)

    def _deny(self, destination: str, reason: str) -> DeniedError:
        text = f"denied access to {destination[:300]}: {reason}"
        if text not in self._denials and len(self._denials) < _DENIALS_MAX:
            self._denials.add(text)
            self._note(text)
        return DeniedError(errno.EACCES, text)
