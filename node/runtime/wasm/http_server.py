"""The HTTP server for one instance: h11 on trio, with one guest run per request.

Connections, request sizes, concurrent runs and queued requests are all bounded. Error responses: 413 body too large;
500 the guest trapped, ran out of memory or failed without output; 502 invalid guest output; 503 overloaded or stopping;
504 time limit exceeded. A failure after the head closes the connection without the final chunk.
"""

import socket
from collections.abc import Awaitable, Callable
from typing import Final

import h11
import msgspec
import trio

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.direct_proxy_requests import InProcessRequest, read_request
from node.runtime.wasm.fast_http_parser import compose_response
from node.runtime.wasm.guest_output_channel import Handler, Sink
from node.runtime.wasm.guest_threads import Call, Outcome, Pool, StopReason, Ticker
from node.runtime.wasm.http_connection import SEND_S, BodyTooLargeError, Connection, DisconnectedError, Sender
from node.runtime.wasm.wagi import MalformedOutputError, Request, Response
from orca.errors import PortTakenError, RuntimeFailedError

BODY_BYTES_MAX: Final = 10 * 2**20
"""For handlers that need the whole body before they start."""
_BUFFERED_BYTES_MAX: Final = 64 * 1024
"""Other handlers get a longer or chunked body as a stream."""
RUNS_MAX: Final = 16
"""Concurrent guest runs per instance."""
WAITING_MAX: Final = 128
"""Queued requests per instance; further ones are rejected immediately."""
_CONNECTIONS_MAX: Final = 1024
_IDLE_S: Final = 75.0
_READ_S: Final = 30.0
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
        self._slots = trio.Semaphore(limits.runs_max)
        self._waiting = 0
        self._sockets: list[trio.socket.SocketType] = []
        self._connections: dict[int, Connection] = {}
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
        for connection in tuple(self._connections.values()):
            if connection.is_idle:
                connection.scope.cancel()
        for allowed_s in (timeout_s, 2 * _GRACE_S):
            self._patience = trio.move_on_after(allowed_s)
            with self._patience:
                while self.in_flight:
                    self._settled = trio.Event()
                    await self._settled.wait()
            self.interrupt()
        for connection in tuple(self._connections.values()):
            connection.scope.cancel()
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
            found = self._claim_response(sink, result)
            if found is not None:
                response, body, output = found
                sink.unsent = compose_response(response, body, is_head=request.method == "HEAD")
                if sink.unsent is None:
                    sink.unclaim(output)
                else:
                    self.sent_bytes += len(sink.unsent)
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

        async def relay(connection: Connection) -> None:
            connection.expect_response(request.method)
            await self._relay(connection, request, sink)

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
        await self._hold(sock, self._serve_requests)

    async def _hold(self, sock: trio.socket.SocketType, use: Callable[[Connection], Awaitable[None]]) -> None:
        """Serve one connection until it closes; connection errors are contained."""
        with sock, trio.CancelScope() as scope:
            try:
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection = Connection(sock, scope)
            except OSError:  # already disconnected
                return
            self._connections[id(connection)] = connection
            try:
                await use(connection)
            except DisconnectedError:
                pass
            finally:
                del self._connections[id(connection)]

    async def _serve_requests(self, connection: Connection) -> None:
        http = connection.http
        while True:
            connection.is_idle = True
            connection.limit(_IDLE_S)
            try:
                request = await self._next_request(connection)
            except BodyTooLargeError:
                text = f"the request body is larger than {self._limits.body_bytes_max} bytes"
                await self._reject(connection, 413, text)
                return
            except h11.RemoteProtocolError as error:
                if http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                    await self._reject(connection, error.error_status_hint, "the request is malformed")
                return
            if request is None:
                return
            connection.is_idle = False
            self.in_flight += 1
            try:
                await self._respond(connection, request)
            finally:
                self.in_flight -= 1
                if not self.in_flight:
                    self._settled.set()
            if connection.end_plain():
                if self._is_closing:
                    return
                continue
            if http.their_state is h11.SEND_BODY:
                await connection.linger()
            if self._is_closing or http.our_state is not h11.DONE or http.their_state is not h11.DONE:
                return
            http.start_next_cycle()

    async def _next_request(self, connection: Connection) -> Request | None:
        """Return the next request, or None at end of stream. Raises `BodyTooLargeError` or h11's errors."""
        plain = await connection.next_plain()
        if plain is None:
            event = await connection.next_event()
            if not isinstance(event, h11.Request):
                return None
            connection.limit(_READ_S)
            return await self._read_request(connection, event)
        return Request(
            method=plain[0].decode("ascii"),
            target=plain[1],
            http_version="1.1",
            headers=plain[2],
            remote_host=connection.remote_host,
            local_port=connection.local_port,
        )

    async def _read_request(self, connection: Connection, event: h11.Request) -> Request:
        """Read a request with its body, unless that is left on the connection to be streamed."""
        headers = list(event.headers)
        length = next((int(value) for name, value in headers if name == b"content-length"), 0)
        is_long = length > _BUFFERED_BYTES_MAX or any(name == b"transfer-encoding" for name, _ in headers)
        return Request(
            method=event.method.decode("ascii"),
            target=event.target,
            http_version=event.http_version.decode("ascii"),
            headers=headers,
            body=b"" if is_long and self._handler.streams_bodies else await self._read_body(connection, length),
            remote_host=connection.remote_host,
            local_port=connection.local_port,
        )

    async def _read_body(self, connection: Connection, length: int) -> bytes:
        limit = self._limits.body_bytes_max
        if length > limit:
            raise BodyTooLargeError
        pieces: list[bytes] = []
        size = 0
        while True:
            piece = await connection.next_event()
            if not isinstance(piece, h11.Data):
                break
            size += len(piece.data)
            if size > limit:
                raise BodyTooLargeError
            pieces.append(bytes(piece.data))
        if not isinstance(piece, h11.EndOfMessage):
            raise DisconnectedError
        self._count_received(size)
        return b"".join(pieces)

    def _count_received(self, size_bytes: int) -> None:
        self.received_bytes += size_bytes

    async def _respond(self, connection: Connection, request: Request) -> None:
        limits = self._limits
        if self._is_closing:
            return await self._reject(connection, 503, "the instance is stopping")
        if self._waiting >= limits.waiting_max:
            return await self._reject(connection, 503, "too many requests are queued for this instance")
        connection.limit(2 * limits.request_timeout_s + _GRACE_S + SEND_S)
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
            return await self._reject(connection, 503, "timed out waiting for this instance to become free")
        try:
            await self._run_guest(connection, request)
        finally:
            self._slots.release()
        return None

    async def _run_guest(self, connection: Connection, request: Request) -> None:
        call = Call(self._limits.request_timeout_s)
        sink = Sink(call, trio.lowlevel.current_trio_token())
        self._calls[id(call)] = call
        pipe = None
        if not connection.is_plain and connection.http.their_state is h11.SEND_BODY:
            pipe = Pipe(trio.lowlevel.current_trio_token(), call.wakeup)
            request = msgspec.structs.replace(request, streamed_body=pipe)

        def work() -> None:
            with self._ticker.running():
                result = self._handler.run(request, call, sink)
            if pipe is None:  # otherwise a task is using the connection
                self._respond_from_thread(connection, request, sink, result)
            sink.end(result)

        try:
            self._pool.submit(work)
            if pipe is None:
                await self._relay(connection, request, sink)
            else:
                await self._relay_both_ways(connection, request, sink, pipe)
        finally:
            await self._finish_call(call, sink)

    async def _relay_both_ways(self, connection: Connection, request: Request, sink: Sink, body: Pipe) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(connection.pass_body, body, self._count_received)
                await self._relay(connection, request, sink)
                nursery.cancel_scope.cancel()
        except* DisconnectedError:
            raise DisconnectedError from None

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

    def _respond_from_thread(self, connection: Connection, request: Request, sink: Sink, result: Outcome) -> None:
        """Send a short, successful response directly from the guest's thread.

        This skips the wait for the event loop, about a sixth of a request's time. The connection's task stays idle once
        the output is claimed.
        """
        found = self._claim_response(sink, result)
        if found is None:
            return
        response, body, _ = found
        data: bytes | None = None
        if connection.is_plain and not self._is_closing:
            data = compose_response(response, body, is_head=request.method == "HEAD")
        if data is None:
            data = Sender(connection, request, response, self._is_closing).compose(len(body), body)
        sink.unsent = connection.try_send(data)
        self.sent_bytes += len(data)

    def _claim_response(self, sink: Sink, result: Outcome) -> tuple[Response, bytes, bytes] | None:
        """Claim a short, successful response and return its head, body and raw output. Runs in the guest's thread."""
        if result.is_trap or result.reason is not None or result.exit_code or sink.trailers:
            return None
        output = sink.claim()
        if output is None:
            return None
        try:
            found = self._handler.read_head(sink, output, is_whole=True)
        except MalformedOutputError:
            found = None
        if found is None:
            sink.unclaim(output)
            return None
        return *found, output

    async def _relay(self, connection: Connection, request: Request, sink: Sink) -> None:
        """Stream a running guest's output to the client."""
        output = b""
        sender: Sender | None = None
        patience_s = self._limits.request_timeout_s + _GRACE_S
        with trio.move_on_after(patience_s) as scope:
            await sink.wait()
        while True:
            is_complete = sink.is_complete  # read first: it is set after the last write
            taken, is_ended = sink.take()
            if sink.unsent is not None:
                if sink.unsent:
                    connection.limit(SEND_S)
                    await connection.send(sink.unsent)
                return
            if sender is not None:
                await sender.body(taken)
            else:
                output += taken
            is_late = scope.cancelled_caught and not is_ended
            is_complete = is_complete or (is_ended and sink.is_complete)
            failure = None if is_complete else _failure(sink.outcome, output, is_late=is_late)
            if failure is None and sender is None:
                try:
                    found = self._handler.read_head(sink, output, is_whole=is_ended)
                except MalformedOutputError as error:
                    self._note(f"the guest's output is not a valid response: {error}")
                    failure = (502, f"the guest's output is not a valid response: {error}")
                else:
                    if found is not None:
                        # A guest that runs on after its response would hold up the connection's next request.
                        is_last = self._is_closing or (is_complete and not is_ended)
                        sender = Sender(connection, request, found[0], is_last)
                        is_whole = (is_ended or is_complete) and not sink.trailers
                        await sender.head(len(found[1]) if is_whole else None, found[1])
            if failure is not None:
                if sender is None:
                    await self._reject(connection, *failure)
                else:
                    connection.http.send_failed()
                return
            if is_ended or is_complete:
                assert sender is not None, "a finished response has a head or a failure"
                await sender.end(sink.trailers)
                self.sent_bytes += sender.sent_bytes
                connection.limit(patience_s + SEND_S)
                with trio.move_on_after(patience_s):
                    await sink.wait_for_end()
                return
            connection.limit(patience_s + SEND_S)
            with trio.move_on_after(patience_s) as scope:
                await sink.wait()

    async def _reject(self, connection: Connection, status: int, text: str) -> None:
        """Send an error response that closes the connection."""
        http = connection.http
        body = f"{status} {text}\n".encode()
        headers = [
            (b"content-type", b"text/plain; charset=utf-8"),
            (b"content-length", str(len(body)).encode()),
            (b"connection", b"close"),
        ]
        connection.limit(SEND_S)
        response = h11.Response(status_code=status, headers=headers)
        pieces = [http.send(response) or b""]
        pieces.append(http.send(h11.Data(data=body)) or b"")
        pieces.append(http.send(h11.EndOfMessage()) or b"")
        await connection.send(b"".join(pieces))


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
