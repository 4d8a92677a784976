"""The in-memory Raft log: the snapshot position and the entries around and after it."""

from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from consensus.log_store_interface import (
    Entry,
    EntryKind,
    Membership,
    SnapshotMeta,
    assert_contiguous,
    decode_membership,
)
from orca.model.ids import LogIndex, Term

_Memberships = tuple[tuple[LogIndex, Membership], ...]


class LogMark(NamedTuple):
    """A rollback point; see `RaftLog.restore`."""

    base_index: LogIndex
    base_term: Term
    snapshot_index: LogIndex
    snapshot_term: Term
    tail: list[Entry]
    tail_length: int
    tail_bytes: int
    memberships: _Memberships


class RaftLog:
    """Index and term arithmetic over the entries in memory.

    The snapshot covers everything up to `snapshot_index`. Entries are kept from `base_index + 1`, which may be earlier,
    for the sake of slightly lagging followers. `bootstrap` is the membership until the snapshot or an entry sets one.
    The log tracks memberships because they take effect when appended, committed or not (§4.1).
    """

    def __init__(
        self, snapshot: SnapshotMeta | None, entries: Sequence[Entry], bootstrap: Membership | None = None
    ) -> None:
        meta = snapshot or SnapshotMeta(last_index=LogIndex(0), last_term=Term(0))
        self.base_index = self.snapshot_index = meta.last_index
        self.base_term = self.snapshot_term = meta.last_term
        self._tail: list[Entry] = []
        self._tail_bytes = 0
        self._memberships: _Memberships = ((meta.last_index, meta.membership or bootstrap or Membership()),)
        self._changed_from: LogIndex | None = None
        self._checked_index = self.base_index
        self.append(entries)
        self._changed_from = None

    @property
    def last_index(self) -> LogIndex:
        """The index of the last entry, or of the snapshot if no entry follows it."""
        return LogIndex(self.base_index + len(self._tail))

    @property
    def last_term(self) -> Term:
        """The term of the last entry."""
        return self._tail[-1].term if self._tail else self.base_term

    @property
    def tail_entries(self) -> int:
        """The number of entries after the snapshot."""
        return self.last_index - self.snapshot_index

    @property
    def tail_bytes(self) -> int:
        """The total payload size of the entries after the snapshot."""
        return self._tail_bytes

    @property
    def membership(self) -> Membership:
        """The latest membership, committed or not."""
        return self._memberships[-1][1]

    @property
    def membership_index(self) -> LogIndex:
        """The index of the entry or snapshot that set the latest membership."""
        return self._memberships[-1][0]

    def membership_at(self, index: LogIndex) -> Membership:
        """Return the membership as of entry `index`, which must not precede the snapshot."""
        return next(membership for since, membership in reversed(self._memberships) if since <= index)

    def memberships_since(self, index: LogIndex) -> list[Membership]:
        """Return the membership as of entry `index` and all later ones."""
        return [self.membership_at(index), *(membership for since, membership in self._memberships if since > index)]

    def term_at(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, or None if it is not in memory."""
        offset = index - self.base_index
        if 0 < offset <= len(self._tail):
            return self._tail[offset - 1].term
        return self.base_term if offset == 0 else None

    def newest_of_term(self, term: Term, upto: LogIndex) -> LogIndex:
        """Return the last index up to `upto` whose term is at most `term`.

        Returns `base_index - 1` if all entries in memory have later terms.
        """
        end = min(upto, self.last_index) - self.base_index
        if end < 0:
            return upto
        found = bisect_right(self._tail, term, hi=end, key=_term_of)
        if found == 0 and self.base_term > term:
            return LogIndex(self.base_index - 1)
        return LogIndex(self.base_index + found)

    def slice(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive; empty if `last < first`."""
        if last < first:
            return ()
        assert self.base_index < first, f"entry {first} is compacted: the log starts after {self.base_index}"
        assert last <= self.last_index, f"entry {last} is after the last index {self.last_index}"
        return tuple(self._tail[first - self.base_index - 1 : last - self.base_index])

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries, which must be contiguous with the log and have non-decreasing terms."""
        if not entries:
            return
        assert_contiguous(entries, self.last_index)
        term = self.last_term
        size = 0
        for entry in entries:
            assert entry.term >= term, f"entry {entry.index} of term {entry.term} follows one of term {term}"
            term = entry.term
            size += len(entry.payload)
            if entry.kind is EntryKind.MEMBERSHIP:
                self._memberships += ((entry.index, decode_membership(entry.payload)),)
        self._tail_bytes += size
        self._note_change(entries[0].index)
        self._tail.extend(entries)

    def truncate(self, first: LogIndex) -> None:
        """Remove entry `first` and all later ones, which are uncommitted entries of another leader (§3.5)."""
        assert self.snapshot_index < first <= self.last_index, (
            f"cannot truncate from {first}: the log holds {self.snapshot_index + 1} to {self.last_index}"
        )
        kept = first - self.base_index - 1
        self._tail_bytes -= sum(len(entry.payload) for entry in self._tail[kept:])
        # Build a new list, because an earlier LogMark still refers to the old one.
        self._tail = self._tail[:kept]
        self._memberships = tuple(pair for pair in self._memberships if pair[0] < first)
        self._checked_index = min(self._checked_index, LogIndex(first - 1))
        self._note_change(first)

    def compact(self, upto: LogIndex, trailing_entries_max: int = 0, trailing_bytes_max: int = 0) -> SnapshotMeta:
        """Mark entries up to `upto` as covered by a snapshot, keeping trailing entries within the given limits."""
        assert self.snapshot_index < upto <= self.last_index, (
            f"cannot compact up to {upto}: the log holds {self.snapshot_index + 1} to {self.last_index}"
        )
        meta = SnapshotMeta(last_index=upto, last_term=self._known_term(upto), membership=self.membership_at(upto))
        covered = self.slice(LogIndex(self.snapshot_index + 1), upto)
        self._tail_bytes -= sum(len(entry.payload) for entry in covered)
        self._memberships = (
            (upto, self.membership_at(upto)),
            *(pair for pair in self._memberships if pair[0] > upto),
        )
        self.snapshot_index, self.snapshot_term = upto, meta.last_term
        self._discard(self._trailing_from(upto, trailing_entries_max, trailing_bytes_max))
        return meta

    def _trailing_from(self, upto: LogIndex, entries_max: int, bytes_max: int) -> LogIndex:
        """Return the last index to discard so that the remaining entries up to `upto` fit both limits."""
        base, size = upto, 0
        while base > max(self.base_index, upto - entries_max):
            size += len(self._tail[base - self.base_index - 1].payload)
            if size > bytes_max:
                break
            base = LogIndex(base - 1)
        return base

    def _discard(self, upto: LogIndex) -> None:
        self.base_term = self._known_term(upto)
        self._tail = self._tail[upto - self.base_index :]
        self.base_index = upto
        self._checked_index = max(self._checked_index, upto)

    def reset(self, meta: SnapshotMeta) -> None:
        """Discard all entries and restart from a leader's snapshot (§5.3)."""
        assert meta.last_index > self.snapshot_index, f"{meta} is not after snapshot index {self.snapshot_index}"
        self.base_index = self.snapshot_index = self._checked_index = meta.last_index
        self.base_term = self.snapshot_term = meta.last_term
        self._tail, self._tail_bytes = [], 0
        self._memberships = ((meta.last_index, meta.membership or self.membership),)
        self._changed_from = None

    def mark(self) -> LogMark:
        """Return a rollback point and start tracking changes for `unsaved`."""
        self._changed_from = None
        return LogMark(
            self.base_index,
            self.base_term,
            self.snapshot_index,
            self.snapshot_term,
            self._tail,
            len(self._tail),
            self._tail_bytes,
            self._memberships,
        )

    def unsaved(self, mark: LogMark) -> tuple[tuple[Entry, ...], LogIndex | None]:
        """Return the entries appended since `mark`, and the index of any truncation before them."""
        first = self._changed_from
        if first is None:
            return (), None
        was_last = mark.base_index + mark.tail_length
        return self.slice(first, self.last_index), first if first <= was_last else None

    def saved_index(self, mark: LogMark) -> LogIndex:
        """Return the last index that is unchanged since `mark`."""
        was_last = LogIndex(mark.base_index + mark.tail_length)
        return was_last if self._changed_from is None else min(was_last, LogIndex(self._changed_from - 1))

    def restore(self, mark: LogMark) -> None:
        """Undo all changes since `mark`. Valid once, and only for the latest mark."""
        self.base_index, self.base_term, self.snapshot_index, self.snapshot_term = mark[:4]
        self._tail, length, self._tail_bytes, self._memberships = mark[4:]
        del self._tail[length:]
        self._changed_from = None
        self._checked_index = self.base_index

    def _note_change(self, first: LogIndex) -> None:
        self._changed_from = first if self._changed_from is None else min(self._changed_from, first)

    def _known_term(self, index: LogIndex) -> Term:
        term = self.term_at(index)
        assert term is not None, f"entry {index} is outside the log ({self.base_index} to {self.last_index})"
        return term

    def check_invariants(self) -> None:
        """Assert contiguous indexes, non-decreasing terms and consistent memberships.

        Checks only entries not checked before, so that it stays cheap to call after every step.
        """
        index = min(self._checked_index, self.last_index)
        term = self._known_term(index)
        for entry in self.slice(LogIndex(index + 1), self.last_index):
            assert entry.index == index + 1, f"entry {entry.index} is at position {index + 1}"
            assert entry.term >= term, f"term decreases from {term} to {entry.term} at {entry.index}"
            index, term = entry.index, entry.term
            if entry.kind is EntryKind.MEMBERSHIP:
                named = [since for since, _ in self._memberships]
                assert index <= self.snapshot_index or index in named, f"membership entry {index} is not tracked"
        self._checked_index = index
        assert self.base_index <= self.snapshot_index <= self.last_index, "snapshot index is outside the log"
        assert self._known_term(self.snapshot_index) == self.snapshot_term, "snapshot term does not match the log"
        sinces = [since for since, _ in self._memberships]
        assert sinces == sorted(set(sinces)), f"memberships are out of order: {sinces}"
        assert sinces[0] == self.snapshot_index, f"first membership is at {sinces[0]}, not at the snapshot"
        assert sinces[-1] <= self.last_index, f"membership refers to removed entry {sinces[-1]}"

    def check_bytes(self) -> None:
        """Assert that the byte count is correct. Expensive for a long log."""
        tail = self.slice(LogIndex(self.snapshot_index + 1), self.last_index)
        assert self._tail_bytes == sum(len(entry.payload) for entry in tail), "tail byte count is wrong"


def _term_of(entry: Entry) -> Term:
    return entry.term
