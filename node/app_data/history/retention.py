"""Decide which earlier snapshots a member keeps. No I/O.

Time is divided into periods that get longer with age, and the last snapshot of each stays, as does the very first. A
*pin* keeps one beyond that.
"""

from collections.abc import Collection
from itertools import pairwise
from typing import Final

from node.app_data.pool.history_record import History
from orca.model.failover.reports import SnapshotId
from orca.model.units import WallMs

_MINUTE_MS: Final = 60_000
_HOUR_MS: Final = 60 * _MINUTE_MS
_DAY_MS: Final = 24 * _HOUR_MS
_PERIODS: Final = (
    (5 * _MINUTE_MS, 10_000),
    (30 * _MINUTE_MS, _MINUTE_MS),
    (4 * _HOUR_MS, 10 * _MINUTE_MS),
    (2 * _DAY_MS, _HOUR_MS),
)
"""Up to each age, the length of a period. After that it is a day."""
RELEASE_PIN_MS: Final = 7 * _DAY_MS


def thinned(history: History, now_ms: WallMs, keep_s: float, earliest_ms: WallMs | None = None) -> History:
    """Return the history without what has become too old. The newest snapshot always stays.

    `earliest_ms` is the time without a recent jump ahead. Pins, and snapshots from before the jump, age by that.
    """
    if earliest_ms is None:
        earliest_ms = now_ms
    pins = tuple(pin for pin in history.pins if earliest_ms < pin.until_ms)
    kept = {pin.snapshot for pin in pins}
    kept.update(history.snapshots[-1:])

    if keep_s:
        for entry, following in pairwise(history.entries):
            # A snapshot has the data of all times until the next one, so it ages from then on. Otherwise data that was
            # idle for long would expire the moment that a mistake overwrites it.
            since_ms = following.at_ms if following.at_ms <= now_ms else following.taken_ms
            age_ms = (earliest_ms if since_ms <= earliest_ms else now_ms) - since_ms
            period_ms = _period_ms(age_ms)
            ends_period = entry.taken_ms // period_ms != following.taken_ms // period_ms
            is_first = entry is history.entries[0]
            if (ends_period or is_first) and age_ms < keep_s * 1000:
                kept.add(entry.snapshot)
            if following.clock_until_ms and not entry.clock_until_ms and age_ms < keep_s * 1000:
                kept.add(following.snapshot)  # it marks where the clock was set back

    return History(entries=tuple(entry for entry in history.entries if entry.snapshot in kept), pins=pins)


def _period_ms(age_ms: int) -> int:
    for age_max_ms, period_ms in _PERIODS:
        if age_ms < age_max_ms:
            return period_ms
    return _DAY_MS


def compacted(history: History, keep_s: float) -> History:
    """Drop what `thinned` would drop at any time: all but one snapshot of each of the shortest periods."""
    return thinned(history, WallMs(0), keep_s)


def expendable(history: History, needed: Collection[SnapshotId]) -> list[SnapshotId]:
    """Return the snapshots in the order in which they give way when space is short: oldest first, pinned ones last."""
    pinned = {pin.snapshot for pin in history.pins}
    candidates = [snapshot for snapshot in history.snapshots[:-1] if snapshot not in needed]
    return sorted(candidates, key=lambda snapshot: snapshot in pinned)


def exceeds_budget(sizes: Collection[int], budget_bytes: int) -> bool:
    """Return whether snapshots of these sizes take more than their budget.

    The largest does not count, or deleting all files would push out the very snapshot that still has them.
    """
    return sum(sizes) - max(sizes, default=0) > budget_bytes
