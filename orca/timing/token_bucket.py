"""A token bucket rate limiter. No I/O."""


class TokenBucket:
    """Starts with `burst` tokens and refills at `per_s` a second, up to `burst`. `now` is monotonic, in seconds."""

    __slots__ = ("_burst", "_filled_at", "_per_s", "_tokens")

    def __init__(self, per_s: float, burst: float, now: float) -> None:
        self._per_s = per_s
        self._burst = burst
        self._tokens = burst
        self._filled_at = now

    def take(self, now: float, count: int = 1, *, reserved_share: float = 0.0) -> bool:
        """Take `count` tokens if that leaves `reserved_share` of the burst, and return whether it did."""
        self._refill(now)
        if self._tokens < count + reserved_share * self._burst:
            return False
        self._tokens -= count
        return True

    def charge(self, now: float, count: int = 1) -> None:
        """Take `count` tokens for something that has already happened, or else what is left."""
        self._refill(now)
        self._tokens = max(0.0, self._tokens - count)

    def wait_s(self, now: float, count: int = 1) -> float:
        """Return the seconds until `count` tokens are available."""
        self._refill(now)
        return max(0.0, count - self._tokens) / self._per_s

    def is_full(self, now: float) -> bool:
        """Return whether the bucket has refilled completely."""
        self._refill(now)
        return self._tokens >= self._burst

    def _refill(self, now: float) -> None:
        self._tokens = min(self._burst, self._tokens + max(0.0, now - self._filled_at) * self._per_s)
        self._filled_at = now
