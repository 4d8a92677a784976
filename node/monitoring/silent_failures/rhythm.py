"""Tell when something that happened regularly has stopped. No I/O."""

from dataclasses import dataclass
from itertools import pairwise
from typing import Final

BEATS_MIN: Final = 3
BEATS_MAX: Final = 20
BURST_MS: Final = 1500
"""Occurrences within this time are one beat, because a burst does not show that more will follow."""
PAUSE_FACTOR: Final = 4
PATIENCE_MS_MIN: Final = 25_000


@dataclass(frozen=True)
class Rhythm:
    """The last times at which something happened, oldest first."""

    beats_ms: tuple[int, ...] = ()

    def with_beat(self, at_ms: int) -> Rhythm:
        """Return the rhythm after another occurrence."""
        if self.beats_ms and abs(at_ms - self.beats_ms[-1]) < BURST_MS:
            return self
        return Rhythm((*self.beats_ms[1 - BEATS_MAX :], at_ms))

    @property
    def is_regular(self) -> bool:
        """Whether there were enough beats to expect another."""
        return len(self.beats_ms) >= BEATS_MIN

    def has_stopped(self, cause_ms: int, delay_ms_max: int, now_ms: int) -> bool:
        """Return whether it went on until `cause_ms`, stopped within `delay_ms_max`, and is long overdue by now."""
        if not self.is_regular:
            return False

        longest_pause_ms = max(later - earlier for earlier, later in pairwise(self.beats_ms))
        last_ms = self.beats_ms[-1]
        overdue_ms = last_ms + max(PATIENCE_MS_MIN, PAUSE_FACTOR * longest_pause_ms)
        return last_ms - delay_ms_max <= cause_ms <= overdue_ms <= now_ms
