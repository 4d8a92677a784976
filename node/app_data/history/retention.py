"""Decide which earlier snapshots a member keeps, and which one has the data of a given time. No I/O.

Time is divided into periods that get longer with age, and the last snapshot of each stays, as does the very first. A
*pin* keeps one beyond that. Every member thins its own, so a standby that takes over brings its history along.
"""

from collections.abc import Collection, Iterable
from itertools import pairwise
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.model.failover import SnapshotId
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
RELEASE_PINS_MAX: Final = 10
PINS_MAX: Final = 150


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """`snapshot` has nothing from after `at_ms`, and nothing else was written until `current_until_ms`."""

    snapshot: SnapshotId
    at_ms: WallMs
    current_until_ms: WallMs

    def instant(self, wanted_ms: WallMs) -> WallMs:
        """Return the latest time up to `wanted_ms` at which the data is known to have been just this."""
        return max(self.at_ms, min(wanted_ms, self.current_until_ms))


class Pin(msgspec.Struct, frozen=True, array_like=True):
    """Keeps `snapshot` until `until_ms`. If `release` is set, it was the newest when that release began."""

    snapshot: SnapshotId
    until_ms: WallMs
    release: int = 0


class History(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`entries` are oldest first."""

    entries: tuple[Entry, ...] = ()
    pins: tuple[Pin, ...] = ()

    @property
    def snapshots(self) -> list[SnapshotId]:
        """The snapshots that it keeps."""
        return [entry.snapshot for entry in self.entries]

    def entry_of(self, snapshot: SnapshotId | None) -> Entry | None:
        """Return the entry of a snapshot."""
        return next((entry for entry in reversed(self.entries) if entry.snapshot == snapshot), None)

    def at(self, at_ms: WallMs) -> Entry | None:
        """Return the latest entry that has nothing from after `at_ms`."""
        return next((entry for entry in reversed(self.entries) if entry.at_ms <= at_ms), None)

    def before_release(self, release: int) -> Entry | None:
        """Return the entry that was pinned for `release`."""
        return next((self.entry_of(pin.snapshot) for pin in self.pins if pin.release == release), None)

    def with_entry(self, snapshot: SnapshotId, at_ms: WallMs) -> "History":
        """Add a later snapshot. If the clock was set back, it counts as no earlier than the one before it."""
        at_ms = max(at_ms, self.entries[-1].current_until_ms) if self.entries else at_ms
        return replace(self, entries=(*self.entries, Entry(snapshot, at_ms, at_ms)))

    def with_current(self, snapshot: SnapshotId | None, until_ms: WallMs | None) -> "History":
        """Record that the data was still that of `snapshot`, the newest, at `until_ms`."""
        last = self.entries[-1] if self.entries else None
        if last is None or last.snapshot != snapshot or until_ms is None or until_ms <= last.current_until_ms:
            return self
        return replace(self, entries=(*self.entries[:-1], replace(last, current_until_ms=until_ms)))

    def with_pins(self, added: Iterable[Pin]) -> "History":
        """Add pins. A standby that has skipped a pinned snapshot pins the last one that it has from before."""
        pins = {_key(pin): pin for pin in self.pins}
        for pin in added:
            if own := [entry.snapshot for entry in self.entries if entry.snapshot <= pin.snapshot]:
                new = replace(pin, snapshot=own[-1])
                if (known := pins.get(_key(new))) is None or (known.until_ms, known.snapshot) < (new.until_ms, own[-1]):
                    pins[_key(new)] = new
        latest = sorted(pins.values(), key=lambda pin: -pin.until_ms)
        releases = [pin for pin in latest if pin.release][:RELEASE_PINS_MAX]
        return replace(self, pins=(*releases, *[pin for pin in latest if not pin.release][:PINS_MAX]))

    def thinned(self, now_ms: WallMs, keep_s: float) -> "History":
        """Drop what has become too old. The data of `keep_s` ago is in the last entry from before then, which stays."""
        pins = tuple(pin for pin in self.pins if now_ms < pin.until_ms)
        kept = {pin.snapshot for pin in pins}.union(self.snapshots[-1:])
        for entry, following in pairwise(self.entries) if keep_s else ():
            period_ms = next((length for age, length in _PERIODS if now_ms - following.at_ms < age), _DAY_MS)
            is_last = entry.at_ms // period_ms != following.at_ms // period_ms
            if (is_last or entry is self.entries[0]) and now_ms - following.at_ms < keep_s * 1000:
                kept.add(entry.snapshot)
        return History(entries=tuple(entry for entry in self.entries if entry.snapshot in kept), pins=pins)

    def compacted(self, keep_s: float) -> "History":
        """Drop what `thinned` would drop at any time: all but one snapshot of each of the shortest periods."""
        return self.thinned(WallMs(0), keep_s)

    def only(self, snapshots: Collection[SnapshotId]) -> "History":
        """Drop all but `snapshots`."""
        return History(
            entries=tuple(entry for entry in self.entries if entry.snapshot in snapshots),
            pins=tuple(pin for pin in self.pins if pin.snapshot in snapshots),
        )

    def expendable(self, needed: Collection[SnapshotId]) -> list[SnapshotId]:
        """Return the snapshots in the order in which they give way when space is short: pinned ones last."""
        pinned = {pin.snapshot for pin in self.pins}
        return sorted((one for one in self.snapshots[:-1] if one not in needed), key=pinned.__contains__)


def _key(pin: Pin) -> int | SnapshotId:
    return pin.release or pin.snapshot


def exceeds_budget(sizes: Collection[int], budget_bytes: int) -> bool:
    """The largest does not count, or deleting all files would push out the very snapshot that still has them."""
    return sum(sizes) - max(sizes, default=0) > budget_bytes
