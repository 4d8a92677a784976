"""The server's end of an HTTP/1.1 connection: one request at a time, and a limit on every wait for the client.

A plain request (see `fast_parser`) is given to h11 only when its state is needed. If the response is plain too, h11
sees neither and stays idle.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import h11
import msgspec
import trio

from orca.errors import InvalidRequestError
from orca.http.fast_parser import BODILESS_STATUSES, RawHeaders, compose_response, parse_request
from orca.http.messages import HttpLimits

RECEIVE_BYTES: Final = 16 * 1024
BODY_RECEIVE_BYTES: Final = 256 * 1024
HELD_BYTES_MAX: Final = 64 * 1024
DRAINED_BYTES_MAX: Final = 64 * 1024
DRAIN_TIMEOUT_S: Final = 1.0
LINGER_TIMEOUT_S: Final = 2.0
_BROKEN: Final = (trio.BrokenResourceError, trio.ClosedResourceError)


class ClientGoneError(Exception):
    """The client disconnected or stopped reading."""


class RequestHead(msgspec.Struct, frozen=True):
    """A request as it came, except that the names of its headers are in lowercase."""

    method: str
    target: bytes
    http_version: str
    headers: RawHeaders


class ServerConnection:
    """One client's connection. Every method that reads or sends raises `ClientGoneError`."""

    def __init__(self, stream: trio.abc.Stream, limits: HttpLimits) -> None:
        self._stream = stream
        self._limits = limits
        self._parser = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.head_bytes_max)
        self._plain_request = b""
        """The present request, if h11 has not seen it."""
        self._parsed_request: h11.Request | None = None
        self._held = b""
        self._method = ""
        self._body_read = trio.Event()
        self._body_bytes = 0
        self._sends_body = False
        self._is_chunked = False
        self._has_plain_response = False
        self.is_idle = True
        """Whether nothing of a request has arrived, so that closing the connection fails none."""
        self.is_closing = False
        """Set it to close the connection after the present response."""
        self.trailers: RawHeaders = []
        """Those of the request, once its body has been read."""
        self.sent_bytes = 0

    async def serve(
        self, respond: Callable[[RequestHead], Awaitable[None]], reject: Callable[[int, str], Awaitable[None]]
    ) -> None:
        """Serve requests until either side closes the connection. An unfinished response closes it too.

        `reject` sends the error for a head that is invalid or late. It gets the status and the reason.
        """
        try:
            while await self._serve_request(respond, reject):
                pass
        except ClientGoneError:
            pass
        finally:
            await trio.aclose_forcefully(self._stream)

    async def _serve_request(
        self, respond: Callable[[RequestHead], Awaitable[None]], reject: Callable[[int, str], Awaitable[None]]
    ) -> bool:
        """Serve one request and return whether the connection can be reused."""
        try:
            head = await self._read_head()
        except h11.RemoteProtocolError as error:
            await reject(error.error_status_hint, f"invalid HTTP/1.1 request (RFC 9112): {error}")
        except trio.TooSlowError:
            await reject(408, f"timed out after {self._limits.head_timeout_s:g} s waiting for the request headers")
        else:
            if head is None:
                return False
            await respond(head)
        return await self._finish()

    @property
    def _h11(self) -> h11.Connection:
        """The state of the protocol, after it has been given any plain request."""
        if self._plain_request:
            self._parser.receive_data(self._plain_request)
            self._plain_request = b""
            request, end = self._parser.next_event(), self._parser.next_event()
            assert isinstance(request, h11.Request), "h11 must accept a plain request"
            assert isinstance(end, h11.EndOfMessage), "a plain request has no body"
            self._parsed_request = request
        return self._parser

    # Reading

    def assume_request(self, method: str) -> None:
        """Prepare to respond, without `serve`, to a request that came another way. Framing depends on its method."""
        self._plain_request = b"%b / HTTP/1.1\r\nhost: inside\r\n\r\n" % method.encode("ascii")
        self._method = method
        self._body_read.set()
        self.is_idle = False

    async def _read_head(self) -> RequestHead | None:
        """Read the next request head, or return None on disconnect or idle timeout.

        Raises h11 errors and `trio.TooSlowError`.
        """
        self._method = ""
        self._body_read = trio.Event()
        self._body_bytes = 0
        self.trailers = []

        if not self._held and not self._parser.trailing_data[0]:
            self.is_idle = True
            with trio.move_on_after(self._limits.idle_timeout_s):
                self._held = await self._receive(RECEIVE_BYTES)
            if not self._held:
                return None
            self.is_idle = False
            if len(self._held) <= self._limits.head_bytes_max and (plain := parse_request(self._held)):
                method, target, headers = plain
                self._plain_request = self._held
                self._held = b""
                self._method = method.decode("ascii")
                self._body_read.set()
                return RequestHead(self._method, target, "1.1", headers)

        return await self._parse_head()

    async def _parse_head(self) -> RequestHead | None:
        event = await self._next_event(self._limits.head_timeout_s, RECEIVE_BYTES)
        if not isinstance(event, h11.Request):
            return None
        self._parsed_request = event
        self._method = event.method.decode("ascii")

        headers = list(event.headers)
        size = len(event.target) + sum(len(name) + len(value) + 4 for name, value in headers)
        if size > self._limits.head_bytes_max:
            message = f"the request head has {size} bytes; the limit is {self._limits.head_bytes_max}"
            raise h11.RemoteProtocolError(message, error_status_hint=431)

        has_body = any(
            name == b"transfer-encoding" or (name == b"content-length" and value != b"0") for name, value in headers
        )
        if not has_body:
            self._parser.next_event()  # consume EndOfMessage
            self._body_read.set()
        return RequestHead(self._method, event.target, event.http_version.decode("ascii"), headers)

    async def _receive(self, bytes_max: int) -> bytes:
        try:
            return bytes(await self._stream.receive_some(bytes_max))
        except _BROKEN as error:
            raise ClientGoneError from error

    async def _next_event(self, timeout_s: float, bytes_max: int) -> object:
        """Return h11's next event, reading as needed. Raises h11 errors and `trio.TooSlowError`."""
        event = self._parser.next_event()
        if event is h11.NEED_DATA and self._held:  # no sooner, or pipelined requests could pile up in h11
            self._parser.receive_data(self._held)
            self._held = b""
            event = self._parser.next_event()
        if event is not h11.NEED_DATA:
            return event  # most have arrived already, and a timeout costs as much as parsing

        with trio.fail_after(timeout_s):
            while event is h11.NEED_DATA:
                await self.invite_body()
                self._parser.receive_data(await self._receive(bytes_max))
                event = self._parser.next_event()
        return event

    @property
    def has_unread_body(self) -> bool:
        """Whether `body_piece` has yet to reach the end of the request."""
        return not self._body_read.is_set()

    async def body_piece(self) -> bytes:
        """Return the next body chunk, or empty bytes at the end. Raises `InvalidRequestError`."""
        if not self.has_unread_body:
            return b""
        try:
            event = await self._next_event(self._limits.body_timeout_s, BODY_RECEIVE_BYTES)
        except trio.TooSlowError as error:
            raise InvalidRequestError(
                f"the request body stalled for {self._limits.body_timeout_s:g} s after {self._body_bytes} bytes"
            ) from error
        except h11.RemoteProtocolError as error:
            raise InvalidRequestError(
                f"the request body was cut off after {self._body_bytes} bytes: {error}"
            ) from error

        if isinstance(event, h11.Data):
            self._body_bytes += len(event.data)
            return bytes(event.data)
        if isinstance(event, h11.EndOfMessage):
            self.trailers = list(event.headers)
        self._body_read.set()
        return b""

    async def drain(self) -> None:
        """Discard the rest of a small body so that the connection can be reused.

        A client that is waiting for `100 Continue` sends no body, and a large one is not worth reading.
        """
        if self._parser.their_state is not h11.SEND_BODY or self._parser.they_are_waiting_for_100_continue:
            return
        drained_bytes = 0
        with trio.move_on_after(DRAIN_TIMEOUT_S):
            while self.has_unread_body and drained_bytes <= DRAINED_BYTES_MAX:
                try:
                    drained_bytes += len(await self.body_piece())
                except InvalidRequestError:
                    return

    async def cancel_on_disconnect(self, scope: trio.CancelScope) -> None:
        """Cancel `scope` when the client disconnects, and buffer anything else it sends.

        Starts after the request body has been read; until then, the body's reader owns the stream.
        """
        await self._body_read.wait()
        while len(self._held) < HELD_BYTES_MAX:
            try:
                received = await self._receive(RECEIVE_BYTES)
            except ClientGoneError:
                received = b""
            if not received:
                scope.cancel()
                return
            self._held += received

    def hand_over(self) -> bytes:
        """End HTTP on this connection, and return the present request with whatever has followed it."""
        self.is_closing = True
        following = self._h11.trailing_data[0] + self._held
        request = self._parsed_request
        assert request is not None, "only a request can be handed over"
        lines = [b"%b %b HTTP/1.1" % (request.method, request.target)]
        lines += [b"%b: %b" % header for header in request.headers.raw_items()]
        return b"\r\n".join(lines) + b"\r\n\r\n" + following

    # Writing

    async def invite_body(self) -> None:
        """Send `100 Continue` if the client waits for it."""
        if self._parser.they_are_waiting_for_100_continue:
            await self.send_bytes(self._parser.send(h11.InformationalResponse(status_code=100, headers=[])))

    async def send_response(self, status: int, headers: RawHeaders, body: bytes, length: int | None = None) -> None:
        """Send a whole response. Its Content-Length is `length`, or else the size of `body`."""
        if self._plain_request and not self.is_closing:
            composed = compose_response(status, headers, body, is_head=self._method == "HEAD", length=length)
            if composed is not None:
                self._has_plain_response = True
                await self.send_bytes(composed)
                return

        head = self._compose_head(status, headers, len(body) if length is None else length)
        await self.send_bytes(head + self._compose_piece(body) + self._parser.send(h11.EndOfMessage()))

    async def send_head(self, status: int, headers: RawHeaders, length: int | None = None) -> None:
        """Begin a response, which `send_piece` continues and `send_end` ends."""
        await self.send_bytes(self._compose_head(status, headers, length))

    async def send_piece(self, piece: bytes) -> None:
        """Send a part of the body, unless the response has none."""
        await self.send_bytes(self._compose_piece(piece))

    async def send_end(self, trailers: Sequence[tuple[bytes, bytes]] = ()) -> None:
        """End the body. Only a chunked one can carry the `trailers`."""
        await self.send_bytes(self._parser.send(h11.EndOfMessage(headers=list(trailers) if self._is_chunked else [])))

    def _compose_head(self, status: int, headers: RawHeaders, length: int | None) -> bytes:
        protocol = self._h11
        if protocol.our_state not in {h11.IDLE, h11.SEND_RESPONSE}:
            raise ClientGoneError

        headers = list(headers)
        if length is not None and status not in BODILESS_STATUSES:
            headers.append((b"content-length", b"%d" % length))
        names = {name.lower() for name, _ in headers}
        is_last = self.is_closing or protocol.their_state is not h11.DONE
        if is_last and b"connection" not in names:
            headers.append((b"connection", b"close"))

        self._sends_body = self._method != "HEAD" and status not in BODILESS_STATUSES
        can_chunk = self._sends_body and protocol.their_http_version == b"1.1"
        self._is_chunked = can_chunk and b"content-length" not in names
        return protocol.send(h11.Response(status_code=status, headers=headers))

    def _compose_piece(self, piece: bytes) -> bytes:
        return self._parser.send(h11.Data(data=piece)) if piece and self._sends_body else b""

    async def send_bytes(self, content: bytes) -> None:
        """Send bytes that are framed already."""
        self.sent_bytes += len(content)
        view = memoryview(content)
        size = self._limits.send_bytes
        try:
            for start in range(0, len(view), size):
                with trio.fail_after(self._limits.send_timeout_s):
                    await self._stream.send_all(view[start : start + size])
        except (*_BROKEN, trio.TooSlowError) as error:
            raise ClientGoneError from error

    # Between requests

    async def _finish(self) -> bool:
        if self._has_plain_response:
            self._has_plain_response = False
            self._plain_request = b""
            return not self.is_closing

        protocol = self._h11
        if protocol.our_state is h11.DONE and protocol.their_state is h11.DONE:
            protocol.start_next_cycle()
            return not self.is_closing
        if protocol.their_state in {h11.SEND_BODY, h11.ERROR, h11.IDLE}:
            await self._linger()
        return False

    async def _linger(self) -> None:
        """Keep reading briefly after our last byte.

        Closing a socket with unread data sends a reset, which can discard the response before the client reads it (RFC
        9112 §9.6).
        """
        if not isinstance(self._stream, trio.abc.HalfCloseableStream):
            return
        with trio.move_on_after(LINGER_TIMEOUT_S):
            try:
                await self._stream.send_eof()
                while await self._stream.receive_some(BODY_RECEIVE_BYTES):
                    pass
            except _BROKEN:
                return
