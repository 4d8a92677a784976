"""A Lamport clock (Lamport 1978), which orders events without physical time."""

from typing import Final

LTIME_MAX: Final = 2**63 - 1
"""Higher times are rejected, so that incrementing one never overflows the 64 bits on the wire."""
LTIME_JUMP_MAX: Final = 2**40
"""Larger jumps are rejected, so that a few packets cannot exhaust the clock.

This is more than a million events per second for twelve days.
"""


class LamportClock:
    """A counter that stays ahead of every time that it has seen. Starts at 1."""

    def __init__(self) -> None:
        self._time = 1

    @property
    def time(self) -> int:
        """The time that the next local message will carry."""
        return self._time

    def is_credible(self, ltime: int) -> bool:
        """Return whether `ltime` is an acceptable time from a peer."""
        return 0 <= ltime <= min(LTIME_MAX, self._time + LTIME_JUMP_MAX)

    def witness(self, ltime: int) -> None:
        """Advance past `ltime`, which must be credible."""
        assert self.is_credible(ltime), f"time {ltime} was not validated; the clock is at {self._time}"
        self._time = max(self._time, ltime + 1)

    def stamp(self) -> int:
        """Return the time for a new local message and advance the clock."""
        ltime = self._time
        self._time += 1
        return ltime
