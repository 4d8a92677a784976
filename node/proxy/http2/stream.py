"""One HTTP/2 request and its response, carried over an internal HTTP/1.1 connection."""

from collections import deque
from typing import Final, Protocol

import h2.connection
import h2.exceptions
import trio

from node.proxy.errors import BadBodyError, BadHeadError, TransportError
from node.proxy.http1.body_framing import LAST_CHUNK, BodyReader, encode_chunk, make_reader
from node.proxy.http1.header_parser import Field, HeadScanner, ResponseHead, parse_response_head
from node.proxy.http2.header_translation import request_bytes, response_fields
from node.proxy.http2.send_queue import SendQueue
from node.proxy.http2.wide_windows import WideWindow
from node.proxy.transport.buffered_socket import BufferedSocket

_HEAD_BYTES_MAX: Final = 128 * 1024
"""Limit for response heads, which the proxy has already validated and extended only slightly."""


class StreamConnection(Protocol):
    """The interface that a stream needs from its connection."""

    @property
    def frames(self) -> h2.connection.H2Connection:
        """The h2 state machine."""
        ...

    @property
    def outbox(self) -> SendQueue:
        """The queue of outgoing frames."""
        ...

    @property
    def wide_window(self) -> WideWindow:
        """The window for a large upload."""
        ...

    def open_inner(self) -> BufferedSocket:
        """Return an internal connection to the proxy on behalf of the client."""
        ...

    def keep_inner(self, wire: BufferedSocket) -> None:
        """Pool an internal connection for another stream."""
        ...


class Stream:
    """A request stream; `fields` come from its HEADERS frame."""

    def __init__(self, connection: StreamConnection, number: int, fields: list[Field], *, has_body: bool) -> None:
        self.number = number
        self.scope = trio.CancelScope()
        self.untaken = 0
        """Flow-control bytes received but not yet acknowledged."""
        self._connection = connection
        self._fields = fields
        self._has_body = has_body
        self._is_whole = False
        self._chunks: deque[tuple[bytes, int]] = deque()
        self._wakeup = trio.Event()
        self._is_uploaded = False

    def take(self, piece: bytes, length: int) -> None:
        """Queue body data; `length` is its flow-control size."""
        self._chunks.append((piece, length))
        self.untaken += length
        self.wake()

    def end(self) -> None:
        """Mark the request body as complete."""
        self._is_whole = True
        self.wake()

    def wake(self) -> None:
        """Wake the tasks waiting for data or window updates."""
        self._wakeup.set()
        self._wakeup = trio.Event()

    async def run(self) -> None:
        """Serve the request. Raises BadHeadError if it is malformed, TransportError if the response is truncated.

        Raises h2's ProtocolError if the response arrives just after the stream or connection has closed.
        """
        method = next((value for name, value in self._fields if name == b":method"), b"")
        head = request_bytes(self._fields, has_body=self._has_body)
        is_chunked = head.endswith(b"transfer-encoding: chunked\r\n\r\n")
        wire = self._connection.open_inner()
        is_fit = False
        try:
            await wire.send(head)
            if self._has_body:
                is_fit = await self._stream_both_ways(wire, method, is_chunked=is_chunked)
            else:
                is_fit = await self._relay(wire, method)
        finally:
            if is_fit:
                self._connection.keep_inner(wire)
            else:
                wire.close()

    async def _stream_both_ways(self, wire: BufferedSocket, method: bytes, *, is_chunked: bool) -> bool:
        """Upload the body while relaying the response; return whether `wire` can be reused."""
        is_fit = False
        failure: TransportError | h2.exceptions.ProtocolError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._upload, wire, is_chunked)
            try:
                is_fit = await self._relay(wire, method)
            except (TransportError, h2.exceptions.ProtocolError) as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
        return is_fit and self._is_uploaded

    async def _upload(self, wire: BufferedSocket, is_chunked: bool) -> None:
        frames = self._connection.frames
        passed_bytes = 0
        try:
            while True:
                while self._chunks:
                    piece, length = self._chunks.popleft()
                    if piece:
                        await wire.send(encode_chunk(piece) if is_chunked else piece)
                    self.untaken -= length
                    frames.acknowledge_received_data(length, self.number)
                    passed_bytes += length
                    if not self._is_whole:
                        self._connection.wide_window.offer(self.number, passed_bytes)
                    self._connection.outbox.wake()
                if self._is_whole:
                    break
                await self._wakeup.wait()
            if is_chunked:
                await wire.send(LAST_CHUNK)
            self._is_uploaded = True
        except TransportError, h2.exceptions.ProtocolError:
            pass  # Either the proxy stopped reading and its response gives the reason, or the client reset the stream.

    async def _relay(self, wire: BufferedSocket, method: bytes) -> bool:
        """Relay the response; return whether `wire` can be reused."""
        answer = await self._read_head(wire, method)
        while answer.status < 200:
            if answer.status != 100 or any(name == b"expect" for name, _ in self._fields):
                self._connection.frames.send_headers(self.number, response_fields(answer))
                await self._connection.outbox.flush(0)
            answer = await self._read_head(wire, method)
        body = make_reader(answer.framing, answer.length)
        self._connection.frames.send_headers(self.number, response_fields(answer), end_stream=body.is_over)
        self._connection.outbox.wake()  # flush the head before waiting for the body
        if not body.is_over:
            await self._relay_body(wire, body)
        return answer.is_keep_alive and not wire.buffer

    async def _relay_body(self, wire: BufferedSocket, body: BodyReader) -> None:
        while True:
            try:
                piece = body.take(wire.buffer)
                if not piece and not body.is_over and not await wire.fill():
                    body.on_end_of_stream()
            except BadBodyError as error:
                raise TransportError(f"truncated response: {error}") from error
            is_last = body.is_over and not body.trailers
            if piece or is_last:
                send = self._connection.outbox.send_body
                await send(self.number, piece, is_last=is_last, stirred=lambda: self._wakeup)
            if body.is_over:
                break
        if body.trailers:
            trailers = [(name.lower(), value) for name, value in body.trailers]
            self._connection.frames.send_headers(self.number, trailers, end_stream=True)
            self._connection.outbox.wake()

    async def _read_head(self, wire: BufferedSocket, method: bytes) -> ResponseHead:
        try:
            return parse_response_head(await wire.read_head(HeadScanner(_HEAD_BYTES_MAX)), method)
        except BadHeadError as error:
            raise TransportError(f"malformed response: {error.reason}") from error
