"""`GET /v1/allocations/{id}/ports/{port}`: connect to a replica, over a WebSocket.

The framing is that of `exec`: data from the replica arrives as stdout, `{"eof":true}` half-closes the client's side,
and exit code 0 means that the replica closed the connection. In a project that fails over, both are held like the
output of a published port.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial

import trio

from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.routing import RUNTIME_ERRORS, Call, NoBody, NoQuery, route
from node.network.held_stream import HeldStream
from node.runtime.interface import ExecSession, LogStream
from node.workloads.cluster_logs_exec import ClusterReplicas
from node.workloads.endpoints.exec import check_handshake, serve_session
from node.workloads.operator_writes import hold_of_replica
from node.workloads.replica_selector import PlacedReplica
from orca.errors import InvalidRequestError, NotAvailableError, OrcaError
from orca.http import Response, Upgrade
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId, display_name

CHUNK_BYTES = 64 * 1024

ConnectPort = Callable[[NodeId, AllocationId, int], AbstractAsyncContextManager[trio.abc.HalfCloseableStream]]
"""Connects to a port of a replica on a node. Raises OrcaError."""


@dataclass(frozen=True)
class PortForwardEndpoints:
    """The endpoint behind `orca forward`, which tunnels a TCP connection to a replica."""

    replicas: ClusterReplicas
    connect: ConnectPort

    @route(
        "GET",
        "/v1/allocations/{id}/ports/{port}",
        Permission(DEPLOYER, Scope.LOOKUP, action="connect", is_audited_here=True),
        summary="Connect to a TCP port of a replica, over a WebSocket",
        tag="allocations",
        status=101,
        reply_media="websocket",
        errors=RUNTIME_ERRORS,
        variables={"id": "the allocation ID", "port": "the port inside the replica"},
    )
    async def open_port(self, call: Call[NoQuery, NoBody]) -> Upgrade | Response:
        """Upgrade the connection; respond with 426 if the request is not a WebSocket handshake."""
        refusal = check_handshake(call.request, "forward")
        if refusal is not None:
            return refusal
        text = call.path["port"]
        if not (text.isdecimal() and 1 <= int(text[:6]) <= 65_535):
            raise InvalidRequestError(f"invalid port {text[:20]!r}: must be between 1 and 65535")
        replica = self.replicas.to_enter(call.caller, AllocationId(call.path["id"]))
        call.subject = f"{display_name(replica.service)}.{replica.slot + 1}: port {text}"
        return Upgrade(run=partial(serve_session, call, partial(self._connect, replica, int(text))))

    @asynccontextmanager
    async def _connect(self, replica: PlacedReplica, port: int) -> AsyncIterator[ExecSession]:
        writes = self.replicas.begin_writes(replica)
        state = self.replicas.reader.current_state
        record = state().services.get(replica.service)
        has_opted_out = record is not None and record.spec.ingress.rules.hold == ()

        def present_hold() -> WriteHold | None:
            return hold_of_replica(state(), replica.allocation)

        async with self.connect(replica.node, replica.allocation, port) as stream:
            if has_opted_out:
                yield _Connection(stream)
            else:
                yield _Connection(HeldStream(stream, writes.hold, present_hold, writes.confirm))


class _Connection(ExecSession):
    """Adapts a TCP connection to the `ExecSession` interface."""

    def __init__(self, stream: trio.abc.HalfCloseableStream) -> None:
        self._stream = stream

    async def send(self, chunk: bytes) -> None:
        try:
            await self._stream.send_all(chunk)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise _broken() from error

    async def close_stdin(self) -> None:
        try:
            await self._stream.send_eof()
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise _broken() from error

    async def receive(self) -> tuple[LogStream, bytes] | None:
        try:
            data = await self._stream.receive_some(CHUNK_BYTES)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            if isinstance(error.__cause__, OrcaError):  # it says why the output was not confirmed
                raise error.__cause__ from None
            raise _broken() from error
        return (LogStream.STDOUT, bytes(data)) if data else None

    async def resize(self, rows: int, columns: int) -> None:
        """Do nothing: there is no terminal."""

    async def exit_code(self) -> int:
        return 0


def _broken() -> NotAvailableError:
    return NotAvailableError("the connection to the replica was lost")
