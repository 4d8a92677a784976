"""`GET /v1/allocations/{id}/exec`: run a command in a replica, over a WebSocket (RFC 6455).

Client to node: binary frames are stdin; text frames are JSON, `{"resize":[rows,columns]}` or `{"eof":true}`. Node to
client: binary frames are output with a one-byte prefix, 1 for stdout and 2 for stderr; the last frame is text,
`{"exit_code":N}` or `{"error":{…}}`.

`/attach` does the same for the command of a run, and announces its start with empty output.
"""

import base64
import binascii
import contextlib
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import trio

from node.api.caller import RevocationWatcher
from node.api.error_responses import to_known
from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.query_param_types import AttachQuery, ExecQuery
from node.api.routing import RUNTIME_ERRORS, Call, NoBody, route
from node.runtime.interface import ExecRequest, ExecSession, LogStream
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import (
    UNREADABLE,
    ErrorBody,
    InvalidRequestError,
    OrcaError,
    to_body,
)
from orca.http import Request, Response, Upgrade, error_response
from orca.model.ids import AllocationId, display_name

if TYPE_CHECKING:
    from trio_websocket import WebSocketConnection
HANDSHAKE_TIMEOUT_S: Final = 10.0
CLOSE_TIMEOUT_S: Final = 2.0
DELIVERY_TIMEOUT_S: Final = 3600.0
"""The time for a slow client to read the output that is still in transit when the command exits."""
HEARTBEAT_S: Final = 3.0
MESSAGE_BYTES_MAX: Final = 2**20
RECEIVE_BYTES: Final = 256 * 1024
SUBPROTOCOL: Final = "orca"
"""A browser offers this beside its session, and requires the server to select one of its offers."""
Enter = Callable[[], AbstractAsyncContextManager[ExecSession]]
_FIRST_BYTE: Final = {LogStream.STDOUT: b"\x01", LogStream.STDERR: b"\x02"}


class ExecControl(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A text frame from the client."""

    resize: tuple[int, int] | None = None
    eof: bool = False


class ExecEnd(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The last frame from the node."""

    exit_code: int | None = None
    error: ErrorBody | None = None


@dataclass(frozen=True)
class ExecEndpoints:
    """The endpoints that run a command in a replica on any node."""

    replicas: ClusterReplicas

    @route(
        "GET",
        "/v1/allocations/{id}/exec",
        Permission(DEPLOYER, Scope.LOOKUP, action="exec", is_audited_here=True),
        summary="Run a command in a replica, over a WebSocket",
        tag="allocations",
        status=101,
        reply_media="websocket",
        errors=RUNTIME_ERRORS,
        variables={"id": "the allocation ID"},
    )
    async def open_exec(self, call: Call[ExecQuery, NoBody]) -> Upgrade | Response:
        """Upgrade the connection; respond with 426 if the request is not a WebSocket handshake."""
        refusal = check_handshake(call.request, "exec")
        if refusal is not None:
            return refusal
        query = call.query
        request = ExecRequest(
            command=query.command,
            tty=query.tty,
            stdin=query.stdin,
            user=query.user,
            env=dict(map(_variable, query.env)),
            rows=query.rows,
            columns=query.columns,
        )
        replica = self.replicas.to_enter(call.caller, AllocationId(call.path["id"]))
        call.subject = f"{display_name(replica.service)}.{replica.slot + 1}: {query.command[0]}"
        return Upgrade(run=partial(serve_session, call, partial(self.replicas.exec, call.caller, replica, request)))

    @route(
        "GET",
        "/v1/allocations/{id}/attach",
        Permission(DEPLOYER, Scope.LOOKUP, action="attach", is_audited_here=True),
        summary="Start a run that waits for its client, with its streams on a WebSocket",
        tag="allocations",
        status=101,
        reply_media="websocket",
        errors=RUNTIME_ERRORS,
        variables={"id": "the allocation ID"},
    )
    async def attach_run(self, call: Call[AttachQuery, NoBody]) -> Upgrade | Response:
        """Upgrade the connection; respond with 426 if the request is not a WebSocket handshake."""
        refusal = check_handshake(call.request, "run")
        if refusal is not None:
            return refusal
        query = call.query
        request = ExecRequest(command=(), tty=query.tty, stdin=query.stdin, rows=query.rows, columns=query.columns)
        replica = self.replicas.to_enter(call.caller, AllocationId(call.path["id"]))
        call.subject = display_name(replica.service)
        enter = partial(self.replicas.exec, call.caller, replica, request)
        return Upgrade(run=partial(serve_session, call, enter, announces_start=True))


def check_handshake(request: Request, verb: str) -> Response | None:
    """Return the error response for an invalid WebSocket handshake; None for a valid one."""
    problem = _handshake_problem(request)
    if not problem:
        return None
    refusal = InvalidRequestError(f"{verb} requires a WebSocket: {problem}", hint=f"use `orca {verb}`")
    return error_response(refusal, status=426, headers=(("upgrade", "websocket"), ("sec-websocket-version", "13")))


def _variable(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not (name and equals) or "\0" in text:
        raise InvalidRequestError(f"invalid query parameter env={text[:80]!r}: expected NAME=value")
    return name, value


def _handshake_problem(request: Request) -> str:
    """Return how `request` violates RFC 6455 §4.2.1; empty for a valid handshake."""
    if "websocket" not in (request.header("upgrade") or "").lower():
        return "the Upgrade header is not websocket"
    if "upgrade" not in (request.header("connection") or "").lower():
        return "the Connection header does not include upgrade"
    if request.header("sec-websocket-version") != "13":
        return "the Sec-WebSocket-Version header is not 13"
    try:
        key = base64.b64decode(request.header("sec-websocket-key") or "", validate=True)
    except binascii.Error:
        key = b""
    return "" if len(key) == 16 else "the Sec-WebSocket-Key header is not 16 bytes in base64"


async def serve_session(
    call: Call[Any, NoBody], enter: Enter, stream: trio.abc.Stream, *, announces_start: bool = False
) -> None:
    """Complete the WebSocket handshake on `stream` and serve the session that `enter` opens."""
    # Imported lazily: it costs 40 ms and 2 MB, and most nodes never need it.
    from trio_websocket import ConnectionClosed, wrap_server_stream

    async with trio.open_nursery() as nursery:
        with contextlib.suppress(ConnectionClosed, trio.TooSlowError):
            with trio.fail_after(HANDSHAKE_TIMEOUT_S):
                proposal = await wrap_server_stream(
                    nursery, stream, max_message_size=MESSAGE_BYTES_MAX, receive_buffer_size=RECEIVE_BYTES
                )
                is_offered = SUBPROTOCOL in proposal.proposed_subprotocols
                websocket = await proposal.accept(subprotocol=SUBPROTOCOL if is_offered else None)
            end = await _session(call, websocket, enter, announces_start=announces_start)
            if end is not None:
                nursery.start_soon(_discard_input, websocket)
                with trio.move_on_after(DELIVERY_TIMEOUT_S if end.error is None else CLOSE_TIMEOUT_S):
                    await websocket.send_message(msgspec.json.encode(end).decode())
                    await websocket.aclose()
        nursery.cancel_scope.cancel()


async def _discard_input(websocket: WebSocketConnection) -> None:
    """Keep reading, or unread input would hold up the client's close frame."""
    from trio_websocket import ConnectionClosed

    with contextlib.suppress(ConnectionClosed):
        while True:
            await websocket.get_message()


async def _session(
    call: Call[Any, NoBody], websocket: WebSocketConnection, enter: Enter, *, announces_start: bool
) -> ExecEnd | None:
    """Run the session and return its final frame; None if the client disconnected."""
    from trio_websocket import ConnectionClosed

    try:
        async with enter() as session:
            if announces_start:
                with contextlib.suppress(ConnectionClosed):  # the relay finds that too
                    await websocket.send_message(_FIRST_BYTE[LogStream.STDOUT])
            # Do not raise through the context: it may hold a nursery that would wrap the exception.
            return await _Relay(call.request, websocket, session, call.standing).run()
    except Exception as error:  # noqa: BLE001 - reported to the client, and logged if it is a bug
        return ExecEnd(error=to_body(to_known(call.request, error)))


class _Relay:
    """Relays frames between a WebSocket and a session until the command exits or the client disconnects."""

    def __init__(
        self, http: Request, websocket: WebSocketConnection, session: ExecSession, standing: RevocationWatcher
    ) -> None:
        self._standing = standing
        self._http = http
        self._websocket = websocket
        self._session = session
        self._end: ExecEnd | None = None
        self._pong_lock = trio.Lock()

    async def run(self) -> ExecEnd | None:
        """Relay frames and return the final one; None if the client disconnected."""
        async with trio.open_nursery() as nursery:
            for task in (self._relay_input, self._relay_output, self._heartbeat, self._watch_revocation):
                nursery.start_soon(self._until_done, task, nursery.cancel_scope)
        return self._end

    async def _until_done(self, task: Callable[[], Awaitable[None]], scope: trio.CancelScope) -> None:
        from trio_websocket import ConnectionClosed

        try:
            await task()
        except ConnectionClosed:
            pass
        except Exception as error:  # noqa: BLE001 - reported to the client
            self._end = ExecEnd(error=to_body(to_known(self._http, error)))
        scope.cancel()

    async def _relay_output(self) -> None:
        while (piece := await self._session.receive()) is not None:
            stream, chunk = piece
            await self._websocket.send_message(_FIRST_BYTE[stream] + chunk)
        code = await self._session.exit_code()
        await self._pong_lock.acquire()  # a pong that is cancelled midway would break the connection
        self._end = ExecEnd(exit_code=code)

    async def _relay_input(self) -> None:
        takes_input = True
        while True:
            message = await self._websocket.get_message()
            # If the command has closed stdin, keep reading and discard the input, so that a disconnect is still
            # detected.
            if isinstance(message, str):
                await self._handle_control(message)
            elif takes_input:
                try:
                    await self._session.send(message)
                except OrcaError:
                    takes_input = False

    async def _handle_control(self, text: str) -> None:
        try:
            order = msgspec.json.decode(text, type=ExecControl)
        except UNREADABLE as error:
            raise InvalidRequestError(
                f'invalid text frame: {error}; expected {{"resize":[rows,columns]}} or {{"eof":true}}'
            ) from error
        if order.resize is not None:
            rows, columns = order.resize
            if not (1 <= rows <= 10_000 and 1 <= columns <= 10_000):
                raise InvalidRequestError(
                    f"invalid terminal size {rows}x{columns}: rows and columns must be between 1 and 10000"
                )
            await self._session.resize(rows, columns)
        if order.eof:
            with contextlib.suppress(OrcaError):  # the command has exited, and its output tells how
                await self._session.close_stdin()

    async def _heartbeat(self) -> None:
        """Send unsolicited pongs (RFC 6455 §5.5.3), because only a write detects a vanished client.

        A ping would need a reply, which can be stuck behind input that the command does not read.
        """
        while True:
            await trio.sleep(HEARTBEAT_S)
            async with self._pong_lock:
                await self._websocket.pong()

    async def _watch_revocation(self) -> None:
        """End the session when the caller's access is revoked."""
        raise await self._standing()
