"""The broadcast queue: each entry is sent a limited number of times, least sent first.

This follows memberlist's TransmitLimitedQueue (SWIM §4.1, with a limit of λ·log n). An entry is removed after `limit`
packets, not rounds. Among the least sent entries, the longest that fits goes first, then the newest. A new entry
replaces an older one with the same key, which it supersedes.

Unlike memberlist's, the queue is bounded and rejects payloads that could never fit a packet. It has no clock or I/O;
pass the time to `put` so that `expire` can drop stale entries.
"""

import math
from bisect import bisect_right, insort
from collections.abc import Callable, Hashable
from typing import Final, NamedTuple

from orca.model.units import Instant

PAYLOAD_BYTES_MAX: Final = 1300
"""The size that always fits a 1,400-byte packet with label, encryption, CRC and compound header."""
ENTRIES_MAX: Final = 4096
"""Serf's limit per queue; with more, a cluster would only gossip stale information."""
_NEVER: Final = Instant(float("-inf"))


def transmit_limit(multiplier: int, members: int) -> int:
    """Return the number of transmissions per broadcast for n `members`: `multiplier · ceil(log10(n + 1))`."""
    return multiplier * math.ceil(math.log10(members + 1))


class _Entry(NamedTuple):
    serial: int
    key: Hashable | None
    payload: bytes
    on_done: Callable[[], None] | None
    put_at: Instant


class TransmitQueue:
    """A bounded broadcast queue; see the module docstring for the order.

    An entry's `on_done` is called exactly once, when it leaves the queue for any reason (fully sent, replaced, dropped,
    expired or cleared). The callback must not put or take.
    """

    def __init__(self, entries_max: int = ENTRIES_MAX, payload_bytes_max: int = PAYLOAD_BYTES_MAX) -> None:
        assert entries_max > 0, f"entries_max must be positive, not {entries_max}"
        assert payload_bytes_max > 0, f"payload_bytes_max must be positive, not {payload_bytes_max}"
        self._entries_max = entries_max
        self._payload_bytes_max = payload_bytes_max
        self._entries: dict[int, _Entry] = {}
        self._serial_of: dict[Hashable, int] = {}
        self._sent: dict[int, int] = {}
        # Sorted (length, serial) pairs per transmit count, so the last one that fits is the one to take.
        self._tiers: dict[int, list[tuple[int, int]]] = {}
        self._serial = 0
        self.rejected_count = 0
        self.dropped_count = 0

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: Hashable) -> bool:
        return key in self._serial_of

    @property
    def payload_bytes(self) -> int:
        """The total size of the queued payloads."""
        return sum(len(entry.payload) for entry in self._entries.values())

    def put(
        self,
        key: Hashable | None,
        payload: bytes,
        on_done: Callable[[], None] | None = None,
        *,
        now: Instant = _NEVER,
    ) -> bool:
        """Queue `payload`, replacing any entry with the same `key` unless that is None.

        If it cannot fit a packet, call `on_done` and return False. A full queue evicts its most sent entry.
        """
        if len(payload) > self._payload_bytes_max:
            self.rejected_count += 1
            if on_done is not None:
                on_done()
            return False
        if key is not None and key in self._serial_of:
            self._remove(self._serial_of[key])
        while len(self._entries) >= self._entries_max:
            self.dropped_count += 1
            self._remove(self._last())
        self._serial += 1
        entry = _Entry(self._serial, key, payload, on_done, now)
        self._entries[entry.serial] = entry
        if key is not None:
            self._serial_of[key] = entry.serial
        self._place(entry, 0)
        return True

    def take(self, overhead_bytes: int, room_bytes: int, limit: int) -> list[bytes]:
        """Return payloads that fit in `room_bytes`; each also costs `overhead_bytes`.

        Each is returned at most once and counted as sent. Entries that reach `limit` are removed.
        """
        taken: list[tuple[_Entry, int]] = []
        room = room_bytes
        for sent in sorted(self._tiers):
            tier = self._tiers[sent]
            while tier:
                place = bisect_right(tier, (room - overhead_bytes, self._serial + 1)) - 1
                if place < 0:
                    break
                entry = self._entries[tier.pop(place)[1]]
                taken.append((entry, sent + 1))
                room -= overhead_bytes + len(entry.payload)
            if not tier:
                del self._tiers[sent]
        for entry, sent in taken:
            if sent < limit:
                self._place(entry, sent)
        for entry, sent in taken:  # run callbacks last, so that they see the final queue
            if sent >= limit:
                self._forget(entry)
        return [entry.payload for entry, _ in taken]

    def drop(self, key: Hashable) -> bool:
        """Remove the entry with `key`; return False if there is none."""
        serial = self._serial_of.get(key)
        if serial is None:
            return False
        self._remove(serial)
        return True

    def expire(self, put_before: Instant) -> int:
        """Drop the entries queued before `put_before`, and return how many."""
        stale = [entry.serial for entry in self._entries.values() if entry.put_at < put_before]
        for serial in stale:
            self._remove(serial)
        return len(stale)

    def clear(self) -> None:
        """Drop everything."""
        for serial in list(self._entries):
            self._remove(serial)

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        placed = [serial for tier in self._tiers.values() for _, serial in tier]
        assert sorted(placed) == sorted(self._entries), "tiers do not match the entries"
        assert len(self._entries) <= self._entries_max, f"{len(self._entries)} entries, {self._entries_max} allowed"
        assert sorted(self._sent) == sorted(self._entries), "transmit counts do not match the entries"
        for sent, tier in self._tiers.items():
            assert tier, "empty tier"
            assert tier == sorted(tier), f"tier {sent} is out of order"
        for key, serial in self._serial_of.items():
            assert self._entries[serial].key == key, f"key {key!r} maps to the wrong entry"

    def _place(self, entry: _Entry, sent: int) -> None:
        self._sent[entry.serial] = sent
        insort(self._tiers.setdefault(sent, []), (len(entry.payload), entry.serial))

    def _last(self) -> int:
        """Return the entry that would be taken last: most sent, shortest, oldest."""
        return self._tiers[max(self._tiers)][0][1]

    def _remove(self, serial: int) -> None:
        entry = self._entries[serial]
        sent = self._sent[serial]
        tier = self._tiers[sent]
        tier.remove((len(entry.payload), serial))
        if not tier:
            del self._tiers[sent]
        self._forget(entry)

    def _forget(self, entry: _Entry) -> None:
        del self._entries[entry.serial]
        del self._sent[entry.serial]
        if entry.key is not None and self._serial_of.get(entry.key) == entry.serial:
            del self._serial_of[entry.key]
        if entry.on_done is not None:
            entry.on_done()
