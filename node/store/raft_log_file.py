"""The file that holds all persistent Raft state: hard state, snapshot and entries.

    base       file id, hard state, snapshot metadata and the length of this section
    snapshot   its payload, if there is one
    change     the entries after it
    --- the section above is written under a temporary name, synced and renamed ---
    change     one per write: hard state, truncation, entries, commit index
    zeros      padding to the next multiple of `STEP_BYTES`

Each change is one record that overwrites preallocated zeros, so a single O_DSYNC write is durable without a file size
update. The file grows in steps of `STEP_BYTES`, and each snapshot starts a new file, which bounds its size.

Any flaw in the renamed section is corruption. After it, only the last record may be torn (see `raft_log_records`); that
record was never acknowledged, and its remains are zeroed before the next write.
"""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from consensus.log_store_interface import (
    Entry,
    EntryKind,
    HardState,
    LoadedLog,
    LogWrite,
    Snapshot,
    SnapshotMeta,
    assert_contiguous,
    decode_membership,
)
from node.store.integrity_check import RECOVERY_HINT
from node.store.raft_log_records import (
    STEP_BYTES,
    VERSION,
    Record,
    check_tail,
    encode_record,
    read_record,
    read_records,
)
from orca.errors import UNREADABLE, StoreCorruptError, StoreFullError
from orca.host.atomic_files import sync_directory
from orca.model.ids import LogIndex, Term

ENTRIES_PER_RECORD: Final = 1024
ID_BYTES: Final = 16
SPARE_BYTES: Final = 2 * STEP_BYTES
"""A disk with less free space counts as full."""
_FORMAT: Final = "orca-raft-log"
_BASE, _SNAPSHOT, _CHANGE = 1, 2, 3
_TERM_MAX: Final = 2**56 - 1
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class _Base(msgspec.Struct, frozen=True, kw_only=True):
    """The first record."""

    format: str
    file_id: bytes
    rest_bytes: int
    """The length of the renamed section after this record."""
    hard_state: HardState
    commit_index: LogIndex
    snapshot: SnapshotMeta | None


class _Change(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """A `LogWrite` without its snapshot."""

    hard_state: HardState | None = None
    truncate_from: LogIndex | None = None
    entries: tuple[Entry, ...] = ()
    commit_index: LogIndex | None = None


_encoder: Final = msgspec.msgpack.Encoder()
_base_decoder: Final = msgspec.msgpack.Decoder(_Base)
_change_decoder: Final = msgspec.msgpack.Decoder(_Change)


def encode_change(batch: LogWrite) -> bytes:
    """Encode `batch` as the body of a change record."""
    return _encoder.encode(
        _Change(
            hard_state=batch.hard_state,
            truncate_from=batch.truncate_from,
            entries=batch.entries,
            commit_index=batch.commit_index,
        )
    )


class LogFile:
    """An open log file. Its methods block and are not thread-safe."""

    def __init__(self, path: Path, file_id: bytes) -> None:
        self.path = path
        self._id = file_id
        self._fd: int | None = None
        self._end = 0
        self._size = 0
        self._broken: StoreCorruptError | None = None

    @classmethod
    def create(cls, path: Path, file_id: bytes, loaded: LoadedLog) -> LogFile:
        """Create a file holding `loaded`, replacing any file at `path`. Raises StoreFullError."""
        file = cls(path, file_id)
        file.rewrite(loaded)
        return file

    @classmethod
    def open(cls, path: Path, file_id: bytes) -> LogFile:
        """Open and verify the file at `path`. Raises StoreCorruptError."""
        file = cls(path, file_id)
        file._check_path()
        with file._guarded():
            file._open()
        file._zero_tail()
        return file

    def reopen(self) -> None:
        """Reopen the file after a failure and adopt its current contents. Raises StoreCorruptError."""
        self._broken = None
        with self._guarded():
            self._open()
        self._zero_tail()

    @property
    def is_broken(self) -> bool:
        """Whether writes are rejected because the contents on disk are unknown."""
        return self._broken is not None

    @property
    def end_bytes(self) -> int:
        """The number of bytes in use."""
        return self._end

    def read(self) -> LoadedLog:
        """Load the log, verifying each record. Raises StoreCorruptError."""
        data = self._read()
        loaded, end = _Reader(data, self._id, str(self.path)).read()
        if end != self._end:
            raise self._damaged(f"its records end at byte {end}, but {self._end} bytes were written")
        return loaded

    def append(self, body: bytes) -> None:
        """Durably append a change.

        Raises StoreFullError if nothing was written. Raises StoreCorruptError if the outcome is unknown, as does every
        later write until `reopen`.
        """
        self._check_broken()
        record = encode_record(self._id, self._end, _CHANGE, body)
        end = self._end + len(record)
        size = max(self._size, _round_up(end))
        data = record if size == self._size else record + bytes(size - end)
        try:
            _write_all(self._fd_now(), data, self._end)
        except OSError as error:
            self._roll_back()
            raise self._failure(error) from error
        self._end, self._size = end, size

    def rewrite(self, loaded: LoadedLog) -> None:
        """Durably replace the file with one holding `loaded`. Raises the same errors as `append`."""
        self._check_broken()
        new_path = self.path.with_name(self.path.name + ".new")
        try:
            end, size = _write_new(new_path, list(_initial_records(self._id, loaded)))
            new_path.rename(self.path)
        except OSError as error:
            with suppress(OSError):
                new_path.unlink(missing_ok=True)
            raise self._failure(error) from error
        with self._guarded():
            sync_directory(self.path.parent)
            self._open()
        self._end, self._size = end, size

    def check_space(self) -> None:
        """Raise StoreFullError unless the file could grow. An append proves nothing, as it may fit in the padding."""
        probe = self.path.with_name(self.path.name + ".new")
        try:
            _write_new(probe, [os.urandom(SPARE_BYTES - 1)])  # zeros take no space on a compressing file system
        except OSError as error:
            raise self._failure(error) from error
        finally:
            with suppress(OSError):
                probe.unlink()

    def close(self) -> None:
        """Close the file. Idempotent."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None

    # ------------------------------------------------------------------ internals

    def _open(self) -> None:
        self.close()
        self._fd = os.open(self.path, os.O_RDWR | os.O_DSYNC | os.O_CLOEXEC | os.O_NOFOLLOW)

    def _fd_now(self) -> int:
        assert self._fd is not None, "the log file is closed"
        return self._fd

    def _read(self) -> bytes:
        fd = self._fd_now()
        with self._guarded():
            size = os.fstat(fd).st_size
            pieces = []
            place = 0
            while place < size and (piece := os.pread(fd, size - place, place)):
                pieces.append(piece)
                place += len(piece)
        return b"".join(pieces)

    def _check_path(self) -> None:
        try:
            found = self.path.lstat()
        except OSError as error:
            raise self._damaged(f"it cannot be read ({error.strerror})") from error
        if not stat.S_ISREG(found.st_mode):
            raise self._damaged("it is not a regular file")
        if found.st_uid != os.geteuid():
            raise StoreCorruptError(
                f"{self.path} is owned by user {found.st_uid}, but this process runs as {os.geteuid()}; change "
                "its owner"
            )
        if stat.S_IMODE(found.st_mode) != 0o600:
            self.path.chmod(0o600)
        self.path.with_name(self.path.name + ".new").unlink(missing_ok=True)

    def _zero_tail(self) -> None:
        """Find the end of the records and zero everything after it."""
        data = self._read()
        _, self._end = _Reader(data, self._id, str(self.path)).read()
        # Round down, so that the next write past this point restores the size to a multiple.
        self._size = len(data) // STEP_BYTES * STEP_BYTES
        if any(data[self._end :]):
            try:
                self._zero_remains()
            except OSError as error:
                raise self._failure(error) from error

    def _roll_back(self) -> None:
        """Zero a failed write, so that none of it is read after a restart or a later append."""
        try:
            self._zero_remains()
        except OSError as error:
            self._broken = StoreCorruptError(_failed(self.path, error))

    def _zero_remains(self) -> None:
        """Leave the padding alone: overwriting it takes space in a sparse file or on a copy-on-write file system."""
        fd = self._fd_now()
        tail = os.pread(fd, os.fstat(fd).st_size - self._end, self._end)
        _write_all(fd, bytes(len(tail.rstrip(b"\0"))), self._end)

    def _failure(self, error: OSError) -> StoreFullError | StoreCorruptError:
        if self._broken is None and error.errno in _FULL:
            return StoreFullError(f"the disk holding {self.path} is full")
        self._broken = self._broken or StoreCorruptError(_failed(self.path, error))
        return StoreCorruptError(self._broken.message)

    def _check_broken(self) -> None:
        if self._broken is not None:
            raise StoreCorruptError(self._broken.message) from self._broken

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        """Convert disk errors to StoreCorruptError and mark the file as broken."""
        try:
            yield
        except OSError as error:
            self._broken = StoreCorruptError(_failed(self.path, error))
            raise self._broken from error

    def _damaged(self, what: str) -> StoreCorruptError:
        return StoreCorruptError(f"{self.path}: {what}: {RECOVERY_HINT}")


def _failed(path: Path, error: OSError) -> str:
    return (
        f"the store {path} failed: {error.strerror or error}; writes are rejected until the disk recovers. Check the "
        "disk"
    )


def _write_all(fd: int, data: bytes, place: int) -> None:
    done = os.pwrite(fd, data, place)
    while done < len(data):  # short write on a nearly full disk; the next call raises
        done += os.pwrite(fd, data[done:], place + done)


def _write_new(path: Path, pieces: list[bytes]) -> tuple[int, int]:
    """Write and sync a new file; return the end of its content and its padded size."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        end = 0
        for piece in pieces:
            _write_all(fd, piece, end)
            end += len(piece)
        size = _round_up(end)
        _write_all(fd, bytes(size - end), end)
        os.fsync(fd)
    finally:
        os.close(fd)
    return end, size


def _round_up(size: int) -> int:
    """Round up to the next step, always leaving some padding."""
    return (size // STEP_BYTES + 1) * STEP_BYTES


def _initial_records(file_id: bytes, loaded: LoadedLog) -> Iterator[bytes]:
    """Yield the records of the renamed section, starting with the base, which holds its length."""
    bodies = []
    if loaded.snapshot is not None:
        bodies.append((_SNAPSHOT, loaded.snapshot.payload))
    for start in range(0, len(loaded.entries), ENTRIES_PER_RECORD):
        batch = LogWrite(entries=loaded.entries[start : start + ENTRIES_PER_RECORD])
        bodies.append((_CHANGE, encode_change(batch)))
    head_bytes = len(encode_record(file_id, 0, 0, b""))
    base = _encoder.encode(
        _Base(
            format=_FORMAT,
            file_id=file_id,
            rest_bytes=sum(head_bytes + len(body) for _, body in bodies),
            hard_state=loaded.hard_state,
            commit_index=loaded.commit_index,
            snapshot=None if loaded.snapshot is None else loaded.snapshot.meta,
        )
    )
    place = 0
    for kind, body in ((_BASE, base), *bodies):
        # The base stores the file id, so its own checksum does not depend on it.
        record = encode_record(b"" if kind == _BASE else file_id, place, kind, body)
        place += len(record)
        yield record


class _Reader:
    """Decodes a log from the bytes of its file."""

    def __init__(self, data: bytes, file_id: bytes, name: str) -> None:
        self._data = data
        self._id = file_id
        self._name = name
        self._hard_state = HardState()
        self._entries: list[Entry] = []
        self._commit_index = LogIndex(0)
        self._snapshot: Snapshot | None = None

    def read(self) -> tuple[LoadedLog, int]:
        """Return the log and the offset at which its records end."""
        base, place = self._read_base()
        self._hard_state, self._commit_index = base.hard_state, base.commit_index
        base_end = place + base.rest_bytes
        is_first = True
        for record in read_records(self._data, self._id, place):
            self._check_version(record, place)
            if is_first and base.snapshot is not None:
                if record.kind != _SNAPSHOT:
                    raise self._damaged(f"expected the snapshot at byte {place}")
                self._snapshot = Snapshot(meta=base.snapshot, payload=record.body)
            else:
                self._take(record, place)
            is_first, place = False, record.end
        if place < base_end or (is_first and base.snapshot is not None):
            raise self._damaged(f"the record at byte {place} is corrupt")
        flaw = check_tail(self._data, self._id, place)
        if flaw:
            raise self._damaged(flaw)
        if self._commit_index > self._last_index:
            raise self._damaged(f"it ends at entry {self._last_index}, but entry {self._commit_index} was committed")
        loaded = LoadedLog(
            hard_state=self._hard_state,
            snapshot=self._snapshot,
            entries=tuple(self._entries),
            commit_index=self._commit_index,
        )
        return loaded, place

    @property
    def _base_index(self) -> LogIndex:
        return LogIndex(0) if self._snapshot is None else self._snapshot.meta.last_index

    @property
    def _last_index(self) -> LogIndex:
        return LogIndex(self._base_index + len(self._entries))

    def _read_base(self) -> tuple[_Base, int]:
        record = read_record(self._data, b"", 0)
        if record is None:
            raise self._damaged("it does not start with an Orca log header")
        self._check_version(record, 0)
        base = self._decode(_base_decoder, record.body, 0)
        if record.kind != _BASE or base.format != _FORMAT:
            raise self._damaged("it is not an Orca log")
        if base.file_id != self._id:
            raise self._damaged("it is the log of another node, or of an earlier store of this node")
        return base, record.end

    def _check_version(self, record: Record, place: int) -> None:
        if record.version > VERSION:
            raise StoreCorruptError(
                f"{self._name}: the record at byte {place} has version {record.version}, but this release "
                f"supports up to {VERSION}: it was written by a newer version of Orca; start that version"
            )

    def _decode[T](self, decoder: msgspec.msgpack.Decoder[T], body: bytes, place: int) -> T:
        try:
            return decoder.decode(body)
        except UNREADABLE as error:
            raise self._damaged(f"the record at byte {place} cannot be read ({error})") from error

    def _take(self, record: Record, place: int) -> None:
        if record.kind != _CHANGE:
            raise self._damaged(f"the record at byte {place} has invalid kind {record.kind}")
        change = self._decode(_change_decoder, record.body, place)
        try:
            self._apply(change)
        except (AssertionError, ValueError) as error:
            raise self._damaged(f"the record at byte {place} is inconsistent with earlier records ({error})") from error
        self._hard_state = change.hard_state or self._hard_state
        self._commit_index = max(self._commit_index, change.commit_index or LogIndex(0))

    def _apply(self, change: _Change) -> None:
        if change.truncate_from is not None:
            kept = change.truncate_from - self._base_index - 1
            assert 0 <= kept < len(self._entries), f"it truncates from {change.truncate_from}"
            del self._entries[kept:]
        assert_contiguous(change.entries, self._last_index)
        term = self._entries[-1].term if self._entries else self._base_term
        for entry in change.entries:
            assert term <= entry.term <= _TERM_MAX, f"entry {entry.index} has term {entry.term} after term {term}"
            term = entry.term
            if entry.kind is EntryKind.MEMBERSHIP:
                decode_membership(entry.payload)
        self._entries += change.entries

    @property
    def _base_term(self) -> Term:
        return Term(0) if self._snapshot is None else self._snapshot.meta.last_term

    def _damaged(self, what: str) -> StoreCorruptError:
        return StoreCorruptError(f"{self._name}: {what}: {RECOVERY_HINT}")
