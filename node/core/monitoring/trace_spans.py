"""Distributed tracing: sample requests and buffer their spans. No I/O."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from orca.timing.clock_rng_ids import Clock, Rng

SPANS_MAX: Final = 4_096
"""Spans buffered for export, about 600 bytes each."""
_PICKED_MAX: Final = 10_000
_TRACEPARENT: Final = re.compile(rb"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(?:-.*)?")
_RECORDED: Final = 1
Field = tuple[bytes, bytes]
Attributes = dict[str, str | int]


class TraceParent(msgspec.Struct, frozen=True):
    """The calling span, parsed from a `traceparent` header."""

    trace: int
    span: int
    is_recorded: bool


class Span(msgspec.Struct, frozen=True, kw_only=True):
    """A timed operation. Times are Unix nanoseconds; `parent` is 0 for a root span."""

    name: str
    trace: int
    id: int
    parent: int
    start_ns: int
    end_ns: int
    attributes: Attributes
    is_error: bool = False
    is_server: bool = True


def read_traceparent(text: bytes) -> TraceParent | None:
    """Parse a `traceparent` header; return None if it is invalid (W3C Trace Context §3.2)."""
    found = _TRACEPARENT.fullmatch(text.strip())
    if found is None or found[1] == b"ff" or (found[1] == b"00" and len(text.strip()) != 55):
        return None
    trace, span = int(found[2], 16), int(found[3], 16)
    return TraceParent(trace, span, bool(int(found[4], 16) & _RECORDED)) if trace and span else None


class ActiveSpan(msgspec.Struct, frozen=True):
    """The span of a request in progress."""

    trace: int
    span: int
    parent: int
    start_ns: int

    def propagate(self, fields: Sequence[Field]) -> list[Field]:
        """Return the upstream request's headers, with this span as the parent."""
        own = b"00-%032x-%016x-01" % (self.trace, self.span)
        return [*(one for one in fields if one[0].lower() != b"traceparent"), (b"traceparent", own)]


class Tracer:
    """Samples and traces requests. `share` (0 to 1) is the sampling rate for requests without a trace context."""

    def __init__(self, clock: Clock, rng: Rng, share: float) -> None:
        self._clock = clock
        self._rng = rng
        self.share = share
        self._picked: set[int] = set()
        self._over: list[Span] = []
        self.dropped = 0
        """The number of discarded spans."""

    def should_sample(self, head: bytes, connection: int) -> bool:
        """Return whether to trace the request with this head on the given connection."""
        if b"traceparent:" in head or b"traceparent:" in head.lower():
            return True
        if self.share and self._rng.random() < self.share and len(self._picked) < _PICKED_MAX:
            self._picked.add(connection)
            return True
        return False

    def forget(self, connection: int) -> None:
        """Undo the sampling decision for `connection`, whose request another process handles or none traces."""
        self._picked.discard(connection)

    def begin(self, traceparent: bytes, connection: int | None = None, *, is_wanted: bool = False) -> ActiveSpan | None:
        """Start a span if the request has a sampled `traceparent`, was sampled earlier, or `is_wanted`.

        A request without a connection is sampled here. Returns None if the request is not traced.
        """
        parent = read_traceparent(traceparent) if traceparent else None
        was_picked = connection in self._picked
        if connection is None:
            was_picked = is_wanted or self._rng.random() < self.share
        else:
            self._picked.discard(connection)
        if not (was_picked if parent is None else parent.is_recorded):
            return None
        trace = self._bits(4) if parent is None else parent.trace
        return ActiveSpan(trace, self._bits(2), 0 if parent is None else parent.span, self._clock.wall() * 1_000_000)

    def end(self, one: ActiveSpan, name: str, attributes: Attributes, *, seconds: float, is_error: bool) -> None:
        """Finish a span that lasted `seconds`."""
        self.add(
            Span(
                name=name,
                trace=one.trace,
                id=one.span,
                parent=one.parent,
                start_ns=one.start_ns,
                end_ns=one.start_ns + max(0, round(seconds * 1e9)),
                attributes=attributes,
                is_error=is_error,
            )
        )

    def root_span(self, name: str, start_ms: int, end_ms: int, attributes: Attributes, *, is_error: bool) -> Span:
        """Return a root span for background work."""
        times = {"start_ns": start_ms * 1_000_000, "end_ns": max(start_ms, end_ms) * 1_000_000}
        ids = {"trace": self._bits(4), "id": self._bits(2), "parent": 0}
        return Span(name=name, attributes=attributes, is_error=is_error, is_server=False, **ids, **times)

    def add(self, span: Span) -> None:
        """Buffer `span` for export, or drop it if the buffer is full."""
        if len(self._over) < SPANS_MAX:
            self._over.append(span)
        else:
            self.dropped += 1

    def take(self) -> list[Span]:
        """Return and clear the buffered spans."""
        taken, self._over = self._over, []
        return taken

    def _bits(self, words: int) -> int:
        """Return `words` * 32 random bits, never 0."""
        found = 0
        for _ in range(words):
            found = found << 32 | int(self._rng.random() * 2**32)
        return found or 1
