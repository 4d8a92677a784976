"""Read the items of a subvolume's tree, in which btrfs stores its files. Every search blocks and raises OSError.

The kernel skips every part of the tree that is older than a given transaction. Finding what has changed therefore costs
as much as has changed, however many files there are.
"""

import enum
import fcntl
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

type Key = tuple[int, int, int]
"""An inode's number, an `ItemType` and an offset. A tree is sorted by them."""

TOP_DIRECTORY: Final = 256
LAST_INODE: Final = 2**64 - 256
ANY: Final = 2**64 - 1

_TREE_SEARCH_V2: Final = 0xC0709411
_RESULT_BYTES: Final = 2**16
"""The size of the largest leaf, so that any item fits."""
_REQUEST: Final = struct.Struct("=7Q3I36xQ")
_FOUND_COUNT: Final = struct.Struct("=64xI")
_ITEM_HEADER: Final = struct.Struct("=8xQQII")
_INODE_ITEM: Final = struct.Struct("<4Q8x4I8xQ40x12s12x12s")


class ItemType(enum.IntEnum):
    """The types of items that Orca reads."""

    INODE = 1
    XATTR = 24
    DIRECTORY_ENTRY = 96
    """Its offset counts the names that the directory has ever had."""
    EXTENT = 108
    """Its offset is the place in the file."""


class Inode(NamedTuple):
    """A file's metadata. The fields that end in `_in` are transactions, and the times have a send stream's format."""

    created_in: int
    changed_in: int
    size: int
    """For a directory, twice the length of all names."""
    allocated_bytes: int
    links: int
    user: int
    group: int
    mode: int
    flags: int
    accessed_at: bytes
    modified_at: bytes


def read_inode(item: bytes) -> Inode:
    """Decode an item of the type `INODE`."""
    return Inode._make(_INODE_ITEM.unpack_from(item))


def search(tree: int, first: Key, last: Key, *, since: int = 0) -> Iterator[tuple[Key, bytes]]:
    """Yield the items from `first` to `last` of the subvolume that is open as `tree`.

    With `since`, only those in the leaves that were written in that transaction or later.
    """
    request = bytearray(_REQUEST.size + _RESULT_BYTES)
    memory = memoryview(request)
    key = first
    while key <= last:
        inodes = (key[0], last[0])
        types = (key[1], last[1])
        offsets = (key[2], last[2])
        _REQUEST.pack_into(request, 0, 0, *inodes, *offsets, since, ANY, *types, _RESULT_BYTES, _RESULT_BYTES)
        fcntl.ioctl(tree, _TREE_SEARCH_V2, request)
        (count,) = _FOUND_COUNT.unpack_from(request)
        if not count:
            return

        position = _REQUEST.size
        for _ in range(count):
            inode, offset, item_type, length = _ITEM_HEADER.unpack_from(request, position)
            start = position + _ITEM_HEADER.size
            position = start + length
            key = (inode, item_type, offset)
            yield key, memory[start:position].tobytes()
        key = _following(key)


def _following(key: Key) -> Key:
    inode, item_type, offset = key
    return (inode, item_type, offset + 1) if offset < ANY else (inode, item_type + 1, 0)
