"""Exponential backoff for restarting the model's process. No I/O."""

from typing import Final

from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

FIRST_S: Final = 1.0
_RESTART: Final = Backoff(first_s=FIRST_S, max_s=300.0, jitter=(0.9, 1.1))


class RestartBackoff:
    """Tracks consecutive crashes and the resulting delay."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._not_before = Instant(0.0)
        self._deaths = 0
        self.reason = ""
        """The reason for the last crash."""

    def wait_s(self, now: Instant) -> float:
        """Return the seconds until the next start is allowed."""
        return max(0.0, self._not_before - now)

    def record_success(self) -> None:
        """Reset the backoff after a success."""
        self._deaths, self.reason = 0, ""

    def record_crash(self, now: Instant, reason: str) -> None:
        """Record a crash and double the delay."""
        self._not_before = Instant(now + _RESTART.delay_s(self._deaths, self._rng.random()))
        self._deaths += 1
        self.reason = reason
