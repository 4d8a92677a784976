"""A mesh stream with trio's stream interface."""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

import trio

from node.mesh.session import Abort, Consumed, End, Event, Release, StreamId
from orca.errors import OrcaError, error_classes

RECEIVE_BYTES: Final = 256 * 1024


class StreamConnection(Protocol):
    """The interface that a stream needs from its connection."""

    queue_bytes: int
    """Bytes queued per stream before the sender blocks."""

    def post(self, event: Event) -> None:
        """Feed `event` to the session."""
        ...

    def send(self, stream: StreamId, data: bytes) -> int:
        """Queue `data`, writing immediately if idle, and return the bytes still queued on `stream`."""
        ...

    def queued(self, stream: StreamId) -> int:
        """Return the bytes queued on `stream`."""
        ...

    def forget(self, stream: StreamId) -> None:
        """Drop a stream that its user has closed."""
        ...


def error_of(code: str, message: str) -> OrcaError:
    """Rebuild the error that a peer sent; an unknown code gives a plain OrcaError."""
    return error_classes().get(code, OrcaError)(message)


class MeshStream(trio.abc.HalfCloseableStream):
    """A byte stream to a handler on a peer; one task may send while another receives.

    The `__cause__` of a trio.BrokenResourceError is an OrcaError: the peer's error, or the loss of the connection.
    """

    def __init__(self, number: StreamId, carrier: StreamConnection) -> None:
        self.number = number
        self.over = trio.Event()
        """Set when nothing more can be sent."""
        self.keeps_unread_data = False
        """Whether what arrived before an abort can still be read, as it can from a TCP socket."""
        self._connection = carrier
        self._arrived: deque[bytes] = deque()
        self._changed = trio.Event()
        self._room = trio.Event()
        self._since_turn = 0
        """Bytes sent since the last yield to other tasks."""
        self._sink: Callable[[bytes], None] | None = None
        self._sink_error: OrcaError | None = None
        self._is_finished = False
        self._is_closed = False
        self._read_error: OrcaError | None = None
        self._send_error: OrcaError | None = None

    # ------------------------------------------------------------------ connection callbacks

    def arrived(self, data: bytes) -> None:
        """Deliver received data."""
        if self._sink is not None:
            self._deliver(data)
        else:
            self._arrived.append(data)
            self._changed.set()

    def finished(self) -> None:
        """Mark the end of the incoming data."""
        self._is_finished = True
        self._changed.set()

    def stopped(self, error: OrcaError) -> None:
        """Mark that the peer has stopped reading."""
        self._send_error = error
        self._room.set()
        self.over.set()

    def broke(self, error: OrcaError) -> None:
        """Abort both directions and discard unread data, unless the stream `keeps_unread_data`."""
        self._read_error = error
        if not self.keeps_unread_data:
            self._arrived.clear()
        self._changed.set()
        self.stopped(error)

    def on_writable(self) -> None:
        """Wake a blocked sender."""
        self._room.set()

    # ------------------------------------------------------------------ stream interface

    @property
    def has_unsent_bytes(self) -> bool:
        """Whether an abort would discard data that was sent."""
        return self._connection.queued(self.number) > 0

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Queue `data`, blocking while the send queue is full. Raises trio.BrokenResourceError."""
        self._check_sending()
        queued = self._connection.send(self.number, bytes(data))
        self._since_turn += len(data)
        if queued > self._connection.queue_bytes:
            self._since_turn = 0
            await self._wait_for_room()
        elif self._since_turn > self._connection.queue_bytes:
            self._since_turn = 0
            await trio.lowlevel.checkpoint()
        else:
            # Yielding for every chunk would cost as much as sending it.
            await trio.lowlevel.checkpoint_if_cancelled()

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until the send queue has space."""
        await trio.lowlevel.checkpoint()
        await self._wait_for_room()

    async def _wait_for_room(self) -> None:
        while self._connection.queued(self.number) > self._connection.queue_bytes:
            self._room = trio.Event()
            await self._room.wait()
        self._check_sending()

    def _check_sending(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("this stream was closed locally")
        if self._send_error is not None:
            raise trio.BrokenResourceError(self._send_error.message) from self._send_error

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Receive data, by default up to 256 KiB; empty at end of stream. Raises trio.BrokenResourceError."""
        if self._arrived:
            await trio.lowlevel.checkpoint()
        while not self._arrived:
            if self._is_closed:
                raise trio.ClosedResourceError("this stream was closed locally")
            if self._read_error is not None:
                raise trio.BrokenResourceError(self._read_error.message) from self._read_error
            if self._is_finished:
                await trio.lowlevel.checkpoint()
                return b""
            self._changed = trio.Event()
            await self._changed.wait()
        data = self._take(max_bytes or RECEIVE_BYTES)
        self._connection.post(Consumed(stream=self.number, count=len(data)))
        return data

    async def receive_into(self, sink: Callable[[bytes], None]) -> None:
        """Pass data to `sink` synchronously as it arrives, until end of stream.

        This saves a task switch on latency-critical streams; `sink` must be quick and must not block. Raises
        trio.BrokenResourceError, or any OrcaError from `sink`.
        """
        self._sink = sink
        try:
            while self._arrived and self._sink_error is None:
                self._deliver(self._arrived.popleft())
            while self._sink_error is None and not (self._is_finished or self._is_closed or self._read_error):
                self._changed = trio.Event()
                await self._changed.wait()
        finally:
            self._sink = None
        if self._sink_error is not None:
            raise self._sink_error
        if self._read_error is not None:
            raise trio.BrokenResourceError(self._read_error.message) from self._read_error

    def _deliver(self, data: bytes) -> None:
        assert self._sink is not None, "no sink is set"
        if self._sink_error is not None:
            return  # `receive_into` has not seen the error yet
        try:
            self._sink(data)
        except OrcaError as error:
            self._sink_error = error
            self._changed.set()
        else:
            self._connection.post(Consumed(stream=self.number, count=len(data)))

    def _take(self, bytes_max: int) -> bytes:
        data = self._arrived.popleft()
        if len(data) > bytes_max:
            self._arrived.appendleft(data[bytes_max:])
            return data[:bytes_max]
        if not self._arrived or len(data) + len(self._arrived[0]) > bytes_max:
            return data
        parts, size = [data], len(data)
        while self._arrived and size + len(self._arrived[0]) <= bytes_max:
            parts.append(self._arrived.popleft())
            size += len(parts[-1])
        return b"".join(parts)

    async def send_eof(self) -> None:
        """Half-close the stream after the queued data."""
        self._check_sending()
        self._connection.post(End(stream=self.number))
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Close the stream: queued data is still sent, incoming data is dropped."""
        self.release()
        await trio.lowlevel.checkpoint()

    def release(self) -> None:
        """Close like `aclose`, without a checkpoint."""
        if not self._is_closed:
            self._close()
            self._connection.post(Release(stream=self.number))
            self._connection.forget(self.number)

    def abort(self, error: OrcaError) -> None:
        """Reset the stream immediately and send `error` to the peer."""
        if not self._is_closed:
            self._close()
            self._connection.post(Abort(stream=self.number, code=error.code, message=error.message))
            self._connection.forget(self.number)

    def _close(self) -> None:
        self._is_closed = True
        self._arrived.clear()
        self._changed.set()
        self._room.set()
        self.over.set()
