"""The LMDB environment of a data directory, with short reads and a single writer thread."""

import errno
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Final

import lmdb
import msgspec
import trio

from node.store import integrity_check
from node.store.data_directory import DataDirectory
from node.store.transaction import Database, Handles, ReadView, WriteView
from node.store.writer_thread import Job, WriterThread
from orca.errors import InvalidConfigError, NotAvailableError, OrcaError, StoreCorruptError, StoreFullError
from orca.host.atomic_files import sync_directory
from orca.model.units import format_bytes

MAP_BYTES_DEFAULT: Final = 2**30
MAP_BYTES_MIN: Final = 2**19
QUEUE_MAX: Final = 1024
GROUP_MAX: Final = 256
FREE_DISK_BYTES_MIN: Final = 16 * 2**20
"""LMDB reports a short write on a full disk as EIO; below this much free space, EIO means a full disk."""
CLOSE_TIMEOUT_S: Final = 30.0
RETRY_S: Final = 1.0
"""Minimum interval between attempts to reopen the file after a disk error."""


class StoreUsage(msgspec.Struct, frozen=True, kw_only=True):
    """The store's space usage.

    `used_bytes` is the size of its pages, `limit_bytes` the point at which growing writes are rejected, and
    `file_bytes` its size on disk. `commit_running_s` is the age of the commit in progress, or 0.
    """

    used_bytes: int
    limit_bytes: int
    map_bytes_max: int
    file_bytes: int
    commit_running_s: float


class Environment:
    """A node's LMDB store; create it with `open`."""

    def __init__(self, data_path: Path, environment: lmdb.Environment, handles: Handles, map_bytes_max: int) -> None:
        self.data_path = data_path
        self.map_bytes_max = map_bytes_max
        self.limit_bytes = map_bytes_max // 8 * 7
        """Writes that increase usage beyond this are rejected."""
        self._lmdb = environment
        self._handles = handles
        self._page_bytes = environment.stat()["psize"]
        self._broken: StoreCorruptError | None = None
        self._retry_at = 0.0
        self._lock = threading.Lock()
        self._readers = 0
        self._commit_began_at: float | None = None
        self._is_closed = False
        # Tasks may use only half of the queue, so that blocking callers always find space.
        self._slots = trio.Semaphore(QUEUE_MAX // 2)
        self._writer: WriterThread[WriteView] = WriterThread(self._commit, queue_max=QUEUE_MAX, group_max=GROUP_MAX)

    @classmethod
    def open(cls, directory: DataDirectory, *, map_bytes_max: int = MAP_BYTES_DEFAULT) -> Environment:
        """Open the store in `directory`, creating it if needed. Blocks.

        `map_bytes_max` limits the size of the sparse file; a store that is already larger keeps its size. Raises
        `StoreCorruptError` for a corrupt store or an unknown schema, `StoreFullError` if there is no disk space for a
        new one, and `InvalidConfigError` for a map below 512 KiB.
        """
        if map_bytes_max < MAP_BYTES_MIN:
            raise InvalidConfigError(
                f"store size of {map_bytes_max} bytes is too small: must be at least {format_bytes(MAP_BYTES_MIN)}"
            )
        page_bytes = os.sysconf("SC_PAGE_SIZE")
        map_bytes_max = (map_bytes_max + page_bytes - 1) // page_bytes * page_bytes
        store_path = directory.store_path
        if not store_path.is_symlink() and not store_path.exists():
            _make_store(store_path, map_bytes_max)
        data_path = integrity_check.check_files(store_path)
        with _translated(data_path):
            environment = _open_lmdb(store_path, map_bytes_max)
        try:
            with _translated(data_path):
                integrity_check.check_schema(_read_schema(environment), data_path)
                handles = _open_databases(environment)
        except OrcaError:
            environment.close()
            raise
        integrity_check.make_files_private(store_path)
        return cls(data_path, environment, handles, max(map_bytes_max, environment.info()["map_size"]))

    def read[T](self, reader: Callable[[ReadView], T]) -> T:
        """Call `reader` on a consistent snapshot and return its result. Thread-safe, but blocking, so keep it short.

        The view is valid only inside `reader`.
        """
        if self._is_closed:
            raise NotAvailableError("the store of this node is closed")
        with self._lock:
            self._readers += 1
        try:
            with _translated(self.data_path), self._lmdb.begin() as transaction:
                return reader(ReadView(transaction, self._handles))
        finally:
            with self._lock:
                self._readers -= 1

    async def write[T](self, change: Callable[[WriteView], T]) -> T:
        """Apply `change` durably and return its result.

        `change` runs on the writer thread, possibly twice, and must touch only its view. If it raises, the exception
        propagates and nothing is written. Raises `StoreFullError` (nothing written) or `NotAvailableError` (queue full
        or store closed). After cancellation the change may or may not be applied. Set a deadline, because a hung disk
        blocks this call.
        """
        async with self._slots:
            return await self._writer.submit(change)

    def write_blocking[T](self, change: Callable[[WriteView], T], timeout_s: float = 60.0) -> T:
        """Like `write`, for worker threads or before the event loop starts.

        Raises `StoreStalledError` if the write is not confirmed within `timeout_s`.
        """
        return self._writer.submit_blocking(change, timeout_s, str(self.data_path))

    def usage(self) -> StoreUsage:
        """Return the current space usage."""
        began_at = self._commit_began_at
        return StoreUsage(
            used_bytes=self.read(ReadView.used_bytes),
            limit_bytes=self.limit_bytes,
            map_bytes_max=self.map_bytes_max,
            file_bytes=self.data_path.stat().st_blocks * 512,
            commit_running_s=0.0 if began_at is None else time.monotonic() - began_at,
        )

    def close(self) -> None:
        """Finish the queued writes and close the file. Blocking and idempotent."""
        if self._is_closed:
            return
        is_done = self._writer.close(CLOSE_TIMEOUT_S)
        self._is_closed = True
        if is_done:
            # Otherwise the writer still uses the map, which stays open until exit.
            self._lmdb.close()

    def __enter__(self) -> Environment:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _commit(self, group: list[Job[WriteView]]) -> None:
        """Commit `group` in one transaction; if that fails, retry each job separately."""
        try:
            results = self._transact(group)
        except Exception as error:  # noqa: BLE001 - passed to the caller of the write
            if len(group) == 1:
                group[0].done(None, error)
                return
            for job in group:
                self._commit([job])
            return
        for job, result in zip(group, results, strict=True):
            job.done(result, None)

    def _transact(self, group: list[Job[WriteView]]) -> list[Any]:
        if self._broken is not None:
            self._reopen(self._broken)
        info = self._lmdb.info()
        before_txn, held_bytes = info["last_txnid"], (info["last_pgno"] + 1) * self._page_bytes
        self._commit_began_at = time.monotonic()
        try:
            with _translated(self.data_path), self._lmdb.begin(write=True) as transaction:
                view = WriteView(transaction, self._handles)
                # Usage never exceeds the file's pages, so skip the exact count when far from the limit.
                is_near = held_bytes > self.limit_bytes // 8 * 7
                before_bytes = view.used_bytes() if is_near else held_bytes
                results = [job.change(view) for job in group]
                if is_near or held_bytes + view.growth_bytes_max(self._page_bytes) > self.limit_bytes:
                    self._check_capacity(before_bytes, view.used_bytes())
            return results
        except StoreCorruptError as error:
            # Only LMDB errors affect the whole store; a change may report a single corrupt record.
            if isinstance(error.__cause__, lmdb.Error):
                self._broken, self._retry_at = error, time.monotonic() + RETRY_S
            raise
        except StoreFullError:
            assert self._lmdb.info()["last_txnid"] == before_txn, "a write that failed for lack of space became visible"
            raise
        finally:
            self._commit_began_at = None

    def _reopen(self, failure: StoreCorruptError) -> None:
        """Reopen the file after a disk error; re-raise `failure` while the disk is still unwritable.

        Earlier commits are intact and the failed write is absent, but LMDB may reject the old handle.
        """
        with self._lock:
            if self._readers or time.monotonic() < self._retry_at:
                raise StoreCorruptError(failure.message) from failure
            self._retry_at = time.monotonic() + RETRY_S
            try:
                _try_disk(self.data_path.with_name("probe"))
                self._lmdb.close()
                with _translated(self.data_path):
                    self._lmdb = _open_lmdb(self.data_path.parent, self.map_bytes_max)
                    self._handles = _open_databases(self._lmdb)
            except (OSError, OrcaError) as error:
                raise StoreCorruptError(failure.message) from error
        self._broken = None

    def _check_capacity(self, before_bytes: int, after_bytes: int) -> None:
        if after_bytes > self.limit_bytes and after_bytes > before_bytes:
            raise StoreFullError(
                f"the store {self.data_path} is full: {format_bytes(before_bytes)} of "
                f"{format_bytes(self.limit_bytes)} in use, {format_bytes(after_bytes - before_bytes)} more "
                "requested",
                hint="increase the store size in the node's configuration, or remove unused services",
            )


def _make_store(store_path: Path, map_bytes_max: int) -> None:
    """Create an empty store atomically, by building it in a temporary directory and renaming that."""
    new_path = store_path.with_name(store_path.name + ".new")
    try:
        if new_path.exists():
            shutil.rmtree(new_path)  # empty leftover from a crash at this step
        new_path.mkdir(mode=0o700)
        with _translated(new_path / "data.mdb"):
            environment = _open_lmdb(new_path, map_bytes_max)
            with environment:
                handle = environment.open_db(Database.META.value.encode())
                with environment.begin(write=True) as transaction:
                    transaction.put(b"schema", integrity_check.encode_schema(), db=handle)
        sync_directory(new_path)
        new_path.rename(store_path)
        sync_directory(store_path.parent)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise StoreFullError(f"no disk space for a new store at {store_path}") from error
        raise StoreCorruptError(f"cannot create the store {store_path}: {error.strerror}") from error


def _open_lmdb(store_path: Path, map_bytes_max: int) -> lmdb.Environment:
    return lmdb.open(os.fspath(store_path), map_size=map_bytes_max, max_dbs=32, mode=0o600, readahead=False)


def _open_databases(environment: lmdb.Environment) -> Handles:
    return {database: environment.open_db(database.value.encode()) for database in Database}


def _try_disk(path: Path) -> None:
    """Write and remove a test file at `path`. Raises OSError if that fails."""
    try:
        with path.open("wb", buffering=0) as file:
            file.write(b"?")
            os.fsync(file.fileno())
    finally:
        path.unlink(missing_ok=True)


def _read_schema(environment: lmdb.Environment) -> bytes | None:
    try:
        handle = environment.open_db(Database.META.value.encode(), create=False)
    except lmdb.NotFoundError:
        return None
    with environment.begin() as transaction:
        return transaction.get(b"schema", db=handle)


@contextmanager
def _translated(data_path: Path) -> Iterator[None]:
    """Convert LMDB errors to OrcaErrors."""
    try:
        yield
    except (lmdb.MapFullError, lmdb.TxnFullError) as error:
        raise StoreFullError(f"the store {data_path} is full: its map has no space for this write") from error
    except lmdb.Error as error:
        if _is_disk_full(error, data_path):
            raise StoreFullError(f"the disk holding {data_path} is full") from error
        raise StoreCorruptError(
            f"the store {data_path} failed: {error}; writes are rejected until the disk recovers. Check the disk"
        ) from error


def _is_disk_full(error: lmdb.Error, data_path: Path) -> bool:
    code = getattr(error, "code", 0)
    if code in (errno.ENOSPC, errno.EDQUOT):
        return True
    if code != errno.EIO:
        return False
    try:
        room = os.statvfs(data_path)
    except OSError:
        return False
    return room.f_bavail * room.f_frsize < FREE_DISK_BYTES_MIN
