"""Decide how long a held response waits, and remember whether responses have waited long. No I/O.

A response waits for all earlier writes, which may include gigabytes of another user's. It fails only when nothing
progresses, because a limit on the total time would fail every response for as long as such a backlog lasts.
"""

import math
from typing import Final

from orca.model.failover.reports import HoldDelay

SLOW_S: Final = 5.0
REMEMBERED_S: Final = 120.0
"""Long enough for an alert about the errors or the latency to find the cause."""
LOOKS_PER_TIMEOUT: Final = 4


class RecentDelays:
    """The last times at which a project's responses were slow, and at which one failed."""

    def __init__(self) -> None:
        self.slow_at = -math.inf
        self.timed_out_at = -math.inf

    def worst(self, now: float) -> HoldDelay:
        """Return what the owner reports."""
        if now - self.timed_out_at < REMEMBERED_S:
            return HoldDelay.TIMED_OUT
        return HoldDelay.SLOW if now - self.slow_at < REMEMBERED_S else HoldDelay.NONE


class Patience:
    """The wait of one response, which began at `now` and ends after `timeout_s` without progress."""

    def __init__(self, timeout_s: float, delays: RecentDelays, now: float) -> None:
        self._timeout_s = timeout_s
        self._delays = delays
        self._began_at = now
        self._progress_at = now
        self.look_every_s = min(1.0, timeout_s / LOOKS_PER_TIMEOUT)

    @property
    def deadline(self) -> float:
        """When the response fails, unless there is progress before."""
        return self._progress_at + self._timeout_s

    def look(self, progress_at: float, now: float) -> bool:
        """Record when a standby last received data; return whether that has moved the deadline."""
        if progress_at <= self._progress_at:
            return False
        self._progress_at = progress_at
        if now - self._began_at >= SLOW_S:
            self._delays.slow_at = now
        return True

    def on_unconfirmed(self, now: float) -> None:
        """Record that the wait has ended without a confirmation. The ingress gives up a moment before the owner."""
        if now >= self.deadline - self.look_every_s:
            self._delays.timed_out_at = now
