"""One HTTP/1.1 client connection: httpcore on a trio stream, with our errors and time limits.

httpcore is imported for the first connection, because it loads h2 and certifi, which many processes never need.
"""

import contextlib
import math
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Final, cast

import trio

from orca.errors import PeerProtocolError
from orca.http.messages import Headers

if TYPE_CHECKING:
    import httpcore

_RECEIVE_BYTES: Final = 256 * 1024
"""Each read has a fixed cost in trio and h11, so httpcore's 64 KiB slow a large download."""
_SEND_BYTES: Final = 256 * 1024
_QUOTED_BYTES_MAX: Final = 200


class CutOffError(trio.BrokenResourceError):
    """The server closed the connection in the middle of its response."""


class HttpStream:
    """A response whose body can be read once. After status 101, the body is the rest of the connection."""

    def __init__(self, response: httpcore.Response, transport: _Transport) -> None:
        self.status = response.status
        self.headers: Headers = tuple((n.decode().lower(), v.decode("latin-1")) for n, v in response.headers)
        self._response = response
        self._transport = transport
        self._pieces = response.aiter_stream()
        self._is_unfinished = False
        self._is_interrupted = False

    def header(self, name: str) -> str | None:
        """Return the first header called `name` (lowercase), or None."""
        return next((value for key, value in self.headers if key == name), None)

    async def receive(self) -> bytes | None:
        """Return the next piece of the body, or None at its end. A cancelled call loses the rest of an HTTP body."""
        if self.status == 101:
            return await self._response.extensions["network_stream"].read(_RECEIVE_BYTES) or None
        if self._is_interrupted:  # httpcore's iterator has ended, which would pass for the end of the body
            raise trio.BrokenResourceError("an earlier read of the response was interrupted")

        self._is_unfinished = True
        self._is_interrupted = True
        try:  # Docker sends each log line as a piece, which is too often for a context manager
            piece = await anext(self._pieces, None)
        except Exception as error:
            self._transport.raise_our_error(error)
            raise
        self._is_interrupted = False
        if piece is None:
            self._is_unfinished = False
            await self._response.aclose()
        return piece

    def chunks(self, *, idle_timeout_s: float = math.inf) -> AsyncIterator[bytes]:
        """Iterate over the body. `idle_timeout_s` limits the wait for each piece (`trio.TooSlowError`)."""
        return _Chunks(self, idle_timeout_s)

    async def read(self, bytes_max: int) -> bytes:
        """Read the rest of the body. Raises `PeerProtocolError` above `bytes_max`."""
        body = bytearray()
        while (piece := await self.receive()) is not None:
            body += piece
            if len(body) > bytes_max:
                raise PeerProtocolError(f"the response is larger than {bytes_max} bytes")
        return bytes(body)

    async def abandon(self) -> None:
        """Stop reading. httpcore's nested generators can be ended only by cancelling a read, and must not leak."""
        if not self._is_unfinished:
            return
        with trio.CancelScope(shield=True) as scope, contextlib.suppress(trio.BrokenResourceError, PeerProtocolError):
            scope.cancel()
            while await self.receive() is not None:
                pass


class _Chunks(AsyncIterator[bytes]):
    def __init__(self, response: HttpStream, idle_timeout_s: float) -> None:
        self._response = response
        self._idle_timeout_s = idle_timeout_s

    async def __anext__(self) -> bytes:
        with trio.fail_after(self._idle_timeout_s):
            piece = await self._response.receive()
        if piece is None:
            raise StopAsyncIteration
        return piece


class HttpConnection(trio.abc.AsyncResource):
    """Sends requests on `stream`, one at a time, and closes it. See the package docstring for exceptions."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        import httpcore

        self.stream = stream
        self._transport = _Transport(stream)
        origin = httpcore.Origin(b"http", b"server", 80)  # never sent or resolved
        self._http = httpcore.AsyncHTTP11Connection(origin, cast("httpcore.AsyncNetworkStream", self._transport))
        self._http.READ_NUM_BYTES = _RECEIVE_BYTES
        self._response: HttpStream | None = None

    @property
    def is_sending(self) -> bool:
        """Whether the wait for a response has not begun. Until then, only a timeout is the server's fault."""
        return self._transport.is_sending

    @property
    def has_responded(self) -> bool:
        """Whether any byte of the latest response has arrived."""
        return bool(self._transport.start)

    def is_reusable(self) -> bool:
        """Return whether the last response was read to its end, and the connection still appears open."""
        # If an idle connection is readable, it has an EOF or a late error.
        plain = self.stream.transport_stream if isinstance(self.stream, trio.SSLStream) else self.stream
        is_readable = isinstance(plain, trio.SocketStream) and plain.socket.is_readable()
        return self._http.is_idle() and not is_readable

    async def send(
        self,
        method: str,
        target: str,
        headers: Headers,
        body: bytes | AsyncIterator[bytes] = b"",
        timeout_s: float = math.inf,
    ) -> HttpStream:
        """Send a request, and return once the response head has arrived. `timeout_s` limits each step until then.

        `headers` include the host. An iterator body is sent chunked. Raises ValueError for an invalid request.
        """
        import httpcore

        if not isinstance(body, bytes):
            headers += (("transfer-encoding", "chunked"),)
        elif body or method in {"POST", "PUT"}:
            headers += (("content-length", str(len(body))),)
        request = httpcore.Request(
            method,
            httpcore.URL(scheme=b"http", host=b"server", target=target.encode("ascii")),
            headers=[(name.encode(), value.encode("latin-1")) for name, value in headers],
            content=body,
        )

        with self._transport.exchange(timeout_s, is_streamed=not isinstance(body, bytes)):
            try:
                response = await self._http.handle_async_request(request)
            except Exception as error:
                self._transport.raise_our_error(error)
                raise
        self._response = HttpStream(response, self._transport)
        return self._response

    async def aclose(self) -> None:
        """Close the stream without waiting for the server."""
        if self._response is not None:
            await self._response.abandon()
        await trio.aclose_forcefully(self.stream)


class _Transport:
    """httpcore's view of a trio stream. Errors of reads pass through httpcore unchanged."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._timeout_s = math.inf
        self._is_streamed = False
        self._unsent = bytearray()
        self._head_scope = trio.CancelScope()
        self._is_at_end = False
        self.is_sending = True
        self.start = b""
        """The first bytes of the response."""

    @contextlib.contextmanager
    def exchange(self, timeout_s: float, *, is_streamed: bool) -> Iterator[None]:
        """Limit each write, and then the whole wait for the head. The body's source may take any time."""
        self._timeout_s = timeout_s
        self._is_streamed = is_streamed
        self.is_sending = True
        self.start = b""
        with trio.fail_at(math.inf) as self._head_scope:
            yield

    def raise_our_error(self, error: Exception) -> None:
        """Raise the equivalent of an error of httpcore's, and return for any other."""
        import httpcore

        if isinstance(error, httpcore.LocalProtocolError):
            raise ValueError(str(error)) from error  # noqa: TRY004 - the request is invalid
        if not isinstance(error, httpcore.RemoteProtocolError):
            return
        if not self._is_at_end:
            raise PeerProtocolError(f"the response is not valid HTTP/1.1: {error}") from error
        if self.start:
            raise CutOffError("the server's response was cut off") from error
        raise trio.BrokenResourceError("the server closed the connection before responding") from error

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        """Send part of a streamed request. Any other request is sent in one piece, by the first `read`."""
        import httpcore

        self._unsent += buffer
        if self._is_streamed and not await self._flush():
            raise httpcore.WriteError  # httpcore then reads the response

    async def _flush(self) -> bool:
        """Return False if the server has closed. It may have responded: it need not read a body that it rejects."""
        unsent, self._unsent = memoryview(self._unsent), bytearray()
        try:
            for offset in range(0, len(unsent), _SEND_BYTES):
                with trio.fail_after(self._timeout_s):
                    await self._stream.send_all(unsent[offset : offset + _SEND_BYTES])
        except trio.BrokenResourceError:
            return False
        return True

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        if self.is_sending:
            await self._flush()
            self.is_sending = False
            self._head_scope.deadline = trio.current_time() + self._timeout_s
        received = bytes(await self._stream.receive_some(max_bytes))
        self._is_at_end = not received
        if not self.start:
            self.start = received[: _QUOTED_BYTES_MAX + 1]
            _check_greeting(self.start)
        return received

    async def aclose(self) -> None:
        """Leave the stream to its `HttpConnection`."""


def _check_greeting(start: bytes) -> None:
    """Fail at once for a server of another protocol, which may be waiting for more input."""
    if b"HTTP/".startswith(start[:5]):
        return
    line = start.splitlines()[0]
    # A secret that is cut would escape redaction.
    shown = repr(line) if len(line) <= _QUOTED_BYTES_MAX else "a long line"
    raise PeerProtocolError(f"the response is not valid HTTP/1.1: it starts with {shown}")
