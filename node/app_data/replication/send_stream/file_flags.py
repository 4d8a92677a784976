"""Find the files whose `chattr` flags a standby has to set. Every function blocks and raises OSError."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.pool.tree_search import LAST_INODE, TOP_DIRECTORY, ItemType, read_inode, search

NO_COPY_ON_WRITE: Final = 0x800000
COPIED_FLAGS: Final = {
    1 << 1: NO_COPY_ON_WRITE,  # C
    1 << 5: 0x8,  # S: writes are synced
    1 << 8: 0x40,  # d: `dump` skips the file
    1 << 9: 0x80,  # A: no access times
    1 << 10: 0x10000,  # D: changes of the directory are synced
}
"""The flags as btrfs stores them, and as `chattr` sets them. `a` and `i` would make a standby reject later changes."""

_FIRST_FILE: Final = TOP_DIRECTORY + 1
_ITEMS_PER_SEARCH: Final = 400


class FlagChange(NamedTuple):
    """The file with the number `inode` now has `flags`. It has no `path_in_parent` if it is new."""

    inode: int
    flags: int
    path_in_parent: bytes | None


class _Inode(NamedTuple):
    """`created_in` and `changed_in` are transaction numbers."""

    number: int
    created_in: int
    changed_in: int
    flags: int


def changed_flags(snapshot: Path, parent: Path | None, live: Path) -> list[FlagChange]:
    """Return the files of `snapshot` that are new and have flags, or whose flags are not those in `parent`."""
    with subvolumes.opened(snapshot) as later:
        if parent is None:
            return [FlagChange(inode.number, inode.flags, None) for inode in _inodes(later) if inode.flags]

        with subvolumes.opened(parent) as earlier:
            since = _transaction_of_parent(snapshot, parent, live)
            if since is None:
                candidates = {inode.number for tree in (later, earlier) for inode in _inodes(tree) if inode.flags}
            else:
                candidates = {inode.number for inode in _inodes(later, since=since) if inode.changed_in >= since}
            changes = (_compare(number, later, earlier) for number in sorted(candidates))
            return [change for change in changes if change is not None]


def _transaction_of_parent(snapshot: Path, parent: Path, live: Path) -> int | None:
    """Return the transaction since which `snapshot` differs from `parent`; None unless it is known to descend from it.

    After a restore, for example, a snapshot has old files that its parent lacks.
    """
    source = subvolumes.describe(live)
    earlier = subvolumes.describe(parent)
    if subvolumes.describe(snapshot).parent != source.id:
        return None
    is_descendant = earlier.parent == source.id or source.parent == earlier.id
    return earlier.created_in if is_descendant else None


def _compare(number: int, later: int, earlier: int) -> FlagChange | None:
    inode = next(_inodes(later, number, number), None)
    if inode is None:
        return None
    before = next(_inodes(earlier, number, number), None)
    if before is None or before.created_in != inode.created_in:
        return FlagChange(number, inode.flags, None) if inode.flags else None
    if before.flags == inode.flags:
        return None
    _, path = subvolumes.look_up_inode(earlier, number)
    return FlagChange(number, inode.flags, path)


def _inodes(tree: int, first: int = _FIRST_FILE, last: int = LAST_INODE, *, since: int = 0) -> Iterator[_Inode]:
    """Yield the inodes from `first` to `last` that have a name. Most of those older than `since` are left out."""
    while first <= last:
        # The names and extents between the inodes are in the result too. A new search skips the rest of a large file's.
        found = search(tree, (first, ItemType.INODE, 0), (last, ItemType.INODE, 0), since=since)
        items = list(islice(found, _ITEMS_PER_SEARCH))
        if not items:
            return

        for (number, item_type, _offset), item in items:
            first = number + 1
            if item_type == ItemType.INODE:
                inode = read_inode(item)
                if inode.links:
                    yield _Inode(number, inode.created_in, inode.changed_in, as_chattr_flags(inode.flags))


def as_chattr_flags(stored_flags: int) -> int:
    """Return the copied flags among those that btrfs stores for an inode."""
    return sum(flag for stored, flag in COPIED_FLAGS.items() if stored_flags & stored) if stored_flags else 0
