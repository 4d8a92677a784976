"""Find a process that logged a new stack trace, and then stopped logging its usual work. No I/O."""

import re
from collections.abc import Sequence
from typing import Final

from node.monitoring.silent_failures.rhythm import BEATS_MAX, Rhythm

LINES_MAX: Final = 300
"""A larger batch is skipped, so that a busy log costs nothing."""
CHARACTERS_MAX: Final = 300
WORDS_MAX: Final = 8
MESSAGES_MAX: Final = 64
FRAMES_MAX: Final = 512
TRACE_MS: Final = 1000
"""The lines of one stack trace are written within this time."""
STALLED_MS_MIN: Final = 30_000
_FRAME: Final = re.compile(r'File \\?"[^"]+", line \d+|(?:^\s|^#\d|\\n\s|\bat ).{0,160}?\w\.[a-z]{2,5}[:(]\d+')
_THREAD_END: Final = re.compile(
    r"Exception in thread|exception was never retrieved|terminated with exception|^thread .{1,80} panicked"
)
"""How Python, the JVM, asyncio, Ruby and Rust begin the trace of an error that has ended a thread or task."""
_WORD: Final = re.compile(r"(?<![\w@./=-])[^\W\d_]{2,}(?![\w@/-]|\.\w)")
"""A word that is not part of a value, such as an ID, a path or an address."""
_REQUEST: Final = re.compile(r"\b(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS|HTTP)\b")


class WorkLog:
    """The output of one process. It is expected to do the work of its `predecessor` in the same service."""

    def __init__(self, started_ms: int, predecessor: WorkLog | None = None) -> None:
        self.started_ms = started_ms
        self.messages: dict[str, Rhythm] = {} if predecessor is None else dict(predecessor.messages)
        self._frames: set[int] = set()
        self._trace_ms: int | None = None
        self._thread_end_ms = 0
        self._has_lost_thread = False
        self._last_line_ms = 0

    @property
    def has_trace(self) -> bool:
        """Whether it has logged a stack trace, without which it never counts as stalled."""
        return self._trace_ms is not None

    def add(self, times_ms: Sequence[int], texts: Sequence[str]) -> None:
        """Take the next lines."""
        if len(texts) > LINES_MAX:
            self.messages.clear()  # a message among the skipped lines would seem to have stopped
            self._last_line_ms = times_ms[-1]
            return

        for at_ms, text in zip(times_ms, texts, strict=True):
            self._last_line_ms = at_ms
            # Requests come and go as clients please, and an earlier process may have ended with a stack trace.
            if at_ms >= self.started_ms - TRACE_MS and not _REQUEST.search(text, 0, CHARACTERS_MAX):
                self._add_line(at_ms, text[:CHARACTERS_MAX])

    def _add_line(self, at_ms: int, text: str) -> None:
        if _THREAD_END.search(text):
            self._thread_end_ms = at_ms

        if frame := _FRAME.search(text):
            self._add_frame(at_ms, hash(frame[0]))
        elif at_ms - self._thread_end_ms > TRACE_MS:
            self._add_message(at_ms, " ".join(_WORD.findall(text)[:WORDS_MAX]))

    def _add_frame(self, at_ms: int, frame: int) -> None:
        if frame in self._frames or len(self._frames) >= FRAMES_MAX:
            return
        self._frames.add(frame)

        # A later error must not end the alert for a thread that is still dead.
        if not self.stalled_ms(at_ms, is_server=True):
            self._trace_ms = at_ms
            self._has_lost_thread = at_ms - self._thread_end_ms <= TRACE_MS

    def _add_message(self, at_ms: int, message: str) -> None:
        if message not in self.messages and len(self.messages) >= MESSAGES_MAX:
            by_frequency = sorted(self.messages.items(), key=lambda item: len(item[1].beats_ms))
            self.messages = dict(by_frequency[MESSAGES_MAX // 2 :])
        self.messages[message] = self.messages.get(message, Rhythm()).with_beat(at_ms)

    def stalled_ms(self, now_ms: int, *, is_server: bool) -> int:
        """Return the time since the stack trace that ended its work, or 0. A server may just have lost its clients."""
        if self._trace_ms is None or now_ms - self._trace_ms < STALLED_MS_MIN:
            return 0

        usual = [rhythm for rhythm in self.messages.values() if rhythm.is_regular]
        stopped = [rhythm for rhythm in usual if rhythm.has_stopped(self._trace_ms, TRACE_MS, now_ms)]
        is_silent_worker = not is_server and self._last_line_ms <= self._trace_ms + TRACE_MS
        if self._has_lost_thread:
            is_stalled = bool(stopped) or (is_silent_worker and not usual)
        else:
            # The error may have been handled, so it takes a long habit and complete silence.
            is_stalled = is_silent_worker and any(len(rhythm.beats_ms) >= BEATS_MAX // 2 for rhythm in stopped)
        return now_ms - self._trace_ms if is_stalled else 0
