"""Judge whether one part of replication is too slow, by the time that its recent steps have taken. No I/O.

A step, such as taking or sending a snapshot, is *late* once it has outlasted its limit. Data extends that limit,
because a large write takes its time on any node: a part that is busy with the project's own work is not slow. One late
step is a hiccup, and one quick step is no recovery, so the verdict outlasts both.
"""

import math
from typing import Final

STEP_S_MAX: Final = 900.0
"""No data extends a step beyond this. A disk's work may be another project's, which must not hide a hang for good."""
LASTING_S: Final = 5.0
"""A part is slow once its steps have been late for this long."""
REMEMBERED_S: Final = 8.0
QUICK_STEPS: Final = 2
"""It has recovered when no step was late for `REMEMBERED_S`, or when this many wrote within half their time."""


class Pace:
    """The steps of one part, one at a time. Each may take `limit_s`, and longer while it moves `bytes_per_s`."""

    def __init__(self, limit_s: float, bytes_per_s: float = math.inf) -> None:
        self._limit_s = limit_s
        self._bytes_per_s = bytes_per_s
        self._began_at = math.inf
        self._due_at = math.inf
        self._late_since = math.inf
        self._late_until = -math.inf
        self._quick_steps = 0

    def begin(self, now: float) -> None:
        """Record that a step has begun."""
        self._began_at = now
        self._due_at = now + self._limit_s

    def on_data(self, size_bytes: int) -> None:
        """Record that the present step has moved some data."""
        self._due_at = min(self._due_at + size_bytes / self._bytes_per_s, self._began_at + STEP_S_MAX)

    def end(self, now: float, *, has_written: bool) -> None:
        """Record that the step has succeeded. One that had nothing to write is quick even on a slow disk."""
        if now >= self._due_at:
            self._late_since, self._late_until = self._late_span(now)
            self._quick_steps = 0
        elif has_written and 0 <= now - self._began_at <= self._due_at - now:
            self._quick_steps += 1
        self.abandon()

    def abandon(self) -> None:
        """Forget a step that has failed. It says nothing about speed."""
        self._began_at = math.inf
        self._due_at = math.inf

    def is_busy(self, now: float) -> bool:
        """Return whether the present step takes long, but only because of its data."""
        return self._began_at + self._limit_s <= now < self._due_at

    def is_slow(self, now: float) -> bool:
        """Return whether the steps have been late for a while, and have not recovered."""
        since, until = self._late_span(now)
        return until - since >= LASTING_S

    def _late_span(self, now: float) -> tuple[float, float]:
        """Return from when until when the steps have been late. The span is empty if they have recovered."""
        if now >= self._due_at:
            return self._late_since if self._is_remembered(self._due_at) else self._due_at, now
        return (self._late_since, self._late_until) if self._is_remembered(now) else (now, now)

    def _is_remembered(self, at: float) -> bool:
        return self._quick_steps < QUICK_STEPS and at - self._late_until < REMEMBERED_S
