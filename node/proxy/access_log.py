"""The access log, written by a thread so that requests never wait for the disk.

Records are buffered in memory and appended a few times a second. If the disk cannot keep up, records are dropped and
counted, and the node's log reports how many.
"""

import fcntl
import os
from io import FileIO
from pathlib import Path
from typing import Final

import structlog
import trio

from node.proxy.access_log_format import AccessFormat, AccessRecord, format_line

_log = structlog.get_logger(__name__)
WAITING_MAX: Final = 50_000
"""Maximum buffered records, about 500 bytes each."""
FLUSH_S: Final = 0.25
FILE_BYTES_MAX: Final = 64 * 2**20
FILES_KEPT: Final = 4
"""Rotated files kept in addition to the current one."""
_LAST_WRITE_S: Final = 2.0
_WARN_INTERVAL_S: Final = 60.0


class AccessLog:
    """Appends to `path` with mode 0600; query strings are logged only with `shows_queries`."""

    def __init__(self, path: Path, how: AccessFormat, *, shows_queries: bool = False) -> None:
        self.dropped = 0
        """Number of records that were not written."""
        self._path = path
        self._how = how
        self._shows_queries = shows_queries
        self._waiting: list[AccessRecord] = []
        self._wakeup = trio.Event()
        self._warned_at = float("-inf")

    def add(self, served: AccessRecord) -> None:
        """Buffer a record, or drop it if the buffer is full."""
        if len(self._waiting) >= WAITING_MAX:
            self.dropped += 1
            return
        self._waiting.append(served)
        self._wakeup.set()

    async def run(self) -> None:
        """Write records until cancelled, then flush the buffer."""
        try:
            while True:
                await self._wakeup.wait()
                await trio.sleep(FLUSH_S)
                self._wakeup = trio.Event()
                await self._write_waiting()
        finally:
            with trio.move_on_after(_LAST_WRITE_S, shield=True):
                await self._write_waiting()

    async def _write_waiting(self) -> None:
        batch, self._waiting = self._waiting, []
        if not batch:
            return
        try:
            await trio.to_thread.run_sync(self._append, batch)
        except OSError as error:
            self.dropped += len(batch)
            if trio.current_time() - self._warned_at > _WARN_INTERVAL_S:
                self._warned_at = trio.current_time()
                _log.warning("access_log_failed", path=str(self._path), reason=str(error), dropped=self.dropped)

    def _append(self, batch: list[AccessRecord]) -> None:
        """Append `batch`; runs in a thread. Reopens the file each time to support external rotation."""
        payload = b"".join(format_line(one, self._how, shows_queries=self._shows_queries) for one in batch)
        with self._open() as file:
            fcntl.flock(file, fcntl.LOCK_EX)  # proxy workers write to the same file
            if file.tell() + len(payload) <= FILE_BYTES_MAX:
                _write_all(file.fileno(), payload)
                return
            if self._is_at_path(file):
                self._rotate()
            with self._open() as fresh:
                _write_all(fresh.fileno(), payload)

    def _is_at_path(self, file: FileIO) -> bool:
        """Return whether `file` has not been moved since it was opened."""
        try:
            return os.path.samestat(self._path.stat(), os.fstat(file.fileno()))
        except FileNotFoundError:
            return False

    def _open(self) -> FileIO:
        descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        return FileIO(descriptor, "ab")

    def _rotate(self) -> None:
        """Rename `access.log` to `access.log.1` and so on, dropping the oldest."""
        names = [self._path, *(Path(f"{self._path}.{number}") for number in range(1, FILES_KEPT + 1))]
        for older, newer in zip(reversed(names[1:]), reversed(names[:-1]), strict=True):
            if newer.exists():
                newer.replace(older)


def _write_all(descriptor: int, payload: bytes) -> None:
    rest = memoryview(payload)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def open_access_log(where: str, directory: Path, *, shows_queries: bool) -> AccessLog | None:
    """Create the log configured by `where` (`orca.config.ProxySection.access_log`), or None if it is empty."""
    if not where:
        return None
    how, _, path = where.partition(":") if not where.startswith("/") else ("json", "", where)
    return AccessLog(Path(path) if path else directory / "access.log", AccessFormat(how), shows_queries=shows_queries)
