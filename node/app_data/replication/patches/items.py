"""Decode the extents, directory entries and extended attributes in a subvolume's tree. No I/O."""

import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

from node.app_data.replication.patches.limits import NeedsSnapshotError

_EXTENT_HEADER: Final = struct.Struct("<QQB3xB")
_EXTENT_PLACE: Final = struct.Struct("<Q8xQQ")
_INLINE: Final = 0
_REGULAR: Final = 1
_NAME_HEADER: Final = struct.Struct("<QB16xHHB")
_KEY_OF_INODE: Final = 1
_DIRECTORY: Final = 2


class Extent(NamedTuple):
    """A range of a file. Where two extents have the same `origin`, they have the same data. Zeros have none."""

    start: int
    end: int
    origin: object
    allocated_bytes: int


class Entry(NamedTuple):
    """A name in a directory."""

    name: bytes
    inode: int
    is_directory: bool


def read_extent(start: int, item: bytes) -> Extent:
    """Decode the extent that begins at the offset `start`."""
    written_in, inline_bytes, _compression, kind = _EXTENT_HEADER.unpack_from(item)
    if kind == _INLINE:  # it has no address, but the item contains its data
        return Extent(start, start + inline_bytes, item, inline_bytes)

    address, skipped_bytes, length = _EXTENT_PLACE.unpack_from(item, _EXTENT_HEADER.size)
    if not address:
        return Extent(start, start + length, None, 0)

    # An address can be freed and used again, but not within the transaction that wrote it.
    origin = (written_in, address, skipped_bytes - start) if kind == _REGULAR else None
    return Extent(start, start + length, origin, length)


def read_link_target(item: bytes) -> bytes:
    """Decode the only extent of a symbolic link."""
    _written_in, _length, compression, kind = _EXTENT_HEADER.unpack_from(item)
    if compression or kind != _INLINE:
        raise NeedsSnapshotError("a symbolic link has an unknown format")
    return item[_EXTENT_HEADER.size :]


def read_entry(item: bytes) -> Entry:
    """Decode a directory entry."""
    inode, key_type, _value_bytes, name_bytes, file_type = _NAME_HEADER.unpack_from(item)
    if key_type != _KEY_OF_INODE:
        raise NeedsSnapshotError("a directory contains a subvolume")
    return Entry(item[_NAME_HEADER.size : _NAME_HEADER.size + name_bytes], inode, file_type == _DIRECTORY)


def read_xattrs(items: Iterable[bytes]) -> dict[bytes, bytes]:
    """Decode extended attributes. Those whose names have the same hash share an item."""
    xattrs = {}
    for item in items:
        position = 0
        while position < len(item):
            _inode, _key_type, value_bytes, name_bytes, _file_type = _NAME_HEADER.unpack_from(item, position)
            name_at = position + _NAME_HEADER.size
            value_at = name_at + name_bytes
            position = value_at + value_bytes
            xattrs[item[name_at:value_at]] = item[value_at:position]
    return xattrs
