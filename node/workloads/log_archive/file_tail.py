"""Read what is new in a runtime's rotated log files. All methods block, and may raise OSError."""

import contextlib
import os
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Final

from node.runtime.log_files import Lines, LogFiles
from node.workloads.log_archive.blocks import Batch, Cursor, Gap, Loss
from node.workloads.long_lines import LongLines, line_ends
from orca.errors import UNREADABLE

READ_BYTES: Final = 256 * 1024
"""More than the longest entry: 16 KiB of control characters, at six bytes each."""
FLOOD_TAIL_BYTES: Final = 16 * 1024
"""The end of the log is kept even in a flood, because it says why a replica crashed."""
LINE_END_MS: Final = 30_000
"""How long the rest of a long line is waited for. The lines of the other stream wait behind it."""
_EXTENDED_BYTES_MAX: Final = 8 * 2**20
"""More than the entries of the longest line. The lines of stdout and stderr could overlap for ever."""
_OPEN_ATTEMPTS: Final = 5


@dataclass(frozen=True)
class _File:
    fd: int
    inode: int
    size: int


class FileTail:
    """Keeps the newest file open, so that its end can be read even after someone has removed the instance."""

    def __init__(self, files: LogFiles) -> None:
        self.files = files
        self._held: int | None = None

    def close(self) -> None:
        """Release the open file."""
        if self._held is not None:
            os.close(self._held)
            self._held = None

    def backlog_bytes(self, cursor: Cursor) -> int:
        """Estimate how much there is to read. After a rotation, reading is urgent."""
        if not (paths := self.files.paths()):
            return 0
        newest = paths[0].stat()
        if newest.st_ino == cursor.inode and newest.st_size >= cursor.offset:
            return newest.st_size - cursor.offset
        return READ_BYTES if newest.st_size else 0

    def read(self, cursor: Cursor, now_ms: int, *, is_flood: bool = False, is_last: bool = False) -> Batch:
        """Return the next lines after `cursor`. In a flood, count the lines up to the last few instead.

        A long line whose end is not written yet is left for a later call, unless this one `is_last`.
        """
        with contextlib.ExitStack() as stack:
            files, is_first_detached = self._open(stack)
            place = _find(files, cursor)
            is_continuous = place is not None
            if place is None:
                place, is_continuous = self._seek(files, cursor)
            chunks = _chunks(files, *place)
            chunk, dropped = _skip(chunks) if is_flood else (next(chunks, None), 0)
            lines, unreadable = self._parse(b"" if chunk is None else chunk.entries)
            if chunk is not None and not is_flood and _ends_inside_line(lines):
                chunk, has_more = self._to_line_end(chunk, chunks)
                lines, unreadable = self._parse(chunk.entries)
                is_awaited = not (has_more or is_last) and _ends_inside_line(lines)
                if is_awaited and abs(now_ms - lines.times_ms[0]) < LINE_END_MS:
                    return Batch(cursor)
            else:
                has_more = next(chunks, None) is not None
            if files and not (has_more and chunk and chunk.file is files[0] and is_first_detached):
                self.close()
                self._held = os.dup(files[-1].fd)
        if chunk is None:
            return Batch(cursor)
        first_ms, last_ms = (lines.times_ms[0], lines.times_ms[-1]) if lines else (now_ms, cursor.at_ms)
        gaps = []
        if not is_continuous or (is_first_detached and place[0] == 0 and chunk.file is not files[0]):
            gaps.append(Gap(Loss.ROTATED, cursor.at_ms, first_ms))
        if dropped:
            gaps.append(Gap(Loss.FLOOD, cursor.at_ms, first_ms, dropped))
        if unreadable:
            gaps.append(Gap(Loss.DAMAGED, cursor.at_ms, max(first_ms, last_ms)))
        count = lines.times_ms.count(last_ms) + (cursor.count if last_ms == cursor.at_ms else 0)
        last = chunk.entries[chunk.entries.rfind(b"\n", 0, -1) + 1 :]
        after = Cursor(last_ms, count, chunk.file.inode, chunk.end, len(last), zlib.crc32(last))
        return Batch(after, lines, tuple(gaps), has_more)

    def _to_line_end(self, first: _Chunk, following: Iterator[_Chunk]) -> tuple[_Chunk, bool]:
        """Shorten or extend `first`, which ends inside a long line. Also return whether more entries follow."""
        long_lines = LongLines[None]()
        entries = bytearray()
        whole_bytes = 0
        for chunk in chain([first], following):
            offset = chunk.end - len(chunk.entries)
            for entry in chunk.entries.splitlines(keepends=True):
                entries += entry
                offset += len(entry)
                pieces, _ = self._parse(entry)
                for stream, text, is_cut in zip(pieces.stderr, pieces.texts, pieces.cuts, strict=True):
                    long_lines.add(None, stream, text, is_cut=bool(is_cut))
                if long_lines.is_inside_line and len(entries) < _EXTENDED_BYTES_MAX:
                    continue
                if chunk is not first:
                    return _Chunk(chunk.file, offset, bytes(entries)), True
                whole_bytes = len(entries)
            if whole_bytes:
                return _Chunk(first.file, first.end - len(entries) + whole_bytes, first.entries[:whole_bytes]), True
        return _Chunk(chunk.file, chunk.end, bytes(entries)), False

    def _open(self, stack: contextlib.ExitStack) -> tuple[list[_File], bool]:
        """Open the files, oldest first. Also return whether the first is deleted, so that others may be missing."""
        for _ in range(_OPEN_ATTEMPTS):
            files = []
            with contextlib.suppress(FileNotFoundError):
                for path in self.files.paths():
                    fd = os.open(path, os.O_RDONLY)
                    stack.callback(os.close, fd)
                    files.append(_describe(fd))
                if [path.stat().st_ino for path in self.files.paths()] == [one.inode for one in files]:
                    break
        else:
            raise OSError("the log is being rotated")
        if self._held is not None and (held := _describe(self._held)).inode not in {one.inode for one in files}:
            fd = os.dup(held.fd)
            stack.callback(os.close, fd)
            return [_describe(fd), *reversed(files)], True
        return files[::-1], False

    def _seek(self, files: list[_File], cursor: Cursor) -> tuple[tuple[int, int], bool]:
        """Find the first line after `cursor` by its time. Also return whether no lines are missing before it."""
        if not cursor.at_ms:
            return (0, 0), not self.files.may_have_lost_start()
        is_continuous, same = cursor.is_closed, 0
        for chunk in _chunks(files, 0, 0):
            if max(self._parse(chunk.entries)[0].times_ms, default=cursor.at_ms) < cursor.at_ms:
                is_continuous = True
                continue
            offset = chunk.end - len(chunk.entries)
            for entry in chunk.entries.splitlines(keepends=True):
                for at_ms in self._parse(entry)[0].times_ms:
                    same += at_ms == cursor.at_ms
                    # If the log now starts in the cursor's millisecond, its lines can no longer be counted.
                    if at_ms > cursor.at_ms or same > cursor.count:
                        return (files.index(chunk.file), offset), is_continuous or not self._has_rotated(same)
                    is_continuous |= at_ms < cursor.at_ms
                offset += len(entry)
        return (len(files), 0), True

    def _has_rotated(self, lines_at_cursor: int) -> bool:
        return lines_at_cursor == 0 or self.files.may_have_lost_start()

    def _parse(self, entries: bytes) -> tuple[Lines, bool]:
        """Return the readable lines, and whether there were others."""
        with contextlib.suppress(ValueError, *UNREADABLE):
            return self.files.parse(entries), False
        lines = Lines()
        for entry in entries.split(b"\n"):
            # After a full disk or a power cut, a whole entry follows a torn one on the same line.
            with contextlib.suppress(ValueError, *UNREADABLE):
                lines.extend(self.files.parse(entry[max(0, entry.rfind(self.files.entry_start)) :]))
        return lines, True


@dataclass(frozen=True)
class _Chunk:
    file: _File
    end: int
    entries: bytes


def _ends_inside_line(pieces: Lines) -> bool:
    return any(pieces.cuts) and not line_ends(pieces)[-1]


def _describe(fd: int) -> _File:
    status = os.fstat(fd)
    return _File(fd, status.st_ino, status.st_size)


def _find(files: list[_File], cursor: Cursor) -> tuple[int, int] | None:
    for index, one in enumerate(files):
        if one.inode == cursor.inode:
            last = os.pread(one.fd, cursor.size, cursor.offset - cursor.size)
            return (index, cursor.offset) if zlib.crc32(last) == cursor.crc else None
    return None


def _chunks(files: list[_File], index: int, offset: int) -> Iterator[_Chunk]:
    """Yield the entries from a place on, except one that is still being written."""
    for one in files[index:]:
        while offset < one.size:
            content = os.pread(one.fd, min(READ_BYTES, one.size - offset), offset)
            is_torn = len(content) == READ_BYTES or one is not files[-1]
            if not (size := content.rfind(b"\n") + 1 or (len(content) if is_torn else 0)):
                break
            offset += size
            yield _Chunk(one, offset, content[:size])
        offset = 0


def _skip(chunks: Iterator[_Chunk]) -> tuple[_Chunk | None, int]:
    """Return the last entries, and the number of those before them."""
    last, kept, total = None, b"", 0
    for last in chunks:
        total += last.entries.count(b"\n")
        kept += last.entries
        kept = kept[kept.rfind(b"\n", 0, max(0, len(kept) - FLOOD_TAIL_BYTES)) + 1 :]
    return last and _Chunk(last.file, last.end, kept), total - kept.count(b"\n")
