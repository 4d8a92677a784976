"""Find the inodes that have changed since the last patch, and how. Blocks; raises OSError and NeedsSnapshotError.

btrfs lists the leaves that it has written, so every new or changed item is known. A deleted one leaves no trace, and
its whole leaf may be gone. But an inode has a total of its extents or names. So only the neighbourhood of the written
items is compared at first. If the differences there add up to the new total, nothing was deleted elsewhere.
"""

import stat
from collections import defaultdict
from collections.abc import Callable, Iterable
from itertools import starmap
from typing import Final, NamedTuple

from node.app_data.pool.tree_search import Inode, ItemType, read_inode
from node.app_data.replication.patches.items import read_entry, read_extent, read_xattrs
from node.app_data.replication.patches.known_tree import Difference, Items, Span, Trees
from node.app_data.replication.patches.limits import NeedsSnapshotError

NEARBY_NAMES: Final = 32
NEARBY_BYTES: Final = 16 * 1024
"""How far the neighbourhood reaches, in a directory and in a file."""


class InodeChange(NamedTuple):
    """An inode that has changed, or is new if there is no `before`. `items` are its extents or its names."""

    number: int
    before: Inode | None
    after: Inode
    items: Difference
    xattrs_before: dict[bytes, bytes]
    xattrs_after: dict[bytes, bytes]


def find_changes(trees: Trees, since: int) -> list[InodeChange]:
    """Return the inodes that have a name and have changed after the transaction `since`."""
    written: defaultdict[tuple[int, int], Items] = defaultdict(dict)
    for (number, item_type, offset), item in trees.written_after(since).items():
        written[number, item_type][offset] = item

    changes = []
    for (number, item_type), items in list(written.items()):
        if item_type != ItemType.INODE:
            continue
        inode = read_inode(items[0])
        if inode.changed_in > since and inode.links:
            trees.note(number, ItemType.INODE, {0: items[0]})
            own_type = ItemType.DIRECTORY_ENTRY if stat.S_ISDIR(inode.mode) else ItemType.EXTENT
            changes.append(_change_of(trees, number, inode, own_type, written[number, own_type]))
    return changes


def _change_of(trees: Trees, number: int, after: Inode, own_type: ItemType, written: Items) -> InodeChange:
    before = _known_inode(trees, number)
    if before is not None and before.created_in != after.created_in:
        raise NeedsSnapshotError("an inode's number was used again")

    xattrs = trees.compare(number, ItemType.XATTR)
    xattrs_after = read_xattrs(trees.live_items(number, ItemType.XATTR).values())
    if before is None:
        return InodeChange(number, None, after, trees.compare(number, own_type), {}, xattrs_after)

    replaced = read_xattrs(xattrs.added.values())
    xattrs_before = {name: value for name, value in xattrs_after.items() if name not in replaced}
    xattrs_before |= read_xattrs(xattrs.removed.values())

    if own_type is ItemType.DIRECTORY_ENTRY:
        items = _compare(trees, number, own_type, written, after.size - before.size)
    else:
        items = _compare(trees, number, own_type, written, after.allocated_bytes - before.allocated_bytes)
    return InodeChange(number, before, after, items, xattrs_before, xattrs_after)


def _compare(trees: Trees, number: int, item_type: ItemType, written: Items, growth: int) -> Difference:
    """Compare ever more of an inode's items, until the differences explain the `growth` of its total."""
    is_directory = item_type is ItemType.DIRECTORY_ENTRY
    weigh = _weight_of_name if is_directory else _weight_of_extent
    around = _around_name if is_directory else _around_extent

    unknown = {at: item for at, item in written.items() if not trees.is_known((number, item_type, at), item)}
    for centres in (unknown, written):
        difference = trees.compare(number, item_type, _merged(starmap(around, centres.items())))
        if _total(difference.added, weigh) - _total(difference.removed, weigh) == growth:
            return difference
    return trees.compare(number, item_type)


def _around_name(index: int, _item: bytes) -> Span:
    return index - NEARBY_NAMES, index + NEARBY_NAMES


def _around_extent(start: int, item: bytes) -> Span:
    return start - NEARBY_BYTES, read_extent(start, item).end + NEARBY_BYTES


def _known_inode(trees: Trees, number: int) -> Inode | None:
    """Return the inode as a standby has it. It has none that lacked a name, such as a file from `O_TMPFILE`."""
    item = trees.known_items(number, ItemType.INODE).get(0)
    inode = None if item is None else read_inode(item)
    return inode if inode is not None and inode.links else None


def _merged(ascending: Iterable[Span]) -> list[Span]:
    spans: list[Span] = []
    for first, last in ascending:
        if spans and first <= spans[-1][1]:
            spans[-1] = (spans[-1][0], last)
        else:
            spans.append((max(0, first), last))
    return spans


def _total(items: Items, weigh: Callable[[bytes], int]) -> int:
    return sum(map(weigh, items.values()))


def _weight_of_name(item: bytes) -> int:
    return 2 * len(read_entry(item).name)


def _weight_of_extent(item: bytes) -> int:
    return read_extent(0, item).allocated_bytes
