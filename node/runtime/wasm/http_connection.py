"""A client connection of a Wasm listener, and response framing."""

import contextlib
import os
import socket
from collections.abc import Callable
from typing import Final

import h11
import trio

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.fast_http_parser import parse_request
from node.runtime.wasm.wagi import Headers, Request, Response

SEND_S: Final = 60.0
_LINGER_S: Final = 2.0
_SLACK_S: Final = 1.0
_HEAD_BYTES_MAX: Final = 64 * 1024
_READ_BYTES: Final = 64 * 1024
_BODILESS: Final = frozenset((204, 304))


class DisconnectedError(Exception):
    """The client disconnected."""


class BodyTooLargeError(Exception):
    """The request body is larger than allowed."""


class Connection:
    """A client connection: its socket, h11 state and deadline.

    A plain request (see `fast_parser`) is given to h11 only if `http` is accessed. If the response is plain too, h11
    sees neither and stays idle.
    """

    def __init__(self, sock: trio.socket.SocketType, scope: trio.CancelScope) -> None:
        self.sock = sock
        self.scope = scope
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=_HEAD_BYTES_MAX)
        self._unshown = b""
        self.is_idle = True
        self.local_port: int = sock.getsockname()[1]
        self.remote_host: str = sock.getpeername()[0]

    @property
    def http(self) -> h11.Connection:
        """The h11 state, after feeding it any pending plain request."""
        if self._unshown:
            self._http.receive_data(self._unshown)
            self._unshown = b""
            events = (self._http.next_event(), self._http.next_event())
            assert isinstance(events[0], h11.Request), "h11 must accept a plain request"
            assert isinstance(events[1], h11.EndOfMessage), "a plain request has no body"
        return self._http

    @property
    def is_plain(self) -> bool:
        """Whether h11 has not seen the request, so that the response may bypass it too."""
        return bool(self._unshown)

    def expect_response(self, method: str) -> None:
        """Prepare to respond to an in-process request; h11 needs its method to frame the response."""
        self._unshown = b"%b / HTTP/1.1\r\nhost: inside\r\n\r\n" % method.encode("ascii")
        self.is_idle = False

    def end_plain(self) -> bool:
        """Finish a response and return whether it was plain, in which case the next request can follow."""
        was_plain = bool(self._unshown)
        self._unshown = b""
        return was_plain

    def limit(self, seconds: float) -> None:
        """Set the deadline for the next operation."""
        deadline = trio.current_time() + seconds
        if abs(deadline - self.scope.deadline) > _SLACK_S:  # small deadline moves are not worth their cost
            self.scope.deadline = deadline

    async def send(self, data: bytes) -> None:
        """Send all of `data`. Raises `DisconnectedError`."""
        view = memoryview(data)
        try:
            while view:
                view = view[await self.sock.send(view) :]
        except OSError as error:
            raise DisconnectedError from error

    def try_send(self, data: bytes) -> bytes:
        """Send without blocking and return the unsent rest. Called from the guest's thread while the task waits."""
        sent = 0
        with contextlib.suppress(OSError):  # full or broken; the task handles it
            sent = os.write(self.sock.fileno(), data)
        return data[sent:]

    async def next_plain(self) -> tuple[bytes, bytes, Headers] | None:
        """Return the method, target and headers of the next request if it is plain; on None, use `next_event`."""
        if self._http.trailing_data[0]:
            return None
        try:
            received = await self.sock.recv(_READ_BYTES)
        except OSError as error:
            raise DisconnectedError from error
        self.is_idle = False
        found = parse_request(received)
        if found is None:
            self._http.receive_data(received)
        else:
            self._unshown = received
        return found

    async def next_event(self) -> h11.Event | type[h11.PAUSED] | type[h11.NEED_DATA]:
        """Return h11's next event, reading as needed. Raises `h11.RemoteProtocolError`."""
        while (event := self.http.next_event()) is h11.NEED_DATA:
            if self.http.they_are_waiting_for_100_continue:
                go_on = self.http.send(h11.InformationalResponse(status_code=100, headers=[]))
                await self.send(go_on or b"")
            try:
                received = await self.sock.recv(_READ_BYTES)
            except OSError as error:
                raise DisconnectedError from error
            self.is_idle = False
            self.http.receive_data(received)
        return event

    async def pass_body(self, pipe: Pipe, count: Callable[[int], None]) -> None:
        """Read the request's body into `pipe`, as fast as the guest takes it."""
        try:
            while isinstance(event := await self.next_event(), h11.Data):
                count(len(event.data))
                await pipe.send(bytes(event.data))
            if isinstance(event, h11.EndOfMessage):
                pipe.trailers = list(event.headers)
                pipe.end()
        except h11.RemoteProtocolError, DisconnectedError:
            pipe.end("HTTP-protocol-error")
        finally:
            pipe.end("connection-terminated")

    async def linger(self) -> None:
        """Discard the rest of a request for a moment: closing with unread data would reset the response."""
        with trio.move_on_after(_LINGER_S), contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)
            while await self.sock.recv(_READ_BYTES):
                pass


class Sender:
    """Sends one response, framed by h11."""

    def __init__(self, connection: Connection, request: Request, response: Response, is_last: bool) -> None:
        self._connection = connection
        self._response = response
        self._has_body = request.method != "HEAD" and response.status not in _BODILESS
        self._is_last = is_last
        self.sent_bytes = 0

    def compose(self, length: int | None, body: bytes) -> bytes:
        """Serialize the head and the start of the body; a known `length` means that the body is complete."""
        http = self._connection.http
        headers = list(self._response.headers)
        declared = length if self._response.length is None else self._response.length
        if declared is not None and self._response.status not in _BODILESS:
            headers.append((b"content-length", str(declared).encode()))
        if self._is_last:
            headers.append((b"connection", b"close"))
        data = http.send(h11.Response(status_code=self._response.status, headers=headers)) or b""
        if self._has_body and body:
            data += http.send(h11.Data(data=body)) or b""
        if length is not None:
            data += http.send(h11.EndOfMessage()) or b""
        self.sent_bytes += len(data)
        return data

    async def head(self, length: int | None, body: bytes) -> None:
        """Send the output of `compose`."""
        data = self.compose(length, body)
        self._connection.limit(SEND_S)
        await self._connection.send(data)

    async def body(self, piece: bytes) -> None:
        """Send another chunk of the body."""
        if piece and self._has_body:
            self._connection.limit(SEND_S)
            data = self._connection.http.send(h11.Data(data=piece)) or b""
            self.sent_bytes += len(data)
            await self._connection.send(data)

    async def end(self, trailers: Headers) -> None:
        """End the body, unless it has already ended. Only a chunked one can carry the `trailers`."""
        http = self._connection.http
        if http.our_state is h11.SEND_BODY:
            is_chunked = self._has_body and self._response.length is None and http.their_http_version == b"1.1"
            data = http.send(h11.EndOfMessage(headers=trailers if is_chunked else [])) or b""
            self.sent_bytes += len(data)
            await self._connection.send(data)
