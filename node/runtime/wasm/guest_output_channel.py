"""Pass a guest's output from its thread to the task that responds to the client.

A short response is handed over once, when the guest finishes. A long one is streamed, blocking the guest while
`WAITING_BYTES_MAX` are buffered. Memory use is therefore bounded, and a client that stops reading stalls the guest
until its deadline.
"""

import contextlib
import threading
from collections.abc import Callable
from typing import Final, Protocol

import trio

from node.runtime.wasm.guest_threads import TICK_S, Call, Outcome
from node.runtime.wasm.wagi import Headers, Request, Response

STREAM_BYTES_MIN: Final = 256 * 1024
"""Responses up to this size are fully buffered and get a Content-Length."""

WAITING_BYTES_MAX: Final = 1024 * 1024


class Sink:
    """A bounded byte queue from one guest thread to one task."""

    def __init__(self, call: Call, token: trio.lowlevel.TrioToken) -> None:
        self._call = call
        self._token = token
        self._lock = threading.Lock()
        self._room = threading.Condition(self._lock)
        self._chunks: list[bytes] = []
        self._waiting = 0
        self.outcome: Outcome | None = None
        self.head: Response | None = None
        """Set by guests that provide the response head separately from their output."""
        self.trailers: Headers = []
        self.is_complete = False
        """Whether the response has ended, although the guest may still run."""
        self.written_bytes = 0
        self._has_news = False
        self._is_flushed = False
        self._is_taken = False
        self.composed: bytes | None = None
        """The whole response to an in-process request, if the guest's thread has serialized it."""
        self._wake: Callable[[], None] | None = None
        call.before_sleep = self.flush

    def write(self, piece: bytes) -> None:
        """Append output, blocking while the buffer is full unless the call must stop. Guest thread only."""
        with self._lock:
            if self._call.reason is not None:
                return
            self._chunks.append(piece)
            self._waiting += len(piece)
            self.written_bytes += len(piece)
            if self._waiting >= STREAM_BYTES_MIN:
                self._notify()
            while self._waiting >= WAITING_BYTES_MAX and not self._call.must_stop():
                self._room.wait(TICK_S)

    def begin(self, head: Response) -> None:
        """Set the response head. Guest thread only."""
        self.head, self._has_news = head, True

    def complete(self, trailers: Headers) -> None:
        """End the response. Guest thread only."""
        if self._call.reason is None:  # otherwise output may have been dropped
            self.trailers, self.is_complete, self._has_news = trailers, True, True

    def end(self, outcome: Outcome) -> None:
        """Record the guest's outcome and end the output. Guest thread only."""
        with self._lock:
            self.outcome = outcome
            self._notify()

    def flush(self) -> None:
        """Request that the buffered output be sent now. Guest thread only."""
        with self._lock:
            if self._chunks or self._has_news:
                self._is_flushed, self._has_news = True, False
                self._notify()

    def claim(self) -> bytes | None:
        """Take all output of a finished guest, or None if the event loop has started reading. Guest thread only."""
        with self._lock:
            if self._is_taken:
                return None
            self._is_taken = True
            output = b"".join(self._chunks)
            self._chunks.clear()
            return output

    def unclaim(self, output: bytes) -> None:
        """Return claimed output for the event loop to handle. Guest thread only."""
        with self._lock:
            self._chunks.insert(0, output)

    def take(self) -> tuple[bytes, bool]:
        """Take all buffered bytes and return them with whether they are the last. Event loop only."""
        with self._lock:
            taken = b"".join(self._chunks)
            self._chunks.clear()
            self._is_taken = True
            self._waiting = 0
            self._is_flushed = False
            self._room.notify()
            return taken, self.outcome is not None

    def on_ready(self, wake: Callable[[], None]) -> None:
        """Have `wake` called on the event loop when `wait` would first return. Call before the guest starts."""
        self._wake = wake

    async def wait(self) -> None:
        """Wait for a large chunk, a flush or the end of the output."""
        task = trio.lowlevel.current_task()
        is_waiting = True

        def wake() -> None:
            nonlocal is_waiting
            if is_waiting:
                is_waiting = False
                trio.lowlevel.reschedule(task)

        def abort(_raise_cancel: object) -> trio.lowlevel.Abort:
            nonlocal is_waiting
            is_waiting = False
            return trio.lowlevel.Abort.SUCCEEDED

        with self._lock:
            is_ready = self.outcome is not None or self._is_flushed or self._waiting >= STREAM_BYTES_MIN
            self._wake = None if is_ready else wake
        if is_ready:
            await trio.lowlevel.checkpoint()
            return
        await trio.lowlevel.wait_task_rescheduled(abort)

    async def wait_for_end(self) -> None:
        """Discard the output until the guest has ended."""
        while self.outcome is None:
            await self.wait()
            self.take()

    def _notify(self) -> None:
        wake, self._wake = self._wake, None
        if wake is not None:
            with contextlib.suppress(trio.RunFinishedError):
                self._token.run_sync_soon(wake)


class Handler(Protocol):
    """Runs requests for one kind of guest."""

    streams_bodies: bool
    """Whether it accepts a `Request.streamed_body`."""

    def run(self, request: Request, call: Call, sink: Sink) -> Outcome:
        """Run a guest in the calling thread, writing its output to `sink`. Never raises."""
        ...

    def read_head(self, sink: Sink, output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
        """Return the head and the start of the body, or None if more output is needed.

        Raises `MalformedOutputError`.
        """
        ...
