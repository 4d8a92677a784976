"""Summarize the waits of the last minutes, in a form that can be added up over nodes. No I/O."""

import math
from collections.abc import Iterable
from typing import Final

import msgspec

from orca.model.failover.views import WAIT_MINUTES, OutputWaitView
from orca.model.ids import ServiceId

_SHORTEST_S: Final = 1e-4
_BUCKET_RATIO: Final = 1.1
"""Each bucket of durations is this much longer than the one before it."""


class Waits(msgspec.Struct):
    """Some waits of one service. `buckets` counts them by duration, including the `failures`."""

    buckets: dict[int, int] = {}
    longest_s: float = 0.0
    failures: int = 0

    def add(self, other: Waits) -> None:
        """Count the waits of `other` too."""
        for bucket, count in other.buckets.items():
            self.buckets[bucket] = self.buckets.get(bucket, 0) + count
        self.longest_s = max(self.longest_s, other.longest_s)
        self.failures += other.failures

    def view(self, service: ServiceId) -> OutputWaitView:
        """Return the figures for users."""
        count = sum(self.buckets.values())
        median_s = 0.0
        counted = 0
        for bucket in sorted(self.buckets):
            counted += self.buckets[bucket]
            if 2 * counted >= count:
                median_s = _SHORTEST_S * _BUCKET_RATIO**bucket
                break

        return OutputWaitView(
            service=service,
            count=count,
            median_s=round(min(median_s, self.longest_s), 4),
            longest_s=round(self.longest_s, 4),
            failures=self.failures,
        )


type WaitsByService = dict[ServiceId, Waits]


def add_up(reports: Iterable[WaitsByService]) -> WaitsByService:
    """Return the sum of the waits of several minutes or nodes."""
    total: WaitsByService = {}
    for report in reports:
        for service, waits in report.items():
            total.setdefault(service, Waits()).add(waits)
    return total


class RecentWaits:
    """The waits that have ended on this node in the last `WAIT_MINUTES`. `now` is a monotonic time in seconds."""

    def __init__(self) -> None:
        self._by_minute: dict[int, WaitsByService] = {}

    def record(self, service: ServiceId, waited_s: float, now: float, *, has_failed: bool) -> None:
        """Count one wait."""
        self._expire(now)
        bucket = round(math.log(max(waited_s, _SHORTEST_S) / _SHORTEST_S, _BUCKET_RATIO))
        wait = Waits(buckets={bucket: 1}, longest_s=waited_s, failures=int(has_failed))
        this_minute = self._by_minute.setdefault(_minute_of(now), {})
        this_minute.setdefault(service, Waits()).add(wait)

    def report(self, now: float) -> WaitsByService:
        """Return the waits of each service that had any."""
        self._expire(now)
        return add_up(self._by_minute.values())

    def _expire(self, now: float) -> None:
        for minute in list(self._by_minute):
            if minute <= _minute_of(now) - WAIT_MINUTES:
                del self._by_minute[minute]


def _minute_of(now: float) -> int:
    return int(now // 60)
