"""Raft's persistent state and the log store interface.

A store holds the hard state (term, vote, epoch), at most one snapshot, and the contiguous entries after it. One
`LogWrite` changes them atomically and is durable when `write` returns (Raft thesis §3.8: update stable storage before
responding to an RPC).

The interface is synchronous: the driver calls it from a thread, and the simulator directly.
"""

import enum
from collections.abc import Sequence
from typing import Protocol

import msgspec

from orca.errors import UNREADABLE, StoreFullError
from orca.model.ids import LogIndex, NodeId, Term


class EntryKind(enum.Enum):
    """Whether an entry is for the state machine or for Raft itself. The values are stored on disk."""

    NORMAL = 1
    MEMBERSHIP = 2


class Entry(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A log entry. `payload` is opaque, and empty in a new leader's no-op.

    In a MEMBERSHIP entry it is an encoded `Membership`.
    """

    term: Term
    index: LogIndex
    payload: bytes
    kind: EntryKind = EntryKind.NORMAL


class Membership(msgspec.Struct, frozen=True, kw_only=True):
    """The members of a Raft group. Voters count towards quorum; learners only replicate (§4.2.1).

    Raises ValueError unless both are sorted and disjoint.
    """

    voters: tuple[NodeId, ...] = ()
    learners: tuple[NodeId, ...] = ()

    def __post_init__(self) -> None:
        for nodes in (self.voters, self.learners):
            if list(nodes) != sorted(set(nodes)):
                raise ValueError(f"members must be sorted and unique: {nodes}")
        if set(self.voters) & set(self.learners):
            raise ValueError(f"voters and learners overlap: {self.voters} and {self.learners}")

    @property
    def members(self) -> tuple[NodeId, ...]:
        """Voters and learners, sorted."""
        return tuple(sorted((*self.voters, *self.learners)))


def encode_membership(membership: Membership) -> bytes:
    """Encode the payload of a MEMBERSHIP entry."""
    return msgspec.msgpack.encode(membership)


def decode_membership(payload: bytes) -> Membership:
    """Decode the payload of a MEMBERSHIP entry; raise ValueError if it is invalid."""
    try:
        return msgspec.msgpack.decode(payload, type=Membership)
    except UNREADABLE as error:
        raise ValueError(f"invalid Raft membership of {len(payload)} bytes: {error}") from error


class HardState(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a voter must persist: its term and its vote in that term.

    `epoch` increases each time a new quorum is forced.
    """

    term: Term = Term(0)
    voted_for: NodeId | None = None
    epoch: int = 0


class Landmark(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """One of the first entries of a term, with the CRC-32 of its payload. See `consensus.raft.log_outline`."""

    index: LogIndex
    term: Term
    checksum: int


class SnapshotMeta(msgspec.Struct, frozen=True, kw_only=True):
    """The last entry that a snapshot covers.

    `membership` is as of that entry. It is None in snapshots from releases that supported only one voter.
    `landmarks` identify the history that led to it. Snapshots up to release 0.5.0 have none.
    """

    last_index: LogIndex
    last_term: Term
    membership: Membership | None = None
    landmarks: tuple[Landmark, ...] = ()


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """The replicated state after `meta.last_index`, opaque to Raft."""

    meta: SnapshotMeta
    payload: bytes


class LoadedLog(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a store; the defaults describe a new one.

    `commit_index` is a lower bound on what is committed. A node that restarts without a leader can apply that much.
    """

    hard_state: HardState = HardState()
    snapshot: Snapshot | None = None
    entries: tuple[Entry, ...] = ()
    commit_index: LogIndex = LogIndex(0)

    @property
    def snapshot_index(self) -> LogIndex:
        """The last index that the snapshot covers, or 0 if there is none."""
        return LogIndex(0) if self.snapshot is None else self.snapshot.meta.last_index

    @property
    def last_index(self) -> LogIndex:
        """The index of the last entry, or of the snapshot when there is none after it."""
        return self.entries[-1].index if self.entries else self.snapshot_index


class LogWrite(msgspec.Struct, frozen=True, kw_only=True):
    """One atomic write, applied in field order.

    1. `hard_state` replaces the old one. 2. Entries from `truncate_from` on are removed. 3. `entries` are appended
       without a gap. 4. `snapshot` replaces the old one, and the entries that it covers are removed; if the log has no
       entry matching its last index and term, all entries are removed (Raft §7, a snapshot from the leader). 5.
       `commit_index` is recorded, unless it is lower than before.
    """

    hard_state: HardState | None = None
    truncate_from: LogIndex | None = None
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    commit_index: LogIndex | None = None


class LogStore(Protocol):
    """A durable Raft log. `tests/support/contracts/log_store.py` tests this contract."""

    def load(self) -> LoadedLog:
        """Return the stored contents; raise `StoreCorruptError` rather than guess."""
        ...

    def write(self, batch: LogWrite) -> None:
        """Persist `batch` atomically.

        Raises `StoreFullError` with nothing written. A batch that leaves a gap, truncates into the snapshot or has an
        older snapshot is a bug: it raises AssertionError with nothing written.
        """
        ...

    def entries(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive, all of which must be present."""
        ...

    def reset(self) -> None:
        """Durably delete everything. Use only after the log has been archived."""
        ...

    def close(self) -> None:
        """Close the store. No other call may follow."""
        ...


def apply_write(loaded: LoadedLog, batch: LogWrite) -> LoadedLog:
    """Return the contents of a store after writing `batch` to `loaded`; raise AssertionError if it is invalid."""
    entries = loaded.entries
    if batch.truncate_from is not None:
        assert_truncation(batch.truncate_from, loaded.snapshot_index, loaded.last_index)
        entries = tuple(entry for entry in entries if entry.index < batch.truncate_from)
    last_index = entries[-1].index if entries else loaded.snapshot_index
    assert_contiguous(batch.entries, last_index)
    entries += batch.entries
    snapshot = loaded.snapshot
    if batch.snapshot is not None:
        meta = batch.snapshot.meta
        assert_newer_snapshot(meta, loaded.snapshot_index)
        snapshot = batch.snapshot
        is_known = any(entry.index == meta.last_index and entry.term == meta.last_term for entry in entries)
        entries = tuple(entry for entry in entries if entry.index > meta.last_index) if is_known else ()
    hard_state = loaded.hard_state if batch.hard_state is None else batch.hard_state
    after = LoadedLog(hard_state=hard_state, snapshot=snapshot, entries=entries)
    commit_index = LogIndex(max(loaded.commit_index, batch.commit_index or 0))
    assert_commit(commit_index, after.last_index)
    return msgspec.structs.replace(after, commit_index=commit_index)


def assert_commit(commit_index: LogIndex, last_index: LogIndex) -> None:
    """Assert that the commit index is within the log."""
    assert commit_index <= last_index, f"entry {commit_index} cannot be committed: the log ends with {last_index}"


def assert_truncation(truncate_from: LogIndex, snapshot_index: LogIndex, last_index: LogIndex) -> None:
    """Assert that the truncation point is an existing entry."""
    assert snapshot_index < truncate_from <= last_index, (
        f"cannot truncate from {truncate_from}: the log holds {snapshot_index + 1} to {last_index}"
    )


def assert_contiguous(entries: Sequence[Entry], last_index: LogIndex) -> None:
    """Assert that `entries` follow `last_index` without a gap."""
    for offset, entry in enumerate(entries, start=1):
        assert entry.index == last_index + offset, f"entry {entry.index} follows {last_index + offset - 1}: a gap"


def assert_newer_snapshot(meta: SnapshotMeta, snapshot_index: LogIndex) -> None:
    """Assert that a snapshot is newer than the one that it replaces."""
    assert meta.last_index > snapshot_index, (
        f"a snapshot up to {meta.last_index} cannot replace one up to {snapshot_index}"
    )


class MemoryLogStore:
    """An in-memory `LogStore` for tests and simulations.

    Completed writes survive a simulated crash. With `bytes_max`, it acts like a full disk and rejects writes that grow
    the payloads and snapshot beyond that size.
    """

    def __init__(self, *, bytes_max: int | None = None, kept: LoadedLog | None = None) -> None:
        self.bytes_max = bytes_max
        self._kept = kept or LoadedLog()
        self._is_open = True

    def load(self) -> LoadedLog:
        """Return the stored contents."""
        self._assert_open()
        return self._kept

    def write(self, batch: LogWrite) -> None:
        """Store `batch`, or raise `StoreFullError` with nothing written."""
        self._assert_open()
        after = apply_write(self._kept, batch)
        if self.bytes_max is not None:
            size = _payload_bytes(after)
            if size > self.bytes_max and size > _payload_bytes(self._kept):
                raise StoreFullError(f"the store is limited to {self.bytes_max} bytes and would hold {size}")
        self._kept = after

    def entries(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive."""
        self._assert_open()
        lowest, highest = self._kept.snapshot_index + 1, self._kept.last_index
        assert lowest <= first <= last <= highest, f"{first} to {last} is not within {lowest} to {highest}"
        return self._kept.entries[first - lowest : last - lowest + 1]

    def reset(self) -> None:
        """Delete everything."""
        self._assert_open()
        self._kept = LoadedLog()

    def close(self) -> None:
        """Close the store."""
        self._is_open = False

    def crash(self) -> MemoryLogStore:
        """Close this store and return it as a restarted process would find it."""
        self._is_open = False
        return MemoryLogStore(bytes_max=self.bytes_max, kept=self._kept)

    def _assert_open(self) -> None:
        assert self._is_open, "the store is closed"


def _payload_bytes(loaded: LoadedLog) -> int:
    snapshot = 0 if loaded.snapshot is None else len(loaded.snapshot.payload)
    return snapshot + sum(len(entry.payload) for entry in loaded.entries)
