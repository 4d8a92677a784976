"""The record format of the Raft log file. No I/O.

A record is a sixteen-byte header and a body:

    mark (2)  version (1)  kind (1)  body length (4)  header checksum (4)  body checksum (4)

Both CRC-32 checksums also cover the file id and the record's offset, so a record from another file or offset is
invalid. Zeros follow the last record.

A write interrupted by a power loss leaves some of its sectors as zeros, which distinguishes it from later corruption.
`check_tail` accepts only that kind of damage, and only at the end of the file.
"""

import struct
import zlib
from collections.abc import Iterator
from typing import Final

import msgspec

MARK: Final = b"\xc5O"
VERSION: Final = 1
HEAD_BYTES: Final = 16
SECTOR_BYTES: Final = 512
"""The smallest unit that a disk writes atomically."""
STEP_BYTES: Final = 128 * 1024
"""The file size is a multiple of this, unless a write that extended it was interrupted."""

_FRONT: Final = struct.Struct(">2sBBI")
_CHECKS: Final = struct.Struct(">II")
_ZEROS: Final = bytes(64 * 1024)


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """A verified record; `end` is the offset after it."""

    version: int
    kind: int
    body: bytes
    end: int


def encode_record(file_id: bytes, place: int, kind: int, body: bytes) -> bytes:
    """Encode a record to be written at offset `place`."""
    front = _FRONT.pack(MARK, VERSION, kind, len(body))
    return front + _CHECKS.pack(*_checksums(file_id, place, front, body)) + body


def _checksums(file_id: bytes, place: int, front: bytes, body: bytes | memoryview) -> tuple[int, int]:
    seed = zlib.crc32(front, zlib.crc32(place.to_bytes(8, "big"), zlib.crc32(file_id)))
    return seed, zlib.crc32(body, seed)


def read_records(data: bytes, file_id: bytes, place: int = 0) -> Iterator[Record]:
    """Yield the records from offset `place` up to the first invalid one."""
    while (record := read_record(data, file_id, place)) is not None:
        yield record
        place = record.end


def read_record(data: bytes, file_id: bytes, place: int) -> Record | None:
    """Return the record at offset `place`, or None if it is incomplete or invalid."""
    length = _length_at(data, file_id, place)
    if length is None:
        return None
    start = place + HEAD_BYTES
    body = data[start : start + length]
    front = data[place : place + _FRONT.size]
    _, check = _CHECKS.unpack_from(data, place + _FRONT.size)
    if len(body) < length or _checksums(file_id, place, front, body)[1] != check:
        return None
    return Record(version=front[2], kind=front[3], body=body, end=start + length)


def _length_at(data: bytes, file_id: bytes, place: int) -> int | None:
    """Return the body length if there is a valid header at offset `place`."""
    if len(data) < place + HEAD_BYTES:
        return None
    front = data[place : place + _FRONT.size]
    mark, _, _, length = _FRONT.unpack(front)
    check, _ = _CHECKS.unpack_from(data, place + _FRONT.size)
    if mark != MARK or _checksums(file_id, place, front, b"")[0] != check:
        return None
    size: int = length
    return size


def check_tail(data: bytes, file_id: bytes, place: int) -> str:
    """Describe the corruption after the last valid record, which ends at `place`.

    Returns "" if the tail is clean or explained by an interrupted write. Damage to the final record can go undetected
    if its own data includes a sector of zeros.
    """
    size = len(data)
    if size % STEP_BYTES and place > size // STEP_BYTES * STEP_BYTES:
        # A write that extends the file always starts before the old end.
        return f"the file is truncated at {size} bytes"
    if is_zero(data, place, size):
        return ""
    later = _next_record(data, file_id, place + 1)
    if later is not None:
        return f"the record at byte {place} is corrupt, and a valid one follows at byte {later}"
    length = _length_at(data, file_id, place)
    end = place + HEAD_BYTES + (length or 0)
    if end > size or _has_unwritten_sector(data, place, end):
        return ""
    return f"the record at byte {place} is corrupt"


def _next_record(data: bytes, file_id: bytes, start: int) -> int | None:
    place = data.find(MARK, start)
    while place >= 0:
        if read_record(data, file_id, place) is not None:
            return place
        place = data.find(MARK, place + 1)
    return None


def _has_unwritten_sector(data: bytes, start: int, end: int) -> bool:
    """Return whether the part of the range within some sector is all zeros."""
    while start < end:
        stop = min(end, (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if is_zero(data, start, stop):
            return True
        start = stop
    return False


def is_zero(data: bytes, start: int, stop: int) -> bool:
    """Return whether the range contains only zeros."""
    return all(
        data[place : min(stop, place + len(_ZEROS))] == _ZEROS[: min(stop, place + len(_ZEROS)) - place]
        for place in range(start, stop, len(_ZEROS))
    )
