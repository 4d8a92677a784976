"""Read from btrfs's trees where two subvolumes can differ, for `comparison`. Every function blocks and raises OSError.

This shares no code with the making of patches, so that a fault there cannot hide itself here.
"""

import fcntl
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes

_TREE_SEARCH_V2: Final = 0xC0709411
_SEARCH_REQUEST: Final = struct.Struct("=7Q3I36xQ")
_FOUND_COUNT: Final = struct.Struct("=64xI")
_RESULT_BYTES: Final = 2**16
_ITEM_HEADER: Final = struct.Struct("=8xQQII")
_ANY: Final = 2**64 - 1

_INODE_TYPE: Final = 1
_INODE_ITEM: Final = struct.Struct("<8xQ24xI")
_FIRST_FILE: Final = 257
_LAST_FILE: Final = 2**64 - 256

_EXTENT_TYPE: Final = 108
_EXTENT_KIND_AT: Final = 20
_EXTENT_ITEM: Final = struct.Struct("<21xQ8xQQ")
_INLINE: Final = 0
_REGULAR: Final = 1


class _Key(NamedTuple):
    """The position of an item in a tree."""

    inode: int
    type: int
    offset: int


class _Run(NamedTuple):
    """The part of a file from the previous run up to `end`.

    `source` is the address of its extent and the offset in the file at which that extent would begin, or None for
    zeros. Two files have the same bytes wherever their sources are equal.
    """

    end: int
    source: tuple[int, int] | None


def changed_paths(subvolume: Path) -> Iterator[bytes]:
    """Yield one path of each file and directory that was created or changed since the subvolume was created."""
    since = subvolumes.describe(subvolume).created_in
    with subvolumes.opened(subvolume) as tree:
        first = _Key(_FIRST_FILE, _INODE_TYPE, 0)
        last = _Key(_LAST_FILE, _INODE_TYPE, 0)
        for inode, item_type, _, item in _items(tree, first, last, since):
            if item_type != _INODE_TYPE:
                continue
            changed_in, links = _INODE_ITEM.unpack_from(item)
            if links and changed_in >= since:
                _, path = subvolumes.look_up_inode(tree, inode)
                yield path


def unshared_ranges(first: int, first_inode: int, second: int, second_inode: int, size: int) -> Iterator[range]:
    """Yield the ranges in which two open files of `size` bytes neither share their blocks nor both have a hole.

    FIEMAP would be slower, and does not say which part of a compressed extent a file uses.
    """
    first_runs = _runs(first, first_inode)
    second_runs = _runs(second, second_inode)
    first_run = second_run = _Run(0, None)
    position = 0
    while position < size:
        while first_run.end <= position:
            first_run = next(first_runs)
        while second_run.end <= position:
            second_run = next(second_runs)

        end = min(first_run.end, second_run.end, size)
        if first_run.source != second_run.source:
            yield range(position, end)
        position = end


def _runs(file: int, inode: int) -> Iterator[_Run]:
    """Yield runs without gaps between them. The last has no end."""
    end = 0
    for _, _, start, item in _items(file, _Key(inode, _EXTENT_TYPE, 0), _Key(inode, _EXTENT_TYPE, _ANY)):
        kind = item[_EXTENT_KIND_AT]
        if kind == _INLINE:
            # Such data has no address. The descriptor gives the rest of the file a source that no other file has.
            yield _Run(_ANY, (0, file))
            return

        address, offset_in_extent, length = _EXTENT_ITEM.unpack_from(item)
        if kind != _REGULAR or not address:
            continue  # reserved space and holes read as zeros
        if start > end:
            yield _Run(start, None)
        end = start + length
        yield _Run(end, (address, start - offset_in_extent))
    yield _Run(_ANY, None)


def _items(tree: int, first: _Key, last: _Key, since: int = 0) -> Iterator[tuple[int, int, int, bytearray]]:
    """Yield the inode, type, offset and contents of each item, without the leaves that are older than `since`."""
    request = bytearray(_SEARCH_REQUEST.size + _RESULT_BYTES)
    while first <= last:
        limits = (first.inode, last.inode, first.offset, last.offset, since, _ANY, first.type, last.type)
        _SEARCH_REQUEST.pack_into(request, 0, 0, *limits, _RESULT_BYTES, _RESULT_BYTES)
        fcntl.ioctl(tree, _TREE_SEARCH_V2, request)
        (count,) = _FOUND_COUNT.unpack_from(request)
        if not count:
            return

        end = _SEARCH_REQUEST.size
        for _ in range(count):
            inode, offset, item_type, length = _ITEM_HEADER.unpack_from(request, end)
            start = end + _ITEM_HEADER.size
            end = start + length
            yield inode, item_type, offset, request[start:end]
        first = _Key(inode, item_type, offset + 1) if offset < _ANY else _Key(inode, item_type + 1, 0)
