"""Serve the HTTP requests of one instance, each with one run of its guest. `ServerConnection` speaks the protocol.

Connections, request sizes, concurrent runs and queued requests are all bounded. Error responses: 413 body too large;
500 the guest trapped, ran out of memory or failed without output; 502 invalid guest output; 503 overloaded or stopping;
504 time limit exceeded. A failure after the head closes the connection without the final chunk.
"""

import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec
import trio

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.direct_proxy_requests import InProcessRequest, read_request
from node.runtime.wasm.guest_output_channel import Handler, Sink
from node.runtime.wasm.guest_threads import Call, Outcome, Pool, StopReason, Ticker
from node.runtime.wasm.wagi import MalformedOutputError, Request
from orca.errors import InvalidRequestError, PayloadTooLargeError, PortTakenError, RuntimeFailedError
from orca.http import HttpLimits
from orca.http.fast_parser import compose_response
from orca.http.server_connection import ClientGoneError, RequestHead, ServerConnection

BODY_BYTES_MAX: Final = 10 * 2**20
"""For handlers that need the whole body before they start."""
_BUFFERED_BYTES_MAX: Final = 64 * 1024
"""Other handlers get a longer or chunked body as a stream."""
RUNS_MAX: Final = 16
"""Concurrent guest runs per instance."""
WAITING_MAX: Final = 128
"""Queued requests per instance; further ones are rejected immediately."""
_CONNECTIONS_MAX: Final = 1024
_HEAD_BYTES_MAX: Final = 64 * 1024
_READ_S: Final = 30.0
"""Time for the whole of a body that is not streamed."""
_SEND_S: Final = 60.0
_SEND_BYTES: Final = 2 * 2**20
"""A client gets `_SEND_S` for this much, which covers what a guest can have waiting. A slow one occupies a run."""
_GRACE_S: Final = 1.0
"""Time for a guest to end after its deadline or a stop, before its thread is abandoned."""


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of one listener, with production defaults."""

    request_timeout_s: float = 30.0
    body_bytes_max: int = BODY_BYTES_MAX
    runs_max: int = RUNS_MAX
    waiting_max: int = WAITING_MAX


class Listener:
    """Serves one instance on loopback, and on the host ports that its spec publishes."""

    def __init__(
        self, handler: Handler, pool: Pool, ticker: Ticker, note: Callable[[str], None], limits: Limits
    ) -> None:
        self._handler = handler
        self._pool = pool
        self._ticker = ticker
        self._note = note
        self._limits = limits
        self._http_limits = HttpLimits(
            head_bytes_max=_HEAD_BYTES_MAX,
            body_timeout_s=_READ_S + limits.request_timeout_s,  # a streamed body may pause while its guest runs
            send_timeout_s=_SEND_S,
            send_bytes=_SEND_BYTES,
        )
        self._slots = trio.Semaphore(limits.runs_max)
        self._waiting = 0
        self._sockets: list[trio.socket.SocketType] = []
        self._connections: dict[ServerConnection, trio.CancelScope] = {}
        self._calls: dict[int, Call] = {}
        self._is_closing = False
        self._port = 0
        self._drained = trio.Event()
        self._nursery: trio.Nursery | None = None
        self._settled = trio.Event()
        self._patience = trio.CancelScope()
        self.in_flight = 0
        self.received_bytes = 0
        self.sent_bytes = 0
        self.cpu_ns = 0
        self.memory_bytes = 0

    async def bind(self, host: str, port: int) -> int:
        """Listen on an additional address and return the port.

        Raises `PortTakenError`, or `RuntimeFailedError` if the node does not have the address.
        """
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        sock = trio.socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            await sock.bind((host, port))
            sock.listen(1024)
        except OSError as error:
            sock.close()
            if port:
                raise PortTakenError(f"cannot listen on {host}:{port}: {error.strerror}") from error
            raise RuntimeFailedError(f"cannot listen on {host}: {error.strerror}") from error
        self._sockets.append(sock)
        bound: int = sock.getsockname()[1]
        self._port = self._port or bound
        return bound

    def close_sockets(self) -> None:
        """Stop accepting."""
        for sock in self._sockets:
            sock.close()
        self._sockets.clear()

    async def serve(self) -> None:
        """Serve connections until cancelled or drained."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                for sock in tuple(self._sockets):
                    nursery.start_soon(self._accept, sock, nursery)
                await self._drained.wait()
        finally:
            self._nursery = None
            self.close_sockets()
            self.interrupt()

    async def drain(self, timeout_s: float) -> None:
        """Stop accepting and wait for in-flight requests, interrupting them after `timeout_s`."""
        self._is_closing = True
        self.close_sockets()
        for connection, scope in self._connections.items():
            connection.is_closing = True
            if connection.is_idle:
                scope.cancel()
        for allowed_s in (timeout_s, 2 * _GRACE_S):
            self._patience = trio.move_on_after(allowed_s)
            with self._patience:
                while self.in_flight:
                    self._settled = trio.Event()
                    await self._settled.wait()
            self.interrupt()
        for scope in self._connections.values():
            scope.cancel()
        self._drained.set()

    def abort_drain(self) -> None:
        """Make a `drain` in progress interrupt its requests now."""
        self._patience.cancel()
        self.interrupt()

    def interrupt(self) -> None:
        """Interrupt all running guests."""
        for call in tuple(self._calls.values()):
            call.interrupt(StopReason.STOPPED)

    @property
    def has_capacity(self) -> bool:
        """Whether `submit` can run a guest immediately; requests that must queue use a connection."""
        return not (self._nursery is None or self._is_closing or self._waiting) and self._slots.value > 0

    def submit(self, head: bytes, body: bytes, hear: Callable[[], None]) -> InProcessRequest:
        """Run a guest for a complete, validated request from the proxy; see `InProcessRequest` for `hear`."""
        self._slots.acquire_nowait()
        self.in_flight += 1
        self.received_bytes += len(body)
        request = read_request(head, body, self._port)
        call = Call(self._limits.request_timeout_s)
        sink = Sink(call, trio.lowlevel.current_trio_token())
        self._calls[id(call)] = call

        def work() -> None:
            with self._ticker.running():
                result = self._handler.run(request, call, sink)
            self._compose_short_response(request, sink, result)
            sink.end(result)

        def end() -> None:
            self._forget(call, sink)
            self._leave_run()

        def relay(connected: socket.socket) -> None:
            if self._nursery is None:
                connected.close()
            else:
                self._nursery.start_soon(self._continue_on, connected, request, call, sink)

        asked = InProcessRequest(sink, hear, end, relay)
        sink.on_ready(asked.on_output)
        self._pool.submit(work)
        return asked

    async def _continue_on(self, connected: socket.socket, request: Request, call: Call, sink: Sink) -> None:
        """Relay the response to an in-process request over a connection."""

        async def relay(connection: ServerConnection) -> None:
            connection.assume_request(request.method)
            await self._relay(connection, sink)

        try:
            await self._hold(trio.socket.from_stdlib_socket(connected), relay)
        finally:
            await self._finish_call(call, sink)
            self._leave_run()

    def _leave_run(self) -> None:
        self._slots.release()
        self.in_flight -= 1
        if not self.in_flight:
            self._settled.set()

    async def _accept(self, sock: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        while True:
            try:
                accepted, _ = await sock.accept()
            except trio.ClosedResourceError:
                return
            except OSError:
                if sock.fileno() < 0:
                    return
                await trio.sleep(0.1)  # out of file descriptors, or the client disconnected
                continue
            if len(self._connections) >= _CONNECTIONS_MAX:
                accepted.close()
                continue
            nursery.start_soon(self._run_connection, accepted)

    async def _run_connection(self, sock: trio.socket.SocketType) -> None:
        try:
            remote_host = sock.getpeername()[0]
            local_port = sock.getsockname()[1]
        except OSError:  # already disconnected
            sock.close()
            return

        async def serve(connection: ServerConnection) -> None:
            respond = partial(self._serve_request, connection, remote_host, local_port)
            await connection.serve(respond, partial(_reject, connection))

        await self._hold(sock, serve)

    async def _hold(self, sock: trio.socket.SocketType, use: Callable[[ServerConnection], Awaitable[None]]) -> None:
        """Use one connection until it closes or a drain ends it; connection errors are contained."""
        with sock, trio.CancelScope() as scope:
            connection = ServerConnection(trio.SocketStream(sock), self._http_limits)
            connection.is_closing = self._is_closing
            self._connections[connection] = scope
            try:
                await use(connection)
            except ClientGoneError:
                pass
            finally:
                del self._connections[connection]

    async def _serve_request(
        self, connection: ServerConnection, remote_host: str, local_port: int, head: RequestHead
    ) -> None:
        try:
            body = await self._read_body(connection, head)
        except PayloadTooLargeError as error:
            await _reject(connection, 413, str(error))
            return
        except InvalidRequestError as error:
            await _reject(connection, 400, str(error))
            return
        request = Request(
            method=head.method,
            target=head.target,
            http_version=head.http_version,
            headers=head.headers,
            body=body,
            remote_host=remote_host,
            local_port=local_port,
        )

        self.in_flight += 1
        try:
            await self._respond(connection, request)
        finally:
            self.in_flight -= 1
            if not self.in_flight:
                self._settled.set()

    async def _read_body(self, connection: ServerConnection, head: RequestHead) -> bytes:
        """Return the request's body, or nothing if it is left on the connection to be streamed.

        Raises `PayloadTooLargeError` and `InvalidRequestError`.
        """
        if not connection.has_unread_body:
            return b""
        length = next((int(value) for name, value in head.headers if name == b"content-length"), 0)
        is_long = length > _BUFFERED_BYTES_MAX or any(name == b"transfer-encoding" for name, _ in head.headers)
        if is_long and self._handler.streams_bodies:
            return b""

        limit = self._limits.body_bytes_max
        too_large = f"the request body is larger than {limit} bytes"
        if length > limit:
            raise PayloadTooLargeError(too_large)
        body = bytearray()
        with trio.move_on_after(_READ_S) as scope:
            while piece := await connection.body_piece():
                body += piece
                if len(body) > limit:
                    raise PayloadTooLargeError(too_large)
        if scope.cancelled_caught:
            raise ClientGoneError
        self.received_bytes += len(body)
        return bytes(body)

    async def _respond(self, connection: ServerConnection, request: Request) -> None:
        limits = self._limits
        if self._is_closing:
            return await _reject(connection, 503, "the instance is stopping")
        if self._waiting >= limits.waiting_max:
            return await _reject(connection, 503, "too many requests are queued for this instance")
        is_turn = True
        try:
            self._slots.acquire_nowait()
        except trio.WouldBlock:
            self._waiting += 1
            with trio.move_on_after(limits.request_timeout_s) as scope:
                try:
                    await self._slots.acquire()
                finally:
                    self._waiting -= 1
            is_turn = not scope.cancelled_caught
        if not is_turn:
            return await _reject(connection, 503, "timed out waiting for this instance to become free")
        try:
            await self._run_guest(connection, request)
        finally:
            self._slots.release()
        return None

    async def _run_guest(self, connection: ServerConnection, request: Request) -> None:
        await connection.invite_body()  # now, so that it is not sent at the same time as the response
        call = Call(self._limits.request_timeout_s)
        sink = Sink(call, trio.lowlevel.current_trio_token())
        self._calls[id(call)] = call
        pipe = None
        if connection.has_unread_body:
            pipe = Pipe(trio.lowlevel.current_trio_token(), call.wakeup)
            request = msgspec.structs.replace(request, streamed_body=pipe)

        def work() -> None:
            with self._ticker.running():
                result = self._handler.run(request, call, sink)
            sink.end(result)

        try:
            self._pool.submit(work)
            if pipe is None:
                await self._relay(connection, sink)
            else:
                await self._relay_both_ways(connection, sink, pipe)
        finally:
            await self._finish_call(call, sink)

    async def _relay_both_ways(self, connection: ServerConnection, sink: Sink, body: Pipe) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._pass_body, connection, body)
                await self._relay(connection, sink)
                nursery.cancel_scope.cancel()
        except* ClientGoneError:
            raise ClientGoneError from None

    async def _pass_body(self, connection: ServerConnection, pipe: Pipe) -> None:
        """Read the request's body into `pipe`, as fast as the guest takes it."""
        try:
            while piece := await connection.body_piece():
                self.received_bytes += len(piece)
                await pipe.send(piece)
            pipe.trailers = connection.trailers
            pipe.end()
        except InvalidRequestError, ClientGoneError:
            pipe.end("HTTP-protocol-error")
        finally:
            pipe.end("connection-terminated")

    async def _finish_call(self, call: Call, sink: Sink) -> None:
        """Interrupt the guest if it is still running, wait briefly for it and release its call."""
        if sink.outcome is None:  # the client disconnected or the response is unusable
            call.interrupt(StopReason.CLIENT_GONE)
            with trio.CancelScope(shield=True), trio.move_on_after(_GRACE_S):
                await sink.wait_for_end()
        self._forget(call, sink)

    def _forget(self, call: Call, sink: Sink) -> None:
        del self._calls[id(call)]
        self._account(sink.outcome)

    def _account(self, ended: Outcome | None) -> None:
        if ended is None:
            self._pool.lose_thread()
            self._note("a guest is stuck in a call that cannot be interrupted; its thread was abandoned")
            return
        self.cpu_ns += ended.cpu_ns
        self.memory_bytes = ended.memory_bytes or self.memory_bytes
        if ended.detail and ended.reason is not StopReason.CLIENT_GONE:
            self._note(f"request failed: {ended.detail}")
        elif ended.exit_code and ended.reason is None:
            self._note(f"request failed: exit code {ended.exit_code}")

    def _compose_short_response(self, request: Request, sink: Sink, result: Outcome) -> None:
        """Serialize a short, successful response to an in-process request into `sink`. Runs in the guest's thread."""
        if result.is_trap or result.reason is not None or result.exit_code or sink.trailers:
            return
        output = sink.claim()
        if output is None:
            return
        try:
            found = self._handler.read_head(sink, output, is_whole=True)
        except MalformedOutputError:
            found = None
        if found is not None:
            head, body = found
            is_head = request.method == "HEAD"
            sink.composed = compose_response(head.status, head.headers, body, is_head=is_head, length=head.length)

        if sink.composed is None:
            sink.unclaim(output)
        else:
            self.sent_bytes += len(sink.composed)

    async def _relay(self, connection: ServerConnection, sink: Sink) -> None:
        """Stream a running guest's output to the client."""
        output = b""
        is_begun = False
        sent_before = connection.sent_bytes
        patience_s = self._limits.request_timeout_s + _GRACE_S
        while True:
            with trio.move_on_after(patience_s) as scope:
                await sink.wait()
            is_complete = sink.is_complete  # read first: it is set after the last write
            taken, is_ended = sink.take()
            if sink.composed is not None:
                await connection.send_bytes(sink.composed)
                return
            if is_begun:
                await connection.send_piece(taken)
            else:
                output += taken

            is_late = scope.cancelled_caught and not is_ended
            is_complete = is_complete or (is_ended and sink.is_complete)
            failure = None if is_complete else _failure(sink.outcome, output, is_late=is_late)
            if failure is not None:
                if not is_begun:
                    await _reject(connection, *failure)
                return

            if is_begun:
                if is_ended or is_complete:
                    await connection.send_end(sink.trailers)
            else:
                try:
                    is_begun = await self._begin(connection, sink, output, is_ended=is_ended, is_complete=is_complete)
                except MalformedOutputError as error:
                    self._note(f"the guest's output is not a valid response: {error}")
                    await _reject(connection, 502, f"the guest's output is not a valid response: {error}")
                    return
            if is_ended or is_complete:
                assert is_begun, "a finished response has a head or a failure"
                break

        self.sent_bytes += connection.sent_bytes - sent_before
        if not is_ended:
            with trio.move_on_after(patience_s):
                await sink.wait_for_end()

    async def _begin(
        self, connection: ServerConnection, sink: Sink, output: bytes, *, is_ended: bool, is_complete: bool
    ) -> bool:
        """Send as much of the response as `output` has, and return whether that includes its head.

        Raises `MalformedOutputError`.
        """
        found = self._handler.read_head(sink, output, is_whole=is_ended)
        if found is None:
            return False
        head, body = found
        if is_complete and not is_ended:
            # A guest that runs on after its response would hold up the connection's next request.
            connection.is_closing = True

        is_whole = is_ended or is_complete
        if is_whole and not sink.trailers:
            await connection.send_response(head.status, head.headers, body, head.length)
            return True
        await connection.send_head(head.status, head.headers, head.length)
        await connection.send_piece(body)
        if is_whole:
            await connection.send_end(sink.trailers)
        return True


async def _reject(connection: ServerConnection, status: int, text: str) -> None:
    """Send an error response that closes the connection."""
    connection.is_closing = True
    headers = [(b"content-type", b"text/plain; charset=utf-8")]
    await connection.send_response(status, headers, f"{status} {text}\n".encode())


def _failure(ended: Outcome | None, output: bytes, *, is_late: bool) -> tuple[int, str] | None:
    """Return the error response for a guest that has failed."""
    if is_late or (ended is not None and ended.reason is StopReason.DEADLINE):
        return 504, "the guest took too long"
    if ended is None:
        return None
    if ended.reason is not None:
        return 503, "the instance is stopping"
    if ended.is_trap:
        return 500, "the guest ran out of memory" if ended.is_oom_killed else "the guest trapped"
    if ended.exit_code and not output:
        return 500, f"the guest exited with code {ended.exit_code} without a response"
    return None
