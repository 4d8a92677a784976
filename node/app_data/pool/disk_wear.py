"""Estimate how much a member's snapshots write to its disk in a day. No I/O."""

from collections import deque
from typing import Final

PERIOD_S: Final = 30.0
"""How often the estimate changes. It is gossiped to every node."""
PERIODS_KEPT: Final = 20
_DAY_S: Final = 86_400
_NEGLIGIBLE_BYTES: Final = 10**8


class DiskWear:
    """Averages the writes of the last ten minutes."""

    def __init__(self) -> None:
        self.total_bytes = 0
        self._totals: deque[tuple[float, int]] = deque(maxlen=PERIODS_KEPT + 1)
        """The time and the total at the beginning of each period."""

    def add(self, size_bytes: int) -> None:
        """Count bytes that were written."""
        self.total_bytes += size_bytes

    def daily_bytes(self, now: float) -> int:
        """Return the estimate with two significant digits, or 0 if it is negligible. Call it regularly."""
        # The periods of all members begin together, so that their node gossips one report for them.
        if not self._totals or now // PERIOD_S > self._totals[-1][0] // PERIOD_S:
            self._totals.append((now, self.total_bytes))

        first_at, first_bytes = self._totals[0]
        last_at, last_bytes = self._totals[-1]
        if last_at - first_at < PERIOD_S:
            return 0
        daily_bytes = int((last_bytes - first_bytes) / (last_at - first_at) * _DAY_S)
        if daily_bytes < _NEGLIGIBLE_BYTES:
            return 0
        return round(daily_bytes, 2 - len(str(daily_bytes)))
