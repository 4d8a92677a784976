"""`LogStore` implementation backed by an append-only file next to LMDB.

LMDB syncs twice per commit (data, then the meta page) and copies every page on the path from the root. One synchronous
append takes less than half as long, and that dominates the latency of a change. LMDB stores the log file's id, and the
node does not start if the file is missing or has another id.

A single thread performs the writes in order, so the event loop never waits for the disk.
"""

import secrets
import threading
from collections.abc import Callable
from typing import Final

import msgspec
import trio

from consensus.log_store_interface import (
    Entry,
    LoadedLog,
    LogWrite,
    Snapshot,
    apply_write,
    assert_commit,
    assert_contiguous,
    assert_truncation,
)
from node.store.checksums import add_checksum, verify_checksum
from node.store.lmdb_environment import Environment
from node.store.raft_log_file import ID_BYTES, LogFile, encode_change
from node.store.transaction import Database, WriteView
from node.store.writer_thread import Job, WriterThread
from orca.errors import StoreCorruptError, StoreFullError, StoreStalledError
from orca.model.ids import LogIndex
from orca.model.units import format_bytes

STALLED_S: Final = 60.0
FILE_NAME: Final = "raft.log"
QUIET_BYTES_MAX: Final = 4 * 2**20
"""Writes without entries never trigger compaction, so the file is rewritten after this many bytes of them."""
_ENTRY_BYTES: Final = 16
"""The overhead of an entry beyond its payload."""
_CLOSE_S: Final = 30.0
_FILE_ID: Final = b"log_file"


class FileLogStore:
    """The node's Raft log. All methods except `save` block, so call them from a thread."""

    def __init__(self, environment: Environment, file: LogFile, loaded: LoadedLog) -> None:
        self.environment = environment
        self._file = file
        self._is_at_limit = False
        self._bytes_max = environment.limit_bytes
        self._lock = threading.Lock()
        self._kept = LoadedLog()
        self._entries: list[Entry] = []
        self._quiet_bytes = 0
        self._has_failed = False
        self._remember(loaded)
        self._writer: WriterThread[LogFile] = WriterThread(self._perform, queue_max=64, group_max=1, name="log-writer")

    @classmethod
    def open(cls, environment: Environment) -> FileLogStore:
        """Open the log that belongs to `environment`, creating an empty one for a new store.

        Raises `StoreCorruptError` if it is corrupt or from another node, or `StoreFullError` if it cannot be created.
        """
        path = environment.data_path.parent / FILE_NAME
        record = environment.read(lambda view: view.get(Database.RAFT, _FILE_ID))
        if record is None:
            file = create_log_file(environment, LoadedLog())
        else:
            what = f"the id of the log in {environment.data_path}"
            file = LogFile.open(path, verify_checksum(record, what, salt=_FILE_ID))
        return cls(environment, file, file.read())

    def load(self) -> LoadedLog:
        """Load the log, verifying each record. Raises `StoreCorruptError`."""
        with self._lock:
            return self._file.read()

    def load_again(self) -> LoadedLog:
        """Reload from disk after a failed write, once all queued writes have finished.

        Raises `StoreStalledError` while the disk is unresponsive, and `StoreFullError` while it is full.
        """
        return self._writer.submit_blocking(lambda _file: self._reload(), STALLED_S, str(self._file.path))

    def write(self, batch: LogWrite) -> None:
        """Make `batch` durable. Raises `StoreFullError` (nothing written) or `StoreStalledError` (outcome unknown)."""
        self._writer.submit_blocking(lambda _file: self._write(batch), STALLED_S, str(self._file.path))

    async def save(self, batch: LogWrite) -> None:
        """Like `write`, from the trio loop. After cancellation the batch may or may not be written."""
        with trio.move_on_after(STALLED_S) as scope:
            await self._writer.submit(lambda _file: self._write(batch))
        if scope.cancelled_caught:
            raise StoreStalledError(
                f"the disk did not confirm a log write within {STALLED_S:g} s; it may still complete"
            )

    async def has_space(self) -> bool:
        """Return whether the log could grow now."""
        with trio.move_on_after(STALLED_S):
            return await self._writer.submit(lambda _file: self._has_space())
        return False

    def entries(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return the entries `first` to `last` inclusive, which must exist. Reads the whole file."""
        loaded = self.load()
        lowest, highest = loaded.snapshot_index + 1, loaded.last_index
        assert lowest <= first <= last <= highest, f"{first} to {last} is not within {lowest} to {highest}"
        return loaded.entries[first - lowest : last - lowest + 1]

    def reset(self) -> None:
        """Durably empty the log. Use only after archiving it."""
        self._writer.submit_blocking(lambda _file: self._rewrite(LoadedLog()), STALLED_S, str(self._file.path))

    def close(self) -> None:
        """Finish the queued writes and close the file. Idempotent."""
        if self._writer.close(_CLOSE_S):
            self._file.close()

    def __enter__(self) -> FileLogStore:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # ------------------------------------------------------------------ on the writer thread

    def _perform(self, group: list[Job[LogFile]]) -> None:
        for job in group:
            try:
                with self._lock:
                    result = job.change(self._file)
            except Exception as error:  # noqa: BLE001 - passed to the caller of the write
                self._has_failed = True
                job.done(None, error)
            else:
                self._has_failed = False
                job.done(result, None)

    def _write(self, batch: LogWrite) -> None:
        if batch.snapshot is not None or self._quiet_bytes > QUIET_BYTES_MAX:
            # Entries are cached in memory; the snapshot payload is rarely needed and is not.
            now = self._file.read() if batch.snapshot is None else self._now()
            after = apply_write(now, batch)
            self._check_capacity(_size_of(after))
            self._rewrite(after)
            return
        base_index, last_index = self._kept.snapshot_index, self._last_index
        if batch.truncate_from is not None:
            assert_truncation(batch.truncate_from, base_index, last_index)
            last_index = LogIndex(batch.truncate_from - 1)
        assert_contiguous(batch.entries, last_index)
        if batch.commit_index is not None:
            assert_commit(batch.commit_index, LogIndex(last_index + len(batch.entries)))
        body = encode_change(batch)
        before = self._file.end_bytes
        self._check_capacity(before + len(body))
        self._file.append(body)
        del self._entries[last_index - base_index :]
        self._entries += batch.entries
        self._kept = msgspec.structs.replace(
            self._kept,
            hard_state=batch.hard_state or self._kept.hard_state,
            commit_index=LogIndex(max(self._kept.commit_index, batch.commit_index or 0)),
        )
        if not batch.entries:
            self._quiet_bytes += self._file.end_bytes - before

    def _reload(self) -> LoadedLog:
        if self._has_failed:
            self._file.check_space()
        if self._file.is_broken:
            self._file.reopen()
        loaded = self._file.read()
        self._remember(loaded)
        return loaded

    @property
    def _last_index(self) -> LogIndex:
        return LogIndex(self._kept.snapshot_index + len(self._entries))

    def _now(self) -> LoadedLog:
        """Return the cached log, without the snapshot payload."""
        return msgspec.structs.replace(self._kept, entries=tuple(self._entries))

    def _rewrite(self, loaded: LoadedLog) -> None:
        """Replace the file with one holding `loaded`."""
        self._file.rewrite(loaded)
        self._remember(loaded)

    def _remember(self, loaded: LoadedLog) -> None:
        """Cache the entries, which Raft holds in memory anyway, and the snapshot's metadata."""
        snapshot = None if loaded.snapshot is None else Snapshot(meta=loaded.snapshot.meta, payload=b"")
        self._kept = msgspec.structs.replace(loaded, snapshot=snapshot, entries=())
        self._entries = list(loaded.entries)
        self._quiet_bytes = 0

    def _has_space(self) -> bool:
        try:
            self._file.check_space()
        except StoreFullError, StoreCorruptError:
            return False
        return not self._is_at_limit

    def _check_capacity(self, after_bytes: int) -> None:
        self._is_at_limit = after_bytes > max(self._bytes_max, self._file.end_bytes)
        if self._is_at_limit:
            raise StoreFullError(
                f"the log {self._file.path} is full: {format_bytes(self._file.end_bytes)} of "
                f"{format_bytes(self._bytes_max)} in use",
                hint="increase the store size in the node's configuration, or remove unused services",
            )


def _size_of(loaded: LoadedLog) -> int:
    """Estimate the size of a file holding `loaded`."""
    snapshot = 0 if loaded.snapshot is None else len(loaded.snapshot.payload)
    return snapshot + sum(len(entry.payload) + _ENTRY_BYTES for entry in loaded.entries)


def has_log_file(environment: Environment) -> bool:
    """Return whether the store names a log file."""
    return environment.read(lambda view: view.get(Database.RAFT, _FILE_ID)) is not None


def create_log_file(
    environment: Environment, loaded: LoadedLog, along_with: Callable[[WriteView], None] = lambda _view: None
) -> LogFile:
    """Create a log file that holds `loaded`. Then record its id in the store, in one commit `along_with` a write."""
    file_id = secrets.token_bytes(ID_BYTES)
    file = LogFile.create(environment.data_path.parent / FILE_NAME, file_id, loaded)

    def record_id(view: WriteView) -> None:
        view.put(Database.RAFT, _FILE_ID, add_checksum(file_id, salt=_FILE_ID))
        along_with(view)

    environment.write_blocking(record_id)
    return file
