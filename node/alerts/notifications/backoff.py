"""Rate limit and retry backoff for a channel. No I/O."""

from typing import Final

from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

INTERVAL_S: Final = 10.0
"""The minimum time between messages to a channel. Notifications in between are batched."""
RETRY_S: Final = 5.0
RETRY_S_MAX: Final = 300.0
_RETRY: Final = Backoff(first_s=RETRY_S, max_s=RETRY_S_MAX, jitter=(0.5, 1.0))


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
        self._not_before = Instant(now + _RETRY.delay_s(self.failures, self._rng.random()))
        self.failures += 1
