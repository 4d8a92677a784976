"""Deduplicate events and queries over the last 512 Lamport times.

The ring buffer has one slot per time. Anything older than the ring, or below the minimum that a joining node sets, is
old; anything already in its slot is a duplicate. The event ring is sent in every push/pull, so it is limited in both
entries and bytes.
"""

import enum
from typing import Final

import msgspec

from gossip.serf.lamport_clock import LamportClock
from gossip.swim_and_serf_messages import PastEvent, PastEvents

SLOTS: Final = 512
ENTRIES_PER_SLOT_MAX: Final = 64
"""Distinct entries per Lamport time; only concurrent senders share a time."""
EVENT_BYTES_MAX: Final = 1 << 20
"""The total size of names and payloads in the ring, which is sent in every push/pull."""
ENTRY_OVERHEAD_BYTES: Final = 64
"""Added to each event's size, so that empty events are not free."""


class DedupResult(enum.Enum):
    """The result of a duplicate check."""

    NEW = "new"
    OLD = "old"
    DUPLICATE = "duplicate"
    CROWDED = "crowded"


class _Slot(msgspec.Struct):
    """The mutable entries for one Lamport time."""

    ltime: int
    seen: dict[PastEvent | int, None]


class DedupRing:
    """Deduplicates the events or query IDs of one clock."""

    def __init__(self, clock: LamportClock) -> None:
        self._clock = clock
        self._slots: dict[int, _Slot] = {}
        self._bytes = 0
        self.minimum = 0
        """Entries with an earlier time are old, regardless of the ring's contents."""

    def record(self, ltime: int, thing: PastEvent | int) -> DedupResult:
        """Record `thing`, whose time the clock has already witnessed, and return whether it is new."""
        if ltime < self.minimum or ltime < self._clock.time - SLOTS:
            return DedupResult.OLD
        slot = self._slots.get(ltime % SLOTS)
        if slot is None or slot.ltime != ltime:
            if slot is not None and slot.ltime > ltime:
                return DedupResult.OLD
            self._clear(ltime % SLOTS)
            slot = self._slots[ltime % SLOTS] = _Slot(ltime=ltime, seen={})
        if thing in slot.seen:
            return DedupResult.DUPLICATE
        if len(slot.seen) >= ENTRIES_PER_SLOT_MAX or not self._has_room(thing, ltime):
            return DedupResult.CROWDED
        slot.seen[thing] = None
        self._bytes += _length(thing)
        return DedupResult.NEW

    def past_events(self) -> tuple[PastEvents, ...]:
        """Return the events in the ring, oldest first."""
        oldest = max(self.minimum, self._clock.time - SLOTS)
        filled = sorted((slot for slot in self._slots.values() if slot.ltime >= oldest), key=lambda slot: slot.ltime)
        past = (
            PastEvents(ltime=slot.ltime, events=tuple(seen for seen in slot.seen if isinstance(seen, PastEvent)))
            for slot in filled
        )
        return tuple(events for events in past if events.events)

    def check_invariants(self) -> None:
        """Raise AssertionError if the ring exceeds its limits."""
        assert len(self._slots) <= SLOTS, f"{len(self._slots)} slots, {SLOTS} allowed"
        assert 0 <= self._bytes <= EVENT_BYTES_MAX, f"{self._bytes} bytes in the ring, {EVENT_BYTES_MAX} allowed"
        for place, slot in self._slots.items():
            assert slot.ltime % SLOTS == place, f"time {slot.ltime} is in slot {place}"
            assert len(slot.seen) <= ENTRIES_PER_SLOT_MAX, f"time {slot.ltime} has {len(slot.seen)} entries"

    def _has_room(self, thing: PastEvent | int, ltime: int) -> bool:
        """Make room by evicting earlier times; return False if there are none."""
        while self._bytes + _length(thing) > EVENT_BYTES_MAX:
            place, oldest = min(self._slots.items(), key=lambda item: item[1].ltime)
            if oldest.ltime >= ltime:
                return False
            self.minimum = max(self.minimum, oldest.ltime + 1)  # evicted entries must not look new
            self._clear(place)
        return True

    def _clear(self, place: int) -> None:
        slot = self._slots.pop(place, None)
        if slot is not None:
            self._bytes -= sum(_length(thing) for thing in slot.seen)


def _length(thing: PastEvent | int) -> int:
    if isinstance(thing, PastEvent):
        return ENTRY_OVERHEAD_BYTES + len(thing.name) + len(thing.payload)
    return 0
