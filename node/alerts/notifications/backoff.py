"""Rate limit and retry backoff for a channel. No I/O."""

from typing import Final

from orca.clock_rng_ids import Rng
from orca.model.units import Instant

INTERVAL_S: Final = 10.0
"""The minimum time between messages to a channel. Notifications in between are batched."""
RETRY_S: Final = 5.0
RETRY_S_MAX: Final = 300.0


class ChannelBackoff:
    """The send schedule of one channel. The first message is sent immediately."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._not_before = Instant(0.0)
        self.failures = 0
        """Consecutive failures."""

    def wait_s(self, now: Instant) -> float:
        """Return the seconds until the next message may be sent."""
        return max(0.0, self._not_before - now)

    def sent(self, now: Instant) -> None:
        """Record a successful delivery."""
        self.failures = 0
        self._not_before = Instant(now + INTERVAL_S)

    def failed(self, now: Instant) -> None:
        """Record a failed or unconfirmed delivery."""
        pause_s = min(RETRY_S_MAX, RETRY_S * 2.0 ** min(self.failures, 10))
        self.failures += 1
        self._not_before = Instant(now + pause_s * (0.5 + self._rng.random() / 2))
