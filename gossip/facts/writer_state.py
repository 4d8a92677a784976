"""The stored facts of one writer, and the rules for applying a delta to them.

The state is (incarnation, version, gc version) plus the items. Its invariant: it has the latest value of every key up
to `version`, except that tombstones up to `gc_version` may be missing, and a key that was updated again later may have
an older value or none (a split delta omits overwritten values). A delta preserves this only if it connects:

- it starts at or before the local version, and
- no tombstone that it may lack lies between the local version and its own.

A delta that starts at 0, and whose sender has collected tombstones that this node never saw, is a *reset*: its items
replace the local ones, some of which may have been removed. A large state arrives in chunks, so after a reset the
version may stay below the gc version for a while. Until it catches up, only deltas with the same gc version connect,
because an older one could resurrect removed items. Every reset raises the gc version, so resets terminate. A higher
incarnation starts from an empty state.
"""

import enum
from collections.abc import Iterator
from typing import Final

import msgspec

from gossip.facts.frames import Delta, Item, WriterVersion
from orca.model.units import Instant

ITEM_OVERHEAD_BYTES: Final = 64
"""Added to each item's key and value size, so that empty items are not free."""


class DeltaFit(enum.Enum):
    """The relation of a delta to the local state."""

    EXTENDS = "extends"
    RESETS = "resets"
    STALE = "stale"
    GAP = "gap"


class StoredItem(msgspec.Struct, frozen=True):
    """An item and the time it was stored."""

    item: Item
    since: Instant


class WriterState:
    """The facts of one writer. `items` is ordered by version."""

    def __init__(self, writer: str, incarnation: int = 0) -> None:
        self.writer = writer
        self.incarnation = incarnation
        self.version = 0
        self.gc_version = 0
        self.items: dict[str, StoredItem] = {}
        self.bytes = 0

    @property
    def reach(self) -> WriterVersion:
        """The writer's incarnation, version and gc version."""
        return WriterVersion(self.writer, self.incarnation, self.version, self.gc_version)

    @property
    def is_partial(self) -> bool:
        """Whether a reset is still in progress."""
        return self.version < self.gc_version

    def fit(self, delta: Delta) -> DeltaFit:
        """Classify `delta` against this state."""
        if delta.incarnation != self.incarnation:
            if delta.incarnation < self.incarnation:
                return DeltaFit.STALE
            return DeltaFit.RESETS if delta.from_version == 0 else DeltaFit.GAP
        if delta.from_version == 0 and delta.gc_version > max(self.version, self.gc_version):
            return DeltaFit.RESETS
        if delta.to_version <= self.version:
            return DeltaFit.STALE
        connects = (
            delta.from_version <= self.version
            and delta.gc_version <= max(self.version, self.gc_version)
            and (not self.is_partial or delta.gc_version == self.gc_version)
        )
        return DeltaFit.EXTENDS if connects else DeltaFit.GAP

    def after(self, delta: Delta, now: Instant) -> WriterState:
        """Return a new state with `delta` applied, which must extend or reset this one."""
        following = WriterState(self.writer, delta.incarnation)
        if self.fit(delta) is DeltaFit.RESETS:
            following.gc_version = delta.gc_version
        else:
            following.version = self.version
            following.gc_version = self.gc_version
            following.bytes = self.bytes
            following.items = dict(self.items)
        for item in delta.items:
            if item.version > following.version:
                following.put(item, now)
        following.version = delta.to_version
        return following

    def put(self, item: Item, now: Instant) -> None:
        """Add the writer's newest item."""
        assert item.version > self.version, f"{item.key} has version {item.version}, not after {self.version}"
        self._drop(item.key)
        self.items[item.key] = StoredItem(item, now)
        self.bytes += item_bytes(item)
        self.version = item.version

    def above(self, version: int) -> list[Item]:
        """Return the items after `version`, in order."""
        found = list(self.newest_first(version))
        found.reverse()
        return found

    def newest_first(self, version: int) -> Iterator[Item]:
        """Yield the items after `version`, newest first. The state must not change during iteration."""
        for held in reversed(self.items.values()):
            if held.item.version <= version:
                return
            yield held.item

    def base_for(self, known: WriterVersion) -> int | None:
        """Return the version after which a peer at `known` needs items, or None if there are none for it.

        May collect tombstones so that the resulting delta connects.
        """
        if known.incarnation > self.incarnation or self.version == 0:
            return None
        if known.incarnation < self.incarnation or self.gc_version > max(known.version, known.gc_version):
            return 0
        if known.version < known.gc_version and self.gc_version < known.gc_version:
            # The peer was reset by a node with a higher gc version; matching it lets the delta connect.
            if self.version < known.gc_version:
                return None
            self.collect_tombstones(known.gc_version)
        return known.version if known.version < self.version else None

    def collect_tombstones(self, version: int) -> None:
        """Collect the tombstones up to `version`, which must not exceed the current version."""
        assert version <= self.version, f"cannot collect tombstones up to {version} at version {self.version}"
        for key in [
            key for key, held in self.items.items() if held.item.value is None and held.item.version <= version
        ]:
            self._drop(key)
        self.gc_version = max(self.gc_version, version)

    def expire_tombstones(self, since: Instant) -> None:
        """Collect the tombstones stored at or before `since`."""
        old = [held.item.version for held in self.items.values() if held.item.value is None and held.since <= since]
        if old and not self.is_partial:
            self.collect_tombstones(max(old))

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        versions = [held.item.version for held in self.items.values()]
        assert versions == sorted(set(versions)), f"versions of {self.writer} are out of order: {versions}"
        assert not versions or versions[-1] <= self.version, f"{self.writer} has items above its version"
        assert self.bytes == sum(item_bytes(held.item) for held in self.items.values()), "byte count is wrong"
        assert all(held.item.key == key for key, held in self.items.items()), "an item is stored under the wrong key"

    def _drop(self, key: str) -> None:
        held = self.items.pop(key, None)
        if held is not None:
            self.bytes -= item_bytes(held.item)


def item_bytes(item: Item) -> int:
    """Return the size that an item counts for against the limits."""
    return ITEM_OVERHEAD_BYTES + len(item.key) + (0 if item.value is None else len(item.value))
