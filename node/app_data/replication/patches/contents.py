"""Write the commands that give a file its live contents. Blocks; raises OSError and NeedsSnapshotError."""

import errno
import mmap
import os
from bisect import bisect_right
from collections.abc import Iterator
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.replication.patches.changes import InodeChange
from node.app_data.replication.patches.items import Extent, read_extent
from node.app_data.replication.patches.known_tree import Items
from node.app_data.replication.patches.limits import Budget, NeedsSnapshotError
from node.app_data.replication.send_stream.commands import Attribute, Kind, encode_command

_BLOCK_BYTES: Final = 4096
_WRITE_BYTES: Final = 48 * 1024
"""The length of an attribute has 16 bits."""
_BEYOND_ANY_FILE: Final = 2**63 - 1


class _Range(NamedTuple):
    """A part of a file that has changed. Unless it `has_data`, it is now a hole."""

    start: int
    end: int
    has_data: bool


def content_commands(live: int, change: InodeChange, path: bytes, budget: Budget) -> list[bytes]:
    """Return the commands for a regular file in the subvolume that is open as `live`."""
    old_size = 0 if change.before is None else change.before.size
    new_size = change.after.size
    commands = []
    if new_size != old_size:
        commands.append(encode_command(Kind.TRUNCATE, {Attribute.PATH: path, Attribute.SIZE: new_size}))

    # A snapshot can have extents beyond a file's size, which count only later. So all of a new end is read.
    ranges = list(_changed_ranges(change, min(old_size, new_size)))
    if new_size > old_size:
        ranges.append(_Range(old_size, new_size, has_data=True))

    commands += (_hole(path, start, end - start) for start, end, has_data in ranges if not has_data)
    written = _joined([changed for changed in ranges if changed.has_data])
    budget.spend(sum(changed.end - changed.start for changed in written))
    if written:
        for changed, data in zip(written, _read(live, change, written), strict=True):
            commands += _writes(path, changed.start, data)
    return commands


def _changed_ranges(change: InodeChange, size: int) -> Iterator[_Range]:
    """Yield the ranges below `size` whose data has another origin. A write leaves the rest of an extent in place."""
    before = _extents(change.items.removed)
    after = _extents(change.items.added)
    edges = {min(edge, size) for extent in before + after for edge in (extent.start, extent.end)}
    for start, end in pairwise(sorted(edges)):
        origin = _origin_at(after, start)
        if origin != _origin_at(before, start):
            yield _Range(start, end, has_data=origin is not None)


def _extents(items: Items) -> list[Extent]:
    return [read_extent(start, items[start]) for start in sorted(items)]


def _origin_at(extents: list[Extent], offset: int) -> object:
    position = bisect_right(extents, offset, key=lambda extent: extent.start) - 1
    return extents[position].origin if position >= 0 and offset < extents[position].end else None


def _joined(ascending: list[_Range]) -> list[_Range]:
    ranges: list[_Range] = []
    for changed in ascending:
        if ranges and ranges[-1].end == changed.start:
            ranges[-1] = ranges[-1]._replace(end=changed.end)
        else:
            ranges.append(changed)
    return ranges


def _read(live: int, change: InodeChange, ranges: list[_Range]) -> list[bytes]:
    # The app could put a device in the place of a path, so the file is opened by its number. Reading through the page
    # cache would disturb an app that writes directly, and a lease of the app's must not make this wait.
    flags = os.O_RDONLY | os.O_DIRECT | os.O_NOATIME | os.O_NONBLOCK
    file = subvolumes.open_inode(live, change.number, change.after.created_in, flags)
    try:
        contents = [_read_directly(file, changed) for changed in ranges]
        _wait_for_writers(file)
    finally:
        os.close(file)
    return contents


def _read_directly(file: int, changed: _Range) -> bytes:
    """Read a range. A direct read has to begin and end at the edge of a page."""
    skipped_bytes = changed.start % mmap.PAGESIZE
    needed_bytes = skipped_bytes + changed.end - changed.start
    with mmap.mmap(-1, needed_bytes + -needed_bytes % mmap.PAGESIZE) as buffer:
        if os.preadv(file, [buffer], changed.start - skipped_bytes) < needed_bytes:
            raise NeedsSnapshotError("a file has become shorter")
        return buffer[skipped_bytes:needed_bytes]


def _wait_for_writers(file: int) -> None:
    """Wait for a `write` that is under way, by taking the file's lock.

    btrfs reads small and compressed files through the page cache. There a write is visible before a sync can find it.
    """
    try:
        os.lseek(file, _BEYOND_ANY_FILE, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise


def _writes(path: bytes, start: int, data: bytes) -> Iterator[bytes]:
    """Yield the commands for `data` at the offset `start`, with holes for its blocks of zeros."""
    edges = [0, *range(_BLOCK_BYTES - start % _BLOCK_BYTES, len(data), _BLOCK_BYTES), len(data)]
    blocks = (data[first:end] for first, end in pairwise(edges))
    offset = start
    for is_hole, similar in groupby(blocks, key=lambda block: block == bytes(len(block))):
        run = b"".join(similar)
        if is_hole:
            yield _hole(path, offset, len(run))
        else:
            for position in range(0, len(run), _WRITE_BYTES):
                yield _write(path, offset + position, run[position : position + _WRITE_BYTES])
        offset += len(run)


def _write(path: bytes, offset: int, data: bytes) -> bytes:
    return encode_command(Kind.WRITE, {Attribute.PATH: path, Attribute.FILE_OFFSET: offset, Attribute.DATA: data})


def _hole(path: bytes, offset: int, length: int) -> bytes:
    return encode_command(Kind.HOLE, {Attribute.PATH: path, Attribute.FILE_OFFSET: offset, Attribute.SIZE: length})
