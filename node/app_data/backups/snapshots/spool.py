"""Keep the contents of many files in one sparse, unnamed file. Methods block and raise OSError."""

import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

import trio

CHUNK_BYTES: Final = 256 * 1024
BLOCK_BYTES: Final = 4096
_LARGE_BYTES: Final = 2**20
_FICLONERANGE: Final = 0x4020940D


@dataclass(frozen=True, slots=True)
class Slot:
    """The place of one file. Only what is written takes space, so a large file gets room to grow."""

    offset: int
    capacity_bytes: int


class Spool:
    """An unnamed file in `directory`, or in the system's temporary directory."""

    def __init__(self, directory: Path | None) -> None:
        self._file = TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115 - see `close`
        self._end = 0

    def close(self) -> None:
        """Free the space."""
        self._file.close()

    def allocate(self, size_bytes: int) -> Slot:
        """Return a new slot that reads as zeros."""
        capacity = size_bytes if size_bytes < _LARGE_BYTES else 2 * size_bytes
        slot = Slot(self._end, capacity + -capacity % BLOCK_BYTES)
        self._end += slot.capacity_bytes
        self._file.truncate(self._end)
        return slot

    def clone(self, slot: Slot, source: int, size_bytes: int) -> int:
        """Share the first blocks of a large file with the slot, where XFS or Btrfs can. Return how many bytes."""
        if size_bytes >= _LARGE_BYTES:
            whole_blocks = size_bytes - size_bytes % BLOCK_BYTES
            with suppress(OSError):
                fcntl.ioctl(self._file, _FICLONERANGE, struct.pack("qQQQ", source, 0, whole_blocks, slot.offset))
                return whole_blocks
        return 0

    def update(self, slot: Slot, source: int, size_bytes: int, start: int = 0) -> bool:
        """Make the slot equal to an open file from `start` on, and return whether it differed.

        Comparing is faster than writing, and keeps the holes of a sparse file.
        """
        has_differed, spool = False, self._file.fileno()
        for position in range(start, size_bytes, CHUNK_BYTES):
            trio.from_thread.check_cancelled()
            length, offset = min(CHUNK_BYTES, size_bytes - position), slot.offset + position
            chunk = read_exactly(source, length, position)
            if chunk != os.pread(spool, length, offset):
                has_differed = True
                while chunk:
                    written = os.pwrite(spool, chunk, offset)
                    chunk, offset = chunk[written:], offset + written
        return has_differed

    def read(self, slot: Slot, size_bytes: int) -> Iterator[bytes]:
        """Yield the first bytes of a slot."""
        return read_chunks(self._file.fileno(), size_bytes, slot.offset)


def read_exactly(descriptor: int, length: int, offset: int) -> bytes:
    """Read from a file, with zeros for what it has lost by shrinking."""
    chunk = os.pread(descriptor, length, offset)
    while len(chunk) < length and (more := os.pread(descriptor, length - len(chunk), offset + len(chunk))):
        chunk += more
    return chunk.ljust(length, b"\0")


def read_chunks(descriptor: int, size_bytes: int, offset: int = 0) -> Iterator[bytes]:
    """Yield exactly `size_bytes` of a file."""
    for position in range(0, size_bytes, CHUNK_BYTES):
        yield read_exactly(descriptor, min(CHUNK_BYTES, size_bytes - position), offset + position)
