"""Move the Raft log of store version 1 out of LMDB, where it has one key per entry and a chunked snapshot.

Each record's checksum also covers its key, which detects torn, modified and misplaced records.

The first payload byte is the record version, 1. Version 0 had no such byte: its entries start with zero (a term below
2**56) and its other records with a MessagePack map, 0x80 to 0x8f. It had no entry kinds or snapshot membership, and is
read as ordinary entries of a Raft group that never changed.
"""

import struct
from typing import Final

import msgspec

from consensus.log_store_interface import (
    Entry,
    EntryKind,
    HardState,
    LoadedLog,
    Snapshot,
    SnapshotMeta,
    decode_membership,
)
from node.store.checksums import verify_checksum
from node.store.integrity_check import RECOVERY_HINT, encode_schema
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import create_log_file, has_log_file
from node.store.transaction import Database, ReadView, WriteView
from orca.errors import UNREADABLE, StoreCorruptError
from orca.model.ids import LogIndex, Term

RECORD_VERSION: Final = 1
_ENTRY_HEAD: Final = struct.Struct(">BBQ")  # version, kind, term
_OLD_ENTRY_HEAD: Final = struct.Struct(">Q")  # term
_TERM_MAX: Final = 2**56 - 1
_KINDS: Final = {kind.value: kind for kind in EntryKind}
_HARD_STATE: Final = b"hard_state"
_SNAPSHOT_META: Final = b"snapshot_meta"
_COMMITTED: Final = b"committed"


class _SnapshotRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The snapshot's metadata and size."""

    meta: SnapshotMeta
    payload_bytes: int


class _CommittedRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The highest index known to be committed."""

    index: LogIndex


def move_raft_log_to_file(environment: Environment) -> None:
    """Give a store that has no log file one with the log from LMDB. Blocks."""
    if has_log_file(environment):
        return

    def finish(view: WriteView) -> None:
        view.put(Database.META, b"schema", encode_schema())
        LmdbLog.forget(view)

    create_log_file(environment, LmdbLog(environment).load(), finish).close()


class LmdbLog:
    """The log in the node's LMDB environment; it can only be read and deleted."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment

    def load(self) -> LoadedLog:
        """Load the log, verifying each record. Raises `StoreCorruptError`."""
        return self._environment.read(self._load)

    @staticmethod
    def forget(view: WriteView) -> None:
        """Delete the log."""
        view.delete_range(Database.LOG)
        view.delete_range(Database.SNAPSHOT)
        for key in (_HARD_STATE, _SNAPSHOT_META, _COMMITTED):
            view.delete(Database.RAFT, key)

    def _what(self, record: str) -> str:
        return f"{record} in {self._environment.data_path}"

    def _load(self, view: ReadView) -> LoadedLog:
        snapshot = self._read_snapshot(view)
        snapshot_index = LogIndex(0) if snapshot is None else snapshot.meta.last_index
        first_key, last_key = view.first_key(Database.LOG), view.last_key(Database.LOG)
        entries: tuple[Entry, ...] = ()
        if first_key is not None and last_key is not None:
            first, last = _index_of(first_key), _index_of(last_key)
            if first != snapshot_index + 1:
                raise StoreCorruptError(
                    f"{self._what('the log')} starts at entry {first}, but the snapshot ends at "
                    f"{snapshot_index}: {RECOVERY_HINT}"
                )
            entries = self._read_entries(view, first, last)
        hard_state = self._read_record(view, _HARD_STATE, HardState) or HardState()
        committed = self._committed(view)
        last_index = entries[-1].index if entries else snapshot_index
        if committed > last_index:
            raise StoreCorruptError(
                f"{self._what('the log')} ends at entry {last_index}, but entry {committed} was committed: "
                f"{RECOVERY_HINT}"
            )
        return LoadedLog(hard_state=hard_state, snapshot=snapshot, entries=entries, commit_index=committed)

    def _committed(self, view: ReadView) -> LogIndex:
        record = self._read_record(view, _COMMITTED, _CommittedRecord)
        return LogIndex(0) if record is None else record.index

    def _read_entries(self, view: ReadView, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        found: list[Entry] = []
        expected, term = first, Term(0)
        for key, record in view.scan(Database.LOG, _key(first), _key(LogIndex(last + 1))):
            index = _index_of(key)
            if index != expected:
                raise StoreCorruptError(
                    f"{self._what('the log')} has no entry {expected} and continues at {index}: {RECOVERY_HINT}"
                )
            what = self._what(f"log entry {index}")
            entry = _read_entry(index, verify_checksum(record, what, salt=key), what)
            if entry.term < term:
                raise StoreCorruptError(f"{what} has a lower term than the previous entry: {RECOVERY_HINT}")
            found.append(entry)
            expected, term = LogIndex(index + 1), entry.term
        if expected != last + 1:
            raise StoreCorruptError(f"{self._what('the log')} has no entry {expected}: {RECOVERY_HINT}")
        return tuple(found)

    def _read_snapshot(self, view: ReadView) -> Snapshot | None:
        record = self._read_record(view, _SNAPSHOT_META, _SnapshotRecord)
        if record is None:
            return None
        pieces = [
            verify_checksum(piece, self._what(f"snapshot chunk {number}"), salt=key)
            for number, (key, piece) in enumerate(view.scan(Database.SNAPSHOT))
        ]
        payload = b"".join(pieces)
        if len(payload) != record.payload_bytes:
            raise StoreCorruptError(
                f"{self._what('the snapshot')} has {len(payload)} bytes instead of {record.payload_bytes}: "
                f"{RECOVERY_HINT}"
            )
        return Snapshot(meta=record.meta, payload=payload)

    def _read_record[T: msgspec.Struct](self, view: ReadView, key: bytes, kind: type[T]) -> T | None:
        record = view.get(Database.RAFT, key)
        if record is None:
            return None
        what = self._what(f"the record {key.decode()}")
        body = verify_checksum(record, what, salt=key)
        is_old = body[:1] and 0x80 <= body[0] <= 0x8F
        if not is_old:
            _check_version(body, what)
        try:
            return msgspec.msgpack.decode(body if is_old else body[1:], type=kind)
        except UNREADABLE as error:
            raise StoreCorruptError(f"{what} cannot be read ({error}): {RECOVERY_HINT}") from error


def _read_entry(index: LogIndex, body: bytes, what: str) -> Entry:
    """Decode an entry from a verified record. Raises StoreCorruptError naming `what`."""
    if body[:1] == b"\0":
        if len(body) < _OLD_ENTRY_HEAD.size:
            raise StoreCorruptError(f"{what} is too short ({len(body)} bytes): {RECOVERY_HINT}")
        (term,) = _OLD_ENTRY_HEAD.unpack_from(body)
        return Entry(term=Term(term), index=index, payload=body[_OLD_ENTRY_HEAD.size :])
    _check_version(body, what)
    if len(body) < _ENTRY_HEAD.size:
        raise StoreCorruptError(f"{what} is too short ({len(body)} bytes): {RECOVERY_HINT}")
    _, number, term = _ENTRY_HEAD.unpack_from(body)
    kind = _KINDS.get(number)
    payload = body[_ENTRY_HEAD.size :]
    if kind is None or term > _TERM_MAX:
        raise StoreCorruptError(f"{what} has invalid kind {number} or term {term}: {RECOVERY_HINT}")
    if kind is EntryKind.MEMBERSHIP:
        try:
            decode_membership(payload)
        except ValueError as error:
            raise StoreCorruptError(f"{what} has an invalid membership ({error}): {RECOVERY_HINT}") from error
    return Entry(term=Term(term), index=index, payload=payload, kind=kind)


def _check_version(body: bytes, what: str) -> None:
    version = body[0] if body else 0
    if version > RECORD_VERSION:
        raise StoreCorruptError(
            f"{what} has version {version}, but this release supports up to {RECORD_VERSION}: it was written by "
            "a newer version of Orca; start that version"
        )
    if version < RECORD_VERSION:
        raise StoreCorruptError(f"{what} has an unknown version: {RECOVERY_HINT}")


def _key(index: LogIndex) -> bytes:
    return index.to_bytes(8, "big")


def _index_of(key: bytes) -> LogIndex:
    return LogIndex(int.from_bytes(key, "big"))
