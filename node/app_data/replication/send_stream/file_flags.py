"""Find the files whose `chattr` flags a standby has to set. Every function blocks and raises OSError.

This reads btrfs's tree of inodes, in which the kernel skips everything that is older than a given transaction. An
increment therefore costs as much as has changed, however many files there are.
"""

import fcntl
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes

NO_COPY_ON_WRITE: Final = 0x800000
COPIED_FLAGS: Final = {
    1 << 1: NO_COPY_ON_WRITE,  # C
    1 << 5: 0x8,  # S: writes are synced
    1 << 8: 0x40,  # d: `dump` skips the file
    1 << 9: 0x80,  # A: no access times
    1 << 10: 0x10000,  # D: changes of the directory are synced
}
"""The flags as btrfs stores them, and as `chattr` sets them. `a` and `i` would make a standby reject later changes."""

_TREE_SEARCH: Final = 0xD0009411
_REQUEST_BYTES: Final = 4096
_SEARCH_KEY: Final = struct.Struct("=7Q3I36x")
_FOUND_COUNT: Final = struct.Struct("=64xI")
_ITEM_HEADER: Final = struct.Struct("=8xQQII")
_INODE_ITEM: Final = struct.Struct("<QQ24xI20xQ")
_INODE_TYPE: Final = 1
_FIRST_FILE: Final = 257
_LAST_FILE: Final = 2**64 - 256
_ANY: Final = 2**64 - 1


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


def _inodes(tree: int, first: int = _FIRST_FILE, last: int = _LAST_FILE, *, since: int = 0) -> Iterator[_Inode]:
    """Yield the inodes from `first` to `last` that have a name. Most of those older than `since` are left out."""
    while first <= last:
        request = bytearray(_REQUEST_BYTES)
        _SEARCH_KEY.pack_into(request, 0, 0, first, last, 0, 0, since, _ANY, _INODE_TYPE, _INODE_TYPE, _REQUEST_BYTES)
        fcntl.ioctl(tree, _TREE_SEARCH, request)
        (count,) = _FOUND_COUNT.unpack_from(request)
        if not count:
            return

        # The result also has the names and extents between the inodes.
        position = _SEARCH_KEY.size
        for _ in range(count):
            number, _offset, item_type, length = _ITEM_HEADER.unpack_from(request, position)
            position += _ITEM_HEADER.size
            if item_type == _INODE_TYPE:
                created_in, changed_in, links, stored_flags = _INODE_ITEM.unpack_from(request, position)
                if links:
                    yield _Inode(number, created_in, changed_in, _as_chattr_flags(stored_flags))
            position += length
            first = number + 1


def _as_chattr_flags(stored_flags: int) -> int:
    return sum(flag for stored, flag in COPIED_FLAGS.items() if stored_flags & stored) if stored_flags else 0
