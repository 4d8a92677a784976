"""Named timers for a state machine."""

import heapq
from collections.abc import Hashable
from typing import Final

from orca.model.units import Instant

NEVER: Final = Instant(float("inf"))


class Timers:
    """At most one deadline per key; setting a key again moves it. Ties fire in the order set."""

    def __init__(self) -> None:
        self._due: dict[Hashable, tuple[Instant, int]] = {}
        self._heap: list[tuple[Instant, int, Hashable]] = []
        self._serial = 0

    def set(self, key: Hashable, at: Instant) -> None:
        """Schedule `key` for `at`."""
        self._serial += 1
        self._due[key] = (at, self._serial)
        heapq.heappush(self._heap, (at, self._serial, key))
        if len(self._heap) > 64 + 4 * len(self._due):  # rescheduling leaves stale heap entries
            self._heap = [(at, serial, key) for key, (at, serial) in self._due.items()]
            heapq.heapify(self._heap)

    def cancel(self, key: Hashable) -> None:
        """Cancel `key`."""
        self._due.pop(key, None)

    def at(self, key: Hashable) -> Instant:
        """Return when `key` is due, or infinity if it is not set."""
        return self._due.get(key, (NEVER, 0))[0]

    def deadline(self) -> Instant:
        """Return the earliest deadline."""
        heap = self._heap
        while heap and self._due.get(heap[0][2]) != heap[0][:2]:
            heapq.heappop(heap)
        return heap[0][0] if heap else NEVER

    def pop(self, now: Instant) -> Hashable | None:
        """Remove and return the earliest key that is due, or None."""
        if self.deadline() > now:
            return None
        _, _, key = heapq.heappop(self._heap)
        del self._due[key]
        return key
