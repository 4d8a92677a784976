"""Send scheduling: control frames first, then streams by priority, round-robin within each."""

from collections import deque
from collections.abc import Iterable
from typing import Final

from node.mesh.session.framing import DATA_BYTES_MAX, HEAD, Kind, Priority
from node.mesh.session.streams import Stream

URGENT_RUN: Final = 16
"""After this many consecutive urgent frames, a lower priority gets one, to prevent starvation."""
INTERACTIVE_RUN: Final = 4
"""After this many consecutive interactive frames, a bulk stream gets one."""


class SendScheduler:
    """The pending control frames and a queue of sendable streams for each priority."""

    def __init__(self, queue_bytes: int) -> None:
        self.credit = 0
        """The remaining connection window, which covers all non-urgent streams."""
        self.is_open = False
        """Whether the peer's HELLO has arrived, so that streams may send."""
        self.reply_bytes = 0
        """Bytes of unsent replies to the peer's frames."""
        self._queue_bytes = queue_bytes
        self._control: list[bytes] = []
        self._ready: tuple[deque[Stream], deque[Stream], deque[Stream]] = (deque(), deque(), deque())
        self._urgent_run = 0
        self._interactive_run = 0

    @property
    def has_control(self) -> bool:
        """Whether a control frame is pending."""
        return bool(self._control)

    @property
    def has_output(self) -> bool:
        """Whether `collect` would produce a frame."""
        urgent, interactive, bulk = self._ready
        return bool(self._control or urgent or (self.credit > 0 and (interactive or bulk)))

    def send_control(self, frame: bytes) -> None:
        """Queue a locally initiated control frame."""
        if frame:
            self._control.append(frame)

    def send_reply(self, frame: bytes) -> None:
        """Queue a control frame in reply to the peer; it counts towards the reply limit."""
        self.reply_bytes += len(frame)
        self._control.append(frame)

    def queue(self, stream: Stream, data: bytes) -> None:
        """Queue `data` on `stream`."""
        stream.queue.append(memoryview(data))
        stream.queued += len(data)
        self.schedule(stream)

    def schedule(self, stream: Stream) -> None:
        """Schedule `stream` if it has both data and credit."""
        if not stream.is_ready and stream.queue and stream.credit > 0:
            stream.is_ready = True
            self._ready[stream.priority].append(stream)

    def clear(self, stream: Stream) -> None:
        """Discard the queued data of `stream`."""
        stream.queue.clear()
        stream.queued = 0
        if stream.is_ready:
            stream.is_ready = False
            self._ready[stream.priority].remove(stream)

    def collect_control(self, parts: list[bytes | memoryview]) -> None:
        """Move the control frames to `parts`."""
        parts += self._control
        self._control.clear()
        self.reply_bytes = 0

    def collect(self, parts: list[bytes | memoryview], bytes_max: int) -> Iterable[Stream]:
        """Move about `bytes_max` bytes of frames to `parts`; yield streams that are empty or have space again."""
        self.collect_control(parts)
        left = bytes_max
        while left > 0 and (stream := self._next()) is not None:
            queued = stream.queued
            left -= self._emit_frame(stream, parts, min(left, DATA_BYTES_MAX))
            if not stream.queued or queued * 2 > self._queue_bytes >= stream.queued * 2:
                yield stream

    def _next(self) -> Stream | None:
        urgent, interactive, bulk = self._ready
        may_others = self.credit > 0 and bool(interactive or bulk)
        if urgent and not (may_others and self._urgent_run >= URGENT_RUN):
            self._urgent_run += 1
            return urgent.popleft()
        if not may_others:
            return None
        self._urgent_run = 0
        if interactive and not (bulk and self._interactive_run >= INTERACTIVE_RUN):
            self._interactive_run += 1
            return interactive.popleft()
        self._interactive_run = 0
        return bulk.popleft()

    def _emit_frame(self, stream: Stream, parts: list[bytes | memoryview], bytes_max: int) -> int:
        """Emit one DATA frame, reschedule `stream` if it has more, and return the frame size."""
        size = min(bytes_max, stream.queued, stream.credit)
        if stream.priority is not Priority.URGENT:
            size = min(size, self.credit)
            self.credit -= size
        stream.credit -= size
        stream.queued -= size
        parts.append(HEAD.pack(Kind.DATA, stream.priority, stream.id, size))
        left = size
        while left:
            first = stream.queue[0]
            if len(first) <= left:
                parts.append(stream.queue.popleft())
                left -= len(first)
            else:
                parts.append(first[:left])
                stream.queue[0] = first[left:]
                left = 0
        stream.is_ready = False
        self.schedule(stream)
        return size + HEAD.size

    def check_invariants(self, streams: Iterable[Stream]) -> None:
        """Assert that the queues hold exactly the streams that can send."""
        assert self.credit >= 0
        lined = [stream for line in self._ready for stream in line]
        known = list(streams)
        for stream in known:
            assert stream.queued == sum(map(len, stream.queue)), f"stream {stream.id}"
            assert stream.is_ready == (stream.queued > 0 and stream.credit > 0), f"stream {stream.id}"
            assert stream.is_ready == any(one is stream for one in lined), f"stream {stream.id}"
        assert len(lined) == sum(stream.is_ready for stream in known)
