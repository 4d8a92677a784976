"""Compare the live tree with the one that a snapshot and its patches describe. Blocks, and raises OSError."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from node.app_data.pool.tree_search import ANY, LAST_INODE, TOP_DIRECTORY, ItemType, Key, search
from node.app_data.replication.patches.limits import ITEMS_MAX, Budget

type Items = dict[int, bytes]
"""Items of one inode and type, by their offset."""
type Edits = dict[tuple[int, ItemType], dict[int, bytes | None]]
"""For each inode and type, the items that differ from the snapshot's. None stands for one that was deleted."""
type Span = tuple[int, int]
"""The first and the last offset of a range."""
EVERYTHING: Span = (0, ANY)


class Difference(NamedTuple):
    """The items that only the known tree has, and those that only the live one has. A changed item is in both."""

    removed: Items
    added: Items


@dataclass
class KnownTree:
    """What the patches so far have added to their snapshot. `last_written` has the leaves that the last one read."""

    edits: Edits = field(default_factory=dict)
    last_written: dict[Key, bytes] = field(default_factory=dict)


class Trees:
    """The two trees while one patch is made. `live` and `snapshot` are descriptors.

    It raises NeedsSnapshotError once it has read too much.
    """

    def __init__(self, live: int, snapshot: int, known: KnownTree) -> None:
        self.live = live
        self._snapshot = snapshot
        self._known = known
        self._written: dict[Key, bytes] = {}
        self._new_edits: Edits = {}
        self._budget = Budget(ITEMS_MAX, "metadata")

    def written_after(self, transaction: int) -> dict[Key, bytes]:
        """Return the live items that have changed after `transaction`, and the others in their leaves."""
        found = search(self.live, (TOP_DIRECTORY, 0, 0), (LAST_INODE, 255, ANY), since=transaction + 1)
        self._written = dict(self._read(found))
        return self._written

    def is_known(self, key: Key, item: bytes) -> bool:
        """Return true if a live item is known to be as at the last patch. That takes no search, and misses many."""
        return self._known.last_written.get(key) == item

    def live_items(self, inode: int, item_type: ItemType, span: Span = EVERYTHING) -> Items:
        """Return items of the live tree."""
        return self._items_of(self.live, inode, item_type, span)

    def known_items(self, inode: int, item_type: ItemType, span: Span = EVERYTHING) -> Items:
        """Return items as they were at the last patch."""
        items = self._items_of(self._snapshot, inode, item_type, span)
        first, last = span
        for offset, item in self._known.edits.get((inode, item_type), {}).items():
            if item is None:
                items.pop(offset, None)
            elif first <= offset <= last:
                items[offset] = item
        return items

    def compare(self, inode: int, item_type: ItemType, spans: Iterable[Span] = (EVERYTHING,)) -> Difference:
        """Return how the items in `spans` have changed, and note that for `accept`."""
        difference = Difference({}, {})
        for span in spans:
            known = self.known_items(inode, item_type, span).items()
            live = self.live_items(inode, item_type, span).items()
            difference.removed.update(known - live)
            difference.added.update(live - known)
        self.note(inode, item_type, {**dict.fromkeys(difference.removed), **difference.added})
        return difference

    def note(self, inode: int, item_type: ItemType, edits: dict[int, bytes | None]) -> None:
        """Note changed items for `accept`."""
        self._new_edits.setdefault((inode, item_type), {}).update(edits)

    def accept(self) -> None:
        """Add the changes to the known tree, once their patch is certain to be used."""
        for subject, edits in self._new_edits.items():
            self._known.edits.setdefault(subject, {}).update(edits)
        self._known.last_written = self._written

    def _items_of(self, tree: int, inode: int, item_type: ItemType, span: Span) -> Items:
        first, last = span
        found = self._read(search(tree, (inode, item_type, first), (inode, item_type, last)))
        return {key[2]: item for key, item in found}

    def _read(self, items: Iterable[tuple[Key, bytes]]) -> list[tuple[Key, bytes]]:
        found = list(islice(items, self._budget.remaining))
        self._budget.spend(len(found) + 1)  # a search that finds nothing takes time too
        return found
