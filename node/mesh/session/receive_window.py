"""Receive-side flow control: the peer's credit and window updates."""

from collections.abc import Mapping

from node.mesh.session.effects import Arrived, Effect
from node.mesh.session.framing import SESSION, Kind, Priority, StreamId, encode
from node.mesh.session.limits import Limits
from node.mesh.session.streams import Stream
from orca.errors import PeerProtocolError


class DataCoalescer:
    """Joins consecutive DATA fragments of one stream, so that they are copied and delivered once.

    Must be empty after each session step, because the fragments point into a reused buffer.
    """

    def __init__(self) -> None:
        self._stream = SESSION
        self._pieces: list[bytes | memoryview] = []

    def add(self, stream: StreamId, data: bytes | memoryview, effects: list[Effect]) -> None:
        """Add a fragment for `stream`."""
        if stream != self._stream:
            self.flush(effects)
            self._stream = stream
        self._pieces.append(data)

    def flush(self, effects: list[Effect]) -> None:
        """Emit the pending fragments as one `Arrived` effect."""
        if self._pieces:
            effects.append(Arrived(stream=self._stream, data=b"".join(self._pieces)))
            self._pieces.clear()


class ReceiveWindow:
    """Accounting of the credit granted to the peer, for the connection and for each stream."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._allowance = limits.connection_bytes
        self._owed = 0
        self._spare = limits.spare_bytes
        self._owing: dict[StreamId, None] = {}

    @property
    def has_output(self) -> bool:
        """Whether `windows` would produce a frame."""
        return bool(self._owing) or self._owes_session()

    def _owes_session(self) -> bool:
        return self._owed > 0 and self._owed >= self._allowance

    def spend(self, flags: int, size: int) -> None:
        """Charge received bytes to the connection window. Raises PeerProtocolError if they exceed it."""
        if flags != Priority.URGENT:
            if size > self._allowance:
                raise PeerProtocolError("peer exceeded the connection window")
            self._allowance -= size

    def refund(self, flags: int, size: int) -> None:
        """Mark charged bytes as due to be credited back to the connection window."""
        if flags != Priority.URGENT:
            self._owed += size

    def arrive(self, stream: Stream, flags: int, size: int) -> None:
        """Charge received bytes to `stream`. Raises PeerProtocolError if it may not receive them."""
        if stream.is_finished or size > stream.allowance or flags != stream.priority:
            raise PeerProtocolError(f"peer sent data that stream {stream.id} does not allow")
        stream.allowance -= size
        stream.unread += size

    def take(self, stream: Stream, count: int) -> None:
        """Record that the user consumed `count` bytes."""
        assert 0 <= count <= stream.unread, f"consumed {count} of {stream.unread} unread bytes"
        stream.unread -= count
        self.refund(stream.priority, count)
        if not stream.is_finished:
            stream.owed += count
            if stream.owed * 2 >= self._limits.stream_bytes + stream.grown:
                self._owing[stream.id] = None

    def _grow(self, stream: Stream) -> None:
        """Grow an active window up to fourfold, capped at a fraction of the spare capacity."""
        window = self._limits.stream_bytes + stream.grown
        more = max(0, min(4 * window, self._limits.stream_bytes_max, self._spare // 8) - window)
        self._spare -= more
        stream.grown += more
        stream.owed += more

    def forgo(self, stream: Stream) -> None:
        """Cancel the window update of a stream that the peer has closed."""
        self._owing.pop(stream.id, None)

    def drop(self, stream: Stream) -> None:
        """Discard a stream's unread data and release its window."""
        self.forgo(stream)
        self.refund(stream.priority, stream.unread)
        self._spare += stream.grown
        stream.unread = stream.grown = 0

    def clear(self) -> None:
        """Cancel all window updates when the session closes."""
        self._owing.clear()
        self._owed = 0

    def windows(self, streams: Mapping[StreamId, Stream], parts: list[bytes | memoryview]) -> None:
        """Append the pending WINDOW frames to `parts`."""
        if self._owes_session():
            parts.append(encode(Kind.WINDOW, SESSION, self._owed.to_bytes(4, "big")))
            self._allowance += self._owed
            self._owed = 0
        for number in self._owing:
            stream = streams[number]
            self._grow(stream)
            parts.append(encode(Kind.WINDOW, number, stream.owed.to_bytes(4, "big")))
            stream.allowance += stream.owed
            stream.owed = 0
        self._owing.clear()

    def check_invariants(self, streams: Mapping[StreamId, Stream]) -> None:
        """Assert that the credit accounting is consistent."""
        unread = 0
        for stream in streams.values():
            assert stream.allowance >= 0
            unread += stream.unread if stream.priority is not Priority.URGENT else 0
            if not stream.is_released:
                held, whole = stream.allowance + stream.unread + stream.owed, self._limits.stream_bytes + stream.grown
                assert held == whole or (stream.is_finished and held <= whole), f"{stream.id}: {held} of {whole}"
        assert self._allowance + self._owed + unread == self._limits.connection_bytes
        assert self._spare + sum(stream.grown for stream in streams.values()) == self._limits.spare_bytes
        assert all(number in streams for number in self._owing)
