"""Read a SQLite database as it would be after a checkpoint of its write-ahead log, without changing either. Blocks.

The format is that of https://sqlite.org/fileformat2.html#the_write_ahead_log. No SQLite library sees the files, which
come from a container.
"""

import struct
from collections.abc import Iterator
from itertools import batched
from typing import IO, Final, NamedTuple

SQLITE_MAGIC: Final = b"SQLite format 3\0"
JOURNAL_MAGIC: Final = bytes.fromhex("d9d505f920a163d7")
"""A rollback journal begins with this while its database has a part of a transaction."""
LOG_SUFFIXES: Final = ("-wal", "-shm", "-journal")
_HEADER: Final = struct.Struct(">4I8s2I")
_FRAME_HEADER: Final = struct.Struct(">2I8s2I")
_BYTE_ORDERS: Final = {0x377F0682: "<", 0x377F0683: ">"}
_PAGE_SIZES: Final = frozenset(2**power for power in range(9, 17))
_WORD_MASK: Final = 2**32 - 1
type _Checksum = tuple[int, int]


class CommittedPages(NamedTuple):
    """After its last commit, the database has `size_bytes`. `offsets` has the newer pages' places in `log`, from 0."""

    log: IO[bytes]
    page_bytes: int
    size_bytes: int
    offsets: dict[int, int]

    def applied_to(self, chunk: bytes, position: int, length: int) -> bytes:
        """Return `length` bytes from `position`, where the database's file has `chunk`. Both are whole pages."""
        merged = bytearray(chunk.ljust(length, b"\0"))
        for start in range(0, length, self.page_bytes):
            if (offset := self.offsets.get((position + start) // self.page_bytes)) is not None:
                self.log.seek(offset)
                merged[start : start + self.page_bytes] = self.log.read(self.page_bytes)
        return bytes(merged)


def committed_pages(log: IO[bytes], file_bytes: int) -> CommittedPages | None:
    """Return what `log` adds to a database file of that size; None if it has no whole transaction."""
    log.seek(0)
    header = log.read(_HEADER.size)
    if len(header) < _HEADER.size:
        return None
    magic, _, page_bytes, _, salt, first, second = _HEADER.unpack(header)
    order = _BYTE_ORDERS.get(magic)
    if order is None or page_bytes not in _PAGE_SIZES or _checksum((0, 0), header[:24], order) != (first, second):
        return None

    committed: dict[int, int] = {}
    pending: dict[int, int] = {}
    page_count = 0
    for number, count_after_commit, offset in _valid_frames(log, page_bytes, salt, (first, second), order):
        pending[number - 1] = offset
        if count_after_commit:
            committed |= pending
            pending, page_count = {}, count_after_commit

    # Every page is in one of the two files, so a larger claim would only fill the backup with zeros.
    size_bytes = min(page_count, file_bytes // page_bytes + len(committed) + 1) * page_bytes
    return CommittedPages(log, page_bytes, size_bytes, committed) if committed else None


def _valid_frames(
    log: IO[bytes], page_bytes: int, salt: bytes, checksum: _Checksum, order: str
) -> Iterator[tuple[int, int, int]]:
    """Stop at the first frame that is torn, or left from before the log was last reset."""
    frame_bytes = _FRAME_HEADER.size + page_bytes
    while len(frame := log.read(frame_bytes)) == frame_bytes:
        number, count_after_commit, frame_salt, first, second = _FRAME_HEADER.unpack_from(frame)
        checksum = _checksum(checksum, frame[:8] + frame[_FRAME_HEADER.size :], order)
        if frame_salt != salt or checksum != (first, second) or not number:
            return
        yield number, count_after_commit, log.tell() - page_bytes


def _checksum(start: _Checksum, content: bytes, order: str) -> _Checksum:
    first, second = start
    for even, odd in batched(struct.unpack(f"{order}{len(content) // 4}I", content), 2, strict=True):
        first = (first + even + second) & _WORD_MASK
        second = (second + odd + first) & _WORD_MASK
    return first, second
