"""The list of earlier snapshots in a member's record. No I/O. `history.retention` decides which of them stay."""

from bisect import bisect_right
from collections.abc import Collection, Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from node.core.clock.jumps import PATIENCE_MS
from orca.model.failover.reports import SnapshotId
from orca.model.units import WallMs

RELEASE_PINS_MAX: Final = 10
PINS_MAX: Final = 150
SKEW_MS: Final = 10_000
"""An entry may be this far in the future only because the clocks of the members differ."""
READING_MS: Final = 60_000
"""A reading of the clock also vouches for this much time after it."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A kept `snapshot`. It has nothing from after `at_ms`, and nothing else was written until `current_until_ms`.

    Entries are dated in order. If that made `at_ms` differ from what the clock said, that is in `clock_ms`.
    A clock that was set back was then seen to run on until `clock_until_ms`.
    """

    snapshot: SnapshotId
    at_ms: WallMs
    current_until_ms: WallMs
    clock_ms: WallMs | None = None
    clock_until_ms: WallMs | None = None

    @property
    def taken_ms(self) -> WallMs:
        """What the owner's clock said when it took the snapshot."""
        return self.at_ms if self.clock_ms is None else self.clock_ms

    def precedes(self, wanted_ms: WallMs) -> bool:
        """Return whether it was taken by the last moment at which the clock said `wanted_ms`."""
        is_repeated = self.clock_until_ms is not None and wanted_ms <= self.clock_until_ms + READING_MS
        return self.at_ms <= wanted_ms or (is_repeated and self.taken_ms <= wanted_ms)

    def instant(self, wanted_ms: WallMs) -> WallMs:
        """Return the latest time up to `wanted_ms` at which the data is known to have been just this."""
        if wanted_ms < self.at_ms and self.precedes(wanted_ms):
            return self.taken_ms
        return max(self.at_ms, min(wanted_ms, self.current_until_ms))


class Pin(msgspec.Struct, frozen=True, array_like=True):
    """Keeps `snapshot` until `until_ms`. If `release` is set, it was the newest when that release began."""

    snapshot: SnapshotId
    until_ms: WallMs
    release: int = 0


class History(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The snapshots that a member keeps for a restore. `entries` are oldest first."""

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
        return next((entry for entry in reversed(self.entries) if entry.precedes(at_ms)), None)

    def is_ambiguous(self, at_ms: WallMs) -> bool:
        """Return whether the clock was set back over `at_ms`. The host's may have been, before the node followed it."""
        return any(
            entry.clock_until_ms and entry.taken_ms - PATIENCE_MS <= at_ms < entry.at_ms for entry in self.entries
        )

    def with_reading(self, now_ms: WallMs) -> History:
        """Record how far a clock that was set back has come. If that was a mistake, other times keep their meaning."""
        entries = list(self.entries)
        for position, entry in enumerate(entries):
            if entry.at_ms > now_ms + SKEW_MS and (entry.taken_ms <= now_ms or entry is entries[-1]):
                entries[position] = replace(entry, clock_ms=min(entry.taken_ms, now_ms), clock_until_ms=now_ms)
        return replace(self, entries=tuple(entries))

    def before_release(self, release: int) -> Entry | None:
        """Return the entry that was pinned for `release`."""
        return next((self.entry_of(pin.snapshot) for pin in self.pins if pin.release == release), None)

    def with_entry(self, snapshot: SnapshotId, at_ms: WallMs) -> History:
        """Add a later snapshot. If the clock was set back, it counts as no earlier than the one before it."""
        ordered_ms = max(at_ms, self.entries[-1].current_until_ms) if self.entries else at_ms
        entry = Entry(snapshot, ordered_ms, ordered_ms, None if ordered_ms == at_ms else at_ms)
        return replace(self, entries=(*self.entries, entry))

    def redated(self, now_ms: WallMs) -> History:
        """Bring back the entries that are dated in the future, where no restore would find them.

        Those from after the clock was corrected get their own times. One from a clock that was ahead gets the time of
        the next, which is the latest at which it can have been taken.
        """
        limit_ms = now_ms + SKEW_MS
        past = [entry for entry in self.entries if entry.at_ms <= limit_ms]
        if past and past[-1].current_until_ms > limit_ms:
            past[-1] = replace(past[-1], current_until_ms=past[-1].at_ms)
        earliest_ms = past[-1].current_until_ms if past else WallMs(0)

        moved = []
        at_ms = now_ms
        for entry in reversed(self.entries[len(past) :]):
            at_ms = max(earliest_ms, min(at_ms, entry.taken_ms))
            moved.append(Entry(entry.snapshot, at_ms, at_ms, entry.taken_ms, entry.clock_until_ms))
        return replace(self, entries=(*past, *reversed(moved)))

    def with_current(self, snapshot: SnapshotId | None, until_ms: WallMs | None) -> History:
        """Record that the data was still that of `snapshot`, the newest, at `until_ms`."""
        if not self.entries or until_ms is None:
            return self
        last = self.entries[-1]
        if last.snapshot != snapshot or until_ms <= last.current_until_ms:
            return self
        return replace(self, entries=(*self.entries[:-1], replace(last, current_until_ms=until_ms)))

    def with_pins(self, added: Iterable[Pin]) -> History:
        """Add pins. Of two for the same release or snapshot, the one that lasts longer stays."""
        pins = {_subject_of(pin): pin for pin in self.pins}
        snapshots = self.snapshots
        for pin in added:
            # A standby may have skipped the pinned snapshot. It pins an earlier one instead, because a later one could
            # have the very change that a restore is meant to undo.
            first_later = bisect_right(snapshots, pin.snapshot)
            if first_later == 0:
                continue
            new = replace(pin, snapshot=snapshots[first_later - 1])
            known = pins.get(_subject_of(new))
            if known is None or (known.until_ms, known.snapshot) < (new.until_ms, new.snapshot):
                pins[_subject_of(new)] = new

        latest_first = sorted(pins.values(), key=lambda pin: -pin.until_ms)
        release_pins = [pin for pin in latest_first if pin.release]
        other_pins = [pin for pin in latest_first if not pin.release]
        return replace(self, pins=(*release_pins[:RELEASE_PINS_MAX], *other_pins[:PINS_MAX]))

    def only(self, snapshots: Collection[SnapshotId]) -> History:
        """Drop all but `snapshots`."""
        return History(
            entries=tuple(entry for entry in self.entries if entry.snapshot in snapshots),
            pins=tuple(pin for pin in self.pins if pin.snapshot in snapshots),
        )


def _subject_of(pin: Pin) -> int | SnapshotId:
    return pin.release or pin.snapshot
