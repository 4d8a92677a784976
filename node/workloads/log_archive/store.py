"""The files of the log archive. All methods block and are thread-safe, and none fails because of the disk."""

import contextlib
import dataclasses
import errno
import os
import shutil
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec
import structlog

from node.workloads.log_archive import blocks, retention
from node.workloads.log_archive.blocks import Block, Cursor
from node.workloads.log_archive.segments import Origin, Segment, parse_name
from orca.config import _LogsSection
from orca.errors import UNREADABLE
from orca.host.atomic_files import replace_file
from orca.model.ids import AllocationId, ServiceId

_log = structlog.get_logger("orca.node")
DIRECTORY_NAME: Final = "log-archive"
"""In the data directory."""
_LEDGER: Final = "ledger.json"
_PARTIAL: Final = "partial"
_SEGMENTS_PER_RETENTION: Final = 28
_FULL_BYTES: Final = 64 * 1024
SWEEP_MS: Final = 10_000


class Ledger(msgspec.Struct, frozen=True, kw_only=True):
    """The periods that the archive does not cover.

    It is complete from `began_ms` on. Lines were deleted for their age up to `expired_ms`, and for space up to a
    service's time in `trimmed_ms`. During `disk_full_ms`, the runtimes could not write their own logs.
    """

    began_ms: int
    expired_ms: int = 0
    trimmed_ms: dict[ServiceId, int] = {}
    disk_full_ms: tuple[tuple[int, int], ...] = ()


class LogStore:
    """The segments in `directory`, by replica. Call `load` first."""

    def __init__(self, directory: Path, config: _LogsSection, wall: Callable[[], int]) -> None:
        self.config = config
        self.ledger = Ledger(began_ms=0)
        self._directory = directory
        self._wall = wall
        self._lock = threading.Lock()
        self._logs: dict[AllocationId, list[Segment]] = {}
        self._unsealed: dict[Segment, None] = {}
        self._size_bytes = 0
        self._saved: Ledger | None = None
        self._budget_bytes = config.disk_bytes_max
        self._is_stalled = False
        self._first_number = 0

    def load(self, *, is_new_node: bool) -> None:
        """Index the files. A node that is not new and has no ledger ran replicas whose logs were not kept."""
        with self._lock:
            names: list[str] = []
            try:
                names = [path.name for path in self._directory.iterdir()]
            except FileNotFoundError:
                pass
            except OSError as error:
                _log.warning("cannot list the log archive; restart the daemon to search older lines", error=str(error))
                self._first_number = self._wall()  # above the number of any existing file, so none is overwritten
            for one in sorted(filter(None, map(parse_name, names)), key=lambda one: (one.number, not one.is_sealed)):
                log = self._logs.setdefault(one.origin.allocation, [])
                if log and log[-1].number == one.number:  # sealing it was interrupted
                    self._unlink(one.name)
                    continue
                log.append(one)
                if not one.is_sealed:
                    self._unsealed[one] = None
            for one in self._unsealed:
                self._recover(one)
            self._size_bytes = sum(one.size_bytes for log in self._logs.values() for one in log)
            try:
                self._saved = self.ledger = msgspec.json.decode(self._read_file(_LEDGER), type=Ledger)
            except (OSError, *UNREADABLE):
                self.ledger = Ledger(began_ms=0 if is_new_node and not self._logs else self._wall())
            if self._first_number:
                self._saved = self.ledger = msgspec.structs.replace(self.ledger, began_ms=self._wall())
            self._save_ledger()

    def _recover(self, segment: Segment) -> None:
        """Index an open segment. A torn end is overwritten later, and its lines are copied again."""
        try:
            found, segment.written_bytes = blocks.decode(self._read_file(segment.name))
        except OSError:  # it may hold lines of any time, so keep all of it
            segment.has_content, segment.last_ms = True, self._wall()
            with contextlib.suppress(OSError):
                segment.written_bytes = (self._directory / segment.name).stat().st_size
            return
        segment.first_ms = segment.last_ms = found[0].first_ms if found else self._wall()
        for block in found:
            _include(segment, block)

    def logs(self, is_wanted: Callable[[Origin], bool] = lambda _: True) -> list[list[Segment]]:
        """Return the segments of each wanted replica, oldest first."""
        with self._lock:
            return [list(log) for log in self._logs.values() if is_wanted(log[0].origin)]

    def cursor(self, allocation: AllocationId) -> Cursor | None:
        """Return the place at which copying a replica's log continues; None if nothing of it is stored."""
        with self._lock:
            return self._cursor(allocation)

    def _cursor(self, allocation: AllocationId) -> Cursor | None:
        segments = reversed(self._logs.get(allocation, []))
        return next((block.cursor for one in segments for block in reversed(self._read(one)) if block.cursor), None)

    def read(self, segment: Segment) -> list[Block]:
        """Return the blocks of a segment; none if retention has deleted it."""
        with self._lock:
            return self._read(segment) if segment.has_content else []

    def _read(self, segment: Segment) -> list[Block]:
        try:
            return _blocks_of(segment, self._read_file(segment.name))
        except OSError:
            return _blocks_of(segment, b"")

    def append(self, origin: Origin, block: Block) -> None:
        """Add a block to a replica's log, deleting older ones if the budget requires it."""
        with self._lock:
            self._add(origin, block)
            self._trim()
            self._flush(origin.allocation)

    def _add(self, origin: Origin, block: Block) -> None:
        log = self._logs.setdefault(origin.allocation, [])
        if not log or log[-1].is_sealed or (block.count and self._is_full(log[-1], block.last_ms)):
            self._begin_segment(origin, block)
        last = log[-1]
        self._size_bytes -= last.size_bytes
        last.pending += blocks.encode(block)
        self._size_bytes += last.size_bytes
        _include(last, block)

    def _begin_segment(self, origin: Origin, block: Block) -> None:
        log = self._logs[origin.allocation]
        log.append(Segment(origin, log[-1].number + 1 if log else self._first_number, block.first_ms, block.last_ms))
        self._unsealed[log[-1]] = None

    def _is_full(self, segment: Segment, at_ms: int) -> bool:
        is_old = at_ms - segment.first_ms > self.config.kept_s * 1000 / _SEGMENTS_PER_RETENTION
        return segment.has_content and (is_old or segment.size_bytes >= retention.segment_bytes(self._budget_bytes))

    def _flush(self, allocation: AllocationId) -> None:
        """Write a replica's blocks in order. A file is begun only when the earlier ones are sealed and synced."""
        log = self._logs.get(allocation, [])
        try:
            for one in [one for one in log if not one.is_sealed]:
                if one is not log[-1]:
                    self._seal(one)
                elif one.pending:
                    self._write(one)
        except OSError as error:
            if not self._is_stalled:
                _log.warning("cannot write the log archive; keeping recent lines in memory", error=str(error))
            self._is_stalled = True

    def _write(self, segment: Segment) -> None:
        # Even an empty file tells the next process that this replica's log was not closed.
        with os.fdopen(self._open(segment.name), "wb") as file:
            self._require_space(len(segment.pending))
            if file.seek(0, os.SEEK_END) != segment.written_bytes:
                file.truncate(file.seek(segment.written_bytes))
            file.write(segment.pending)
        segment.written_bytes += len(segment.pending)
        segment.pending = bytearray()

    def _seal(self, segment: Segment) -> None:
        self._require_space(segment.size_bytes)
        content = b"".join(map(blocks.encode, blocks.compact(_blocks_of(segment, self._read_file(segment.name)))))
        self._replace(dataclasses.replace(segment, written_bytes=len(content), is_sealed=True).name, content)
        self._unlink(segment.name)
        self._size_bytes -= segment.size_bytes
        segment.written_bytes, segment.pending, segment.is_sealed = len(content), bytearray(), True
        self._size_bytes += segment.size_bytes
        del self._unsealed[segment]

    def sweep(self, *, trusts_clock: bool = True) -> None:
        """Apply the limits, retry failed writes and seal closed logs. Call it every `SWEEP_MS`.

        Without `trusts_clock`, nothing is deleted for its age.
        """
        with self._lock:
            now_ms = self._wall()
            before_ms = int(max(0, now_ms - self.config.kept_s * 1000)) if trusts_clock else 0
            old = retention.expired(self._logs.values(), before_ms, now_ms)
            full = [one for one in self.ledger.disk_full_ms if one[1] >= before_ms]
            forgotten = [at for at in self.ledger.trimmed_ms.values() if at < before_ms]
            if self._disk()[0] < _FULL_BYTES:
                is_ongoing = full and now_ms - full[-1][1] < 6 * SWEEP_MS
                full.append((full.pop()[0] if is_ongoing else now_ms - SWEEP_MS, now_ms + SWEEP_MS))
            self.ledger = msgspec.structs.replace(
                self.ledger,
                expired_ms=max([self.ledger.expired_ms, *forgotten, *(min(one.last_ms, before_ms) for one in old)]),
                trimmed_ms={name: at for name, at in self.ledger.trimmed_ms.items() if at >= before_ms},
                disk_full_ms=tuple(full),
            )
            self._delete(old)
            self._trim()
            unsealed = list(self._unsealed)
        for one in unsealed:
            with self._lock, contextlib.suppress(OSError):
                self._settle(one)
        with self._lock:
            self._is_stalled = any(one.pending for one in self._unsealed)

    def _settle(self, segment: Segment) -> None:
        self._flush(segment.origin.allocation)
        if segment in self._unsealed and segment.is_closed:
            if not segment.has_content and len(self._logs[segment.origin.allocation]) == 1:
                self._delete([segment])
            elif not segment.pending:
                self._seal(segment)

    def _trim(self) -> None:
        pending = sum(len(one.pending) for one in self._unsealed)
        spare = retention.spare_bytes(*self._disk())
        self._budget_bytes = retention.budget_bytes(self.config.disk_bytes_max, self._size_bytes - pending, spare)
        # A nearly full disk needs space to seal a segment in; without it, all new lines would stay in memory.
        headroom = 2 * retention.segment_bytes(self._budget_bytes)
        if (excess := self._size_bytes + headroom - self._budget_bytes) > 0:
            self._evict(retention.over_budget(self._logs.values(), excess + headroom // 2))
        elif pending > retention.FLOOR_BYTES:  # the disk has space, but rejects writes
            unwritten = ([one for one in log if one.pending] for log in self._logs.values())
            self._evict(retention.over_budget(unwritten, pending - retention.FLOOR_BYTES))

    def _evict(self, segments: list[Segment]) -> None:
        trimmed = dict(self.ledger.trimmed_ms)
        emptied = []
        for one in segments:
            origin = one.origin
            trimmed[origin.owner] = max(one.last_ms, trimmed.get(origin.owner, 0))
            if one is self._logs[origin.allocation][-1] and not one.is_closed:
                emptied.append((origin, Block(one.last_ms, one.last_ms, self._cursor(origin.allocation))))
        self.ledger = msgspec.structs.replace(self.ledger, trimmed_ms=trimmed)
        self._delete(segments)
        for origin, cursor_only in emptied:
            self._add(origin, cursor_only)
            self._flush(origin.allocation)

    def _delete(self, segments: Iterable[Segment]) -> None:
        self._save_ledger()
        for one in segments:
            self._unlink(one.name)
            self._size_bytes -= one.size_bytes
            self._unsealed.pop(one, None)
            one.has_content, one.pending = False, bytearray()
            self._logs[one.origin.allocation].remove(one)
            if not self._logs[one.origin.allocation]:
                del self._logs[one.origin.allocation]
        self._save_ledger()  # there may have been no space before

    def _save_ledger(self) -> None:
        if self.ledger == self._saved:
            return
        content = msgspec.json.encode(self.ledger)
        with contextlib.suppress(OSError):
            try:
                self._replace(_LEDGER, content)
            except OSError:  # on a full disk, the file's own block still has room; a torn ledger is reported as a gap
                with os.fdopen(self._open(_LEDGER), "wb") as file:
                    file.truncate(file.write(content))
            self._saved = self.ledger

    def _disk(self) -> tuple[int, int]:
        """Return the free and the total bytes. If they are unknown, writing will show whether there is space."""
        try:
            usage = shutil.disk_usage(self._directory)
        except OSError:
            return self.config.disk_bytes_max, 0
        return usage.free, usage.total

    def _require_space(self, size_bytes: int) -> None:
        if retention.spare_bytes(*self._disk()) < size_bytes:
            raise OSError("the disk is nearly full")

    def _open(self, name: str) -> int:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        return os.open(self._directory / name, os.O_WRONLY | os.O_CREAT, 0o600)

    def _replace(self, name: str, content: bytes) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        replace_file(self._directory / name, content, is_synced=True, mode=0o600, draft_name=_PARTIAL)

    def _read_file(self, name: str) -> bytes:
        """Return nothing for a file that is lost. Raises OSError if a later attempt may succeed."""
        try:
            return (self._directory / name).read_bytes()
        except OSError as error:
            if error.errno not in {errno.ENOENT, errno.EIO}:
                raise
            return b""

    def _unlink(self, name: str) -> None:
        with contextlib.suppress(OSError):
            (self._directory / name).unlink()


def _blocks_of(segment: Segment, stored: bytes) -> list[Block]:
    content = stored[: segment.written_bytes].ljust(segment.written_bytes) + segment.pending
    found, end = blocks.decode(content)
    if end < len(content):
        found.append(blocks.damaged(found[-1].last_ms if found else segment.first_ms, segment.last_ms))
    return found


def _include(segment: Segment, block: Block) -> None:
    segment.first_ms, segment.last_ms = min(segment.first_ms, block.first_ms), max(segment.last_ms, block.last_ms)
    segment.has_content |= bool(block.count or block.gaps)
    segment.is_closed = block.cursor is not None and block.cursor.is_closed
