"""Bridge from the proxy's HTTP/1.1 to a replica that only speaks HTTP/2.

Each connection carries one request at a time and is pooled like any other. Trailers are forwarded, because gRPC reports
its status in them.
"""

import contextlib
import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, assert_never

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import h2.settings
import trio

from node.proxy.errors import BadBodyError, BadHeadError, TransportError
from node.proxy.http1.body_framing import encode_chunk, last_chunk, make_reader
from node.proxy.http1.header_parser import Field, HeadScanner, RequestHead, parse_request_head
from node.proxy.http2.header_translation import has_no_body, request_fields, response_bytes, trailer_fields
from node.proxy.http2.send_queue import SendQueue
from node.proxy.transport.buffered_socket import BufferedSocket

_HEAD_BYTES_MAX: Final = 128 * 1024
_WINDOW_BYTES: Final = 256 * 1024
_StreamEvent = (
    h2.events.ResponseReceived
    | h2.events.InformationalResponseReceived
    | h2.events.DataReceived
    | h2.events.TrailersReceived
    | h2.events.StreamEnded
    | h2.events.StreamReset
)


class Http2Upstream:
    """Bridges the proxy (`near`) to a replica (`far`) and closes both when done."""

    def __init__(self, near: BufferedSocket, far: BufferedSocket) -> None:
        self._near = near
        self._far = far
        self._frames = _make_h2_connection()
        self._outbox = SendQueue(self._frames, far)
        self._number = 0
        self._events: deque[_StreamEvent] = deque()
        self._wakeup = trio.Event()

    async def run(self) -> None:
        """Forward requests until either side disconnects; an interrupted request resets the proxy's side."""
        is_clean = False
        self._frames.initiate_connection()  # before the first request
        self._frames.increment_flow_control_window(4 * _WINDOW_BYTES)
        self._outbox.wake()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._guard, self._outbox.run, nursery.cancel_scope)
                nursery.start_soon(self._guard, self._listen, nursery.cancel_scope)
                try:
                    while await self._has_request():
                        await self._serve(parse_request_head(await self._near.read_head(HeadScanner(_HEAD_BYTES_MAX))))
                    is_clean = True
                except TransportError, BadHeadError, BadBodyError, h2.exceptions.ProtocolError:
                    pass  # Signalled by the reset below.
                nursery.cancel_scope.cancel()
        finally:
            self._far.close()
            if is_clean or not self._number:
                self._near.close()
            else:
                self._near.reset()

    async def _guard(self, job: Callable[[], Awaitable[None]], scope: trio.CancelScope) -> None:
        """Run `job`, and cancel the bridge when the replica disconnects or violates the protocol."""
        with contextlib.suppress(TransportError, h2.exceptions.ProtocolError):
            await job()
        scope.cancel()

    async def _has_request(self) -> bool:
        """Wait for the proxy's next request; return False if it closes the connection."""
        self._number = 0
        return bool(self._near.buffer) or await self._near.fill(math.inf)

    async def _listen(self) -> None:
        """Read frames from the replica until it disconnects."""
        while await self._far.fill(math.inf):
            events = self._frames.receive_data(bytes(self._far.buffer))
            self._far.buffer.clear()
            for event in events:
                if isinstance(event, h2.events.ConnectionTerminated):
                    return
                if isinstance(event, _StreamEvent) and event.stream_id == self._number:
                    self._events.append(event)
            self._outbox.wake()
            self._wake()

    def _wake(self) -> None:
        self._wakeup.set()
        self._wakeup = trio.Event()

    # ------------------------------------------------------------------ one request

    async def _serve(self, head: RequestHead) -> None:
        """Forward one request, raising any error that interrupts it."""
        self._number = number = self._frames.get_next_available_stream_id()
        self._events.clear()
        self._frames.send_headers(number, request_fields(head), end_stream=not head.has_body)
        self._outbox.wake()
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:

            async def upload() -> None:
                nonlocal failure
                try:
                    await self._upload(head)
                    await self._near.wait_reset()
                    failure = TransportError("proxy abandoned the request")
                except (TransportError, BadBodyError, h2.exceptions.ProtocolError) as error:
                    failure = error
                nursery.cancel_scope.cancel()

            nursery.start_soon(upload)
            try:
                await self._relay(head)
            except (TransportError, BadHeadError, h2.exceptions.ProtocolError) as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            with contextlib.suppress(h2.exceptions.ProtocolError):
                self._frames.reset_stream(number, h2.errors.ErrorCodes.CANCEL)
            self._outbox.wake()
            raise failure

    async def _upload(self, head: RequestHead) -> None:
        body = make_reader(head.framing, head.length)
        if not head.has_body:
            return
        while not body.is_over:
            piece = body.take(self._near.buffer)
            if piece or body.is_over:
                await self._outbox.send_body(self._number, piece, is_last=body.is_over, stirred=lambda: self._wakeup)
            elif not await self._near.fill(math.inf):
                body.on_end_of_stream()

    async def _next(self) -> _StreamEvent:
        while not self._events:
            await self._wakeup.wait()
        return self._events.popleft()

    async def _relay(self, head: RequestHead) -> None:
        """Relay the response. Raises TransportError if the replica resets it, BadHeadError if it is malformed."""
        is_chunked = False
        trailers: list[Field] = []
        while True:
            match event := await self._next():
                case h2.events.InformationalResponseReceived(headers=fields):
                    await self._near.send(response_bytes(_plain(fields), is_chunked=False))
                case h2.events.ResponseReceived(headers=fields, stream_ended=ended):
                    answer = _plain(fields)
                    is_empty = ended is not None or has_no_body(answer, head.method)
                    is_chunked = not is_empty and not any(name == b"content-length" for name, _ in answer)
                    if ended is not None and not has_no_body(answer, head.method):
                        answer = [*(one for one in answer if one[0] != b"content-length"), (b"content-length", b"0")]
                    await self._near.send(response_bytes(answer, is_chunked=is_chunked))
                case h2.events.DataReceived(data=data, flow_controlled_length=length):
                    if data:
                        await self._near.send(encode_chunk(data) if is_chunked else data)
                    self._frames.acknowledge_received_data(length or 0, self._number)
                    self._outbox.wake()
                case h2.events.TrailersReceived(headers=fields):
                    trailers = trailer_fields(_plain(fields))
                case h2.events.StreamEnded():
                    if is_chunked:
                        await self._near.send(last_chunk(trailers))
                    return
                case h2.events.StreamReset():
                    raise TransportError("replica reset the stream")
                case _:
                    assert_never(event)


def _plain(fields: Sequence[tuple[Any, Any]] | None) -> list[Field]:
    return [(bytes(name), bytes(value)) for name, value in fields or ()]


def _make_h2_connection() -> h2.connection.H2Connection:
    config = h2.config.H2Configuration(
        client_side=True, header_encoding=None, validate_outbound_headers=False, normalize_outbound_headers=False
    )
    frames = h2.connection.H2Connection(config)
    codes = h2.settings.SettingCodes
    settings = {codes.ENABLE_PUSH: 0, codes.INITIAL_WINDOW_SIZE: _WINDOW_BYTES}
    frames.local_settings = h2.settings.Settings(client=True, initial_values=settings)
    return frames
