"""Limit what a project's rounds write to the disk over a long time. No I/O; shared with the simulator.

An import or a busy quarter of an hour runs at full speed. Only writes that go on and on are slowed, and then concurrent
requests still share the rounds.
"""

import math
from typing import Final

from orca.model.failover.reports import WEAR_BYTES_PER_HOUR
from orca.timing.token_bucket import TokenBucket

BYTES_PER_S: Final = WEAR_BYTES_PER_HOUR / 3600
ROUND_BYTES_MAX: Final = 2 * 2**20
"""The most that one round counts for. The rest is the app's own data or another project's, which no limit saves."""
INTERVAL_S_MAX: Final = 0.04
"""Rounds are never held further apart than this, so that the app stays usable whatever they cost."""
REMEMBERED_S: Final = 60.0


class WearLimit:
    """The bytes that rounds may still write at full speed."""

    def __init__(self, now: float) -> None:
        self._allowance = TokenBucket(BYTES_PER_S, WEAR_BYTES_PER_HOUR, now)
        self.next_round_at = -math.inf
        self._slowed_at = -math.inf

    def on_round(self, written_bytes: int, began_at: float, now: float) -> None:
        """Record a round that has just ended."""
        counted_bytes = min(written_bytes, ROUND_BYTES_MAX)
        self._allowance.charge(now, counted_bytes)
        wait_s = self._allowance.wait_s(now, counted_bytes)  # the next round is likely to cost the same
        self.next_round_at = min(now + wait_s, began_at + INTERVAL_S_MAX)
        if self.next_round_at > now:
            self._slowed_at = now

    def has_slowed(self, now: float) -> bool:
        """Return whether it has recently held rounds back."""
        return now - self._slowed_at < REMEMBERED_S
