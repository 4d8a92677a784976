"""A token bucket rate limiter."""

from orca.model.units import Instant


class TokenBucket:
    """Starts with `burst` tokens and refills at `per_s` per second, up to `burst`."""

    def __init__(self, per_s: float, burst: float, now: Instant) -> None:
        self._per_s = per_s
        self._burst = burst
        self._tokens = burst
        self._filled_at = now

    def take(self, count: int, now: Instant) -> bool:
        """Take `count` tokens if they are available, and return whether they were."""
        elapsed_s = max(0.0, now - self._filled_at)
        self._tokens = min(self._burst, self._tokens + elapsed_s * self._per_s)
        self._filled_at = now
        if self._tokens < count:
            return False
        self._tokens -= count
        return True
