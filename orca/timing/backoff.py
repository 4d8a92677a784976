"""Exponential backoff with jitter. No I/O."""

from typing import Final, NamedTuple

_STEPS_MAX: Final = 30
"""Keeps the power finite after any number of failures."""


class Backoff(NamedTuple):
    """A delay that starts at `first_s` and grows up to `max_s`. It is then multiplied by a factor within `jitter`."""

    first_s: float
    max_s: float
    growth: float = 2.0
    jitter: tuple[float, float] = (1.0, 1.0)

    def delay_s(self, step: int, chance: float = 0.0) -> float:
        """Return the delay after it has grown `step` times. `chance` is a random number in [0, 1)."""
        low, high = self.jitter
        return min(self.max_s, self.first_s * self.growth ** min(step, _STEPS_MAX)) * (low + (high - low) * chance)

    def after_s(self, previous_s: float) -> float:
        """Return the delay that follows `previous_s`, which is 0 before the first. It has no jitter."""
        return min(self.max_s, previous_s * self.growth or self.first_s)
