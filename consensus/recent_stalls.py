"""Remember how long this node has lately been too busy to attend to Raft.

Nodes tend to be busy together. They apply the same commands, and when one fails, all the others rebuild their routes
and exchange events. Their stalls do not coincide, however: a follower that has finished its share of the work may find
the leader in the middle of its own. A stall therefore excuses silent peers for a while after it has ended.
"""

from collections import deque
from typing import Final

from orca.model.units import Instant

STALL_S: Final = 0.1
"""Shorter delays excuse nothing."""
MEMORY_S: Final = 20.0
LATE_S_MIN: Final = 0.2
"""A healthy node is sometimes late by less, which must not slow down its next election."""
LATE_S_MAX: Final = 1.0
"""A node that wakes even later may have been suspended, which says little about its peers."""


class RecentStalls:
    """The stalls of the last `MEMORY_S` seconds."""

    def __init__(self) -> None:
        self._stalls: deque[tuple[Instant, float]] = deque(maxlen=64)

    def record_apply(self, took_s: float, now: Instant) -> None:
        """Record how long it took to apply a batch of entries."""
        if took_s >= STALL_S:
            self._stalls.append((now, took_s))

    def record_wakeup(self, late_s: float, now: Instant) -> None:
        """Record how long other work kept the driver from a message or a timer."""
        if late_s >= LATE_S_MIN:
            self._stalls.append((now, min(late_s, LATE_S_MAX)))

    def longest_s(self, now: Instant) -> float:
        """Return the duration of the longest recent stall, or 0."""
        return max((duration_s for ended_at, duration_s in self._stalls if now - ended_at < MEMORY_S), default=0.0)
