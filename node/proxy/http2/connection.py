"""An HTTP/2 client connection: reads frames and serves each stream as an HTTP/1.1 request."""

import math
import socket
import struct
from collections.abc import Callable
from typing import Final

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import h2.settings
import trio

from node.proxy.errors import BadHeadError, ClientGoneError, TransportError
from node.proxy.http2.frame_limiter import frame_limiter
from node.proxy.http2.send_queue import SendQueue
from node.proxy.http2.stream import Stream
from node.proxy.http2.wide_windows import WideWindow
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket, SecureSocket
from node.proxy.transport.tls_server_socket import TlsSocket

STREAMS_MAX: Final = 100
WINDOW_BYTES: Final = 256 * 1024
"""Per-stream window: the body bytes a client may send before the replica reads them."""
CONNECTION_WINDOW_BYTES: Final = 4 * WINDOW_BYTES
FIELDS_BYTES_MAX: Final = 64 * 1024
_STEP_BYTES: Final = 16 * 1024
"""Frames are parsed in steps of this size, yielding to other tasks in between."""
_INNER_KEPT: Final = 8
_GO_AWAY: Final = struct.pack(">I5xII", 8 << 8 | 7, 2**31 - 1, 0)
"""A GOAWAY frame that asks for no new streams without refusing any."""
_GO_AWAY_GRACE_S: Final = 0.2
"""Grace period for a stream that was in transit when the client received GOAWAY."""

Admit = Callable[[socket.socket, str], None]
"""Serves a socket as an HTTP/1.1 connection from the given client address."""


class Http2Connection:
    """An HTTP/2 connection after its TLS handshake; `admit` serves the translated requests."""

    def __init__(self, traffic: ProxyState, connected: TlsSocket, peer: str, admit: Admit) -> None:
        self._traffic = traffic
        self._limits = traffic.limits
        self._peer = peer
        self._admit = admit
        self._wire = BufferedSocket(connected, ClientGoneError, traffic.limits.stall_timeout_s)
        self._frames = _make_h2_connection()
        self._outbox = SendQueue(self._frames, self._wire)
        self._wide_window = WideWindow(traffic.window_budget, self._frames)
        self._streams: dict[int, Stream] = {}
        self._kept: list[BufferedSocket] = []
        self._frame_limiter = frame_limiter(traffic.clock.now())
        self._idle_scope = trio.CancelScope()
        self._is_over = False

    async def run(self) -> None:
        """Serve until the client disconnects, violates the protocol or idles too long. Client errors are contained."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, nursery.cancel_scope)
                try:
                    await self._read(nursery)
                except ClientGoneError:
                    pass  # Its streams are cancelled below.
                else:
                    await self._close_gracefully()
                nursery.cancel_scope.cancel()
        finally:
            self._wide_window.close()
            for wire in self._kept:
                wire.close()
            if self._is_over:
                self._wire.close()
            else:
                self._wire.reset()

    async def _close_gracefully(self) -> None:
        """Flush the final frames, which give the reason, and close gracefully."""
        self._is_over = True
        with trio.move_on_after(self._limits.linger_timeout_s):
            await self._outbox.empty()
            await self._wire.close_gracefully(self._limits.linger_timeout_s)

    async def _announce_end(self) -> None:
        """Send GOAWAY when the proxy starts shutting down (RFC 9113 §6.8)."""
        await self._traffic.shutting_down.wait()
        self._outbox.append(_GO_AWAY)
        if not self._streams:
            self._arm_idle_timeout()

    # ------------------------------------------------------------------ incoming frames

    async def _read(self, nursery: trio.Nursery) -> None:
        """Read frames until either side closes the connection. Raises ClientGoneError."""
        self._frames.initiate_connection()
        self._frames.increment_flow_control_window(CONNECTION_WINDOW_BYTES - 65_535)
        self._outbox.wake()
        nursery.start_soon(self._announce_end)
        with self._idle_scope:
            self._arm_idle_timeout()
            while await self._wire.fill(math.inf):
                while self._wire.buffer:
                    step = bytes(self._wire.buffer[:_STEP_BYTES])
                    del self._wire.buffer[:_STEP_BYTES]
                    if not self._receive(step, nursery):
                        return
                    await trio.lowlevel.checkpoint()
            raise ClientGoneError("client closed the connection")
        self._frames.close_connection()
        self._outbox.wake()

    def _receive(self, received: bytes, nursery: trio.Nursery) -> bool:
        """Process received bytes; return False if the connection must close."""
        try:
            events = self._frames.receive_data(received)
        except h2.exceptions.ProtocolError:  # h2 has queued a GOAWAY with the reason
            self._outbox.wake()
            return False
        for event in events:
            if not self._on_event(event, nursery):
                return False
        self._outbox.wake()
        return True

    def _on_event(self, event: h2.events.Event, nursery: trio.Nursery) -> bool:
        match event:
            case h2.events.RequestReceived(stream_id=int(number), headers=headers):
                fields = [(bytes(name), bytes(value)) for name, value in headers or ()]
                stream = Stream(self, number, fields, has_body=event.stream_ended is None)
                self._streams[number] = stream
                self._idle_scope.deadline = math.inf
                nursery.start_soon(self._serve, stream)
            case h2.events.DataReceived(stream_id=int(number), data=data, flow_controlled_length=length):
                stream_or_none = self._streams.get(number)
                if stream_or_none is None:
                    self._frames.acknowledge_received_data(length or 0, number)
                else:
                    stream_or_none.take(data or b"", length or 0)
                return bool(data) or self._count_overhead_frame()
            case h2.events.StreamEnded(stream_id=int(number)) if number in self._streams:
                self._streams[number].end()
            case h2.events.StreamReset(stream_id=int(number)):
                if number in self._streams:
                    self._streams[number].scope.cancel()
                return self._count_overhead_frame()
            case h2.events.WindowUpdated() | h2.events.RemoteSettingsChanged():
                for one in self._streams.values():
                    one.wake()
                return isinstance(event, h2.events.WindowUpdated) or self._count_overhead_frame()
            case h2.events.PingReceived() | h2.events.PriorityUpdated() | h2.events.UnknownFrameReceived():
                return self._count_overhead_frame()
            case h2.events.ConnectionTerminated():
                raise ClientGoneError("client sent GOAWAY")
            case _:
                pass  # Acknowledgements and request trailers are ignored.
        return True

    def _count_overhead_frame(self) -> bool:
        """Count an overhead frame; if there are too many, send GOAWAY and return False."""
        if self._frame_limiter.take(self._traffic.clock.now()):
            return True
        self._frames.close_connection(h2.errors.ErrorCodes.ENHANCE_YOUR_CALM)
        self._outbox.wake()
        return False

    # ------------------------------------------------------------------ streams

    async def _serve(self, stream: Stream) -> None:
        """Serve one request; an error affects only its stream."""
        code = h2.errors.ErrorCodes.INTERNAL_ERROR
        try:
            with stream.scope:
                await stream.run()
                code = h2.errors.ErrorCodes.NO_ERROR
        except BadHeadError:
            code = h2.errors.ErrorCodes.PROTOCOL_ERROR
        except TransportError, h2.exceptions.ProtocolError:
            pass  # The response was truncated or the client has gone; the stream is reset below.
        finally:
            del self._streams[stream.number]
            self._wide_window.on_stream_ended(stream.number)
            self._end(stream, code)
            if not self._streams:
                self._arm_idle_timeout()

    def _end(self, stream: Stream, code: h2.errors.ErrorCodes) -> None:
        """Reset the stream unless both sides have closed it; the rest of the request body is not needed."""
        try:
            self._frames.acknowledge_received_data(stream.untaken, stream.number)
            self._frames.reset_stream(stream.number, code)
        except h2.exceptions.ProtocolError:
            return  # The stream or the connection is already closed.
        self._outbox.wake()

    def _arm_idle_timeout(self) -> None:
        patience_s = _GO_AWAY_GRACE_S if self._traffic.shutting_down.is_set() else self._limits.idle_timeout_s
        self._idle_scope.deadline = trio.current_time() + patience_s

    def open_inner(self) -> BufferedSocket:
        """Return an internal connection to the proxy on behalf of the client."""
        while self._kept:
            wire = self._kept.pop()
            if wire.is_quiet():
                return wire
            wire.close()
        ours, theirs = socket.socketpair()
        for one in (ours, theirs):
            one.setblocking(False)
        self._admit(SecureSocket(fileno=theirs.detach()), self._peer)
        return BufferedSocket(ours, TransportError, math.inf)

    def keep_inner(self, wire: BufferedSocket) -> None:
        """Pool an internal connection for another stream."""
        if len(self._kept) < _INNER_KEPT:
            self._kept.append(wire)
        else:
            wire.close()

    @property
    def frames(self) -> h2.connection.H2Connection:
        """The h2 state machine."""
        return self._frames

    @property
    def wide_window(self) -> WideWindow:
        """The window for a large upload."""
        return self._wide_window

    @property
    def outbox(self) -> SendQueue:
        """The queue of outgoing frames."""
        return self._outbox

    async def _write(self, scope: trio.CancelScope) -> None:
        """Send frames, and close the connection if the client stops reading."""
        try:
            await self._outbox.run()
        except ClientGoneError:
            scope.cancel()


def _make_h2_connection() -> h2.connection.H2Connection:
    config = h2.config.H2Configuration(
        client_side=False,
        header_encoding=None,
        validate_outbound_headers=False,  # `header_translation` builds them from validated heads
        normalize_outbound_headers=False,
    )
    frames = h2.connection.H2Connection(config)
    codes = h2.settings.SettingCodes
    frames.local_settings = h2.settings.Settings(
        client=False,
        initial_values={
            codes.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
            codes.INITIAL_WINDOW_SIZE: WINDOW_BYTES,
            codes.MAX_HEADER_LIST_SIZE: FIELDS_BYTES_MAX,
        },
    )
    return frames
