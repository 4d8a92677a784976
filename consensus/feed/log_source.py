"""The local log as a feed source, and whether this node needs to follow a feed itself."""

from collections.abc import Callable
from typing import Final

from consensus.log_store_interface import Entry, Snapshot
from consensus.raft import RaftMachine
from orca.model.ids import LogIndex, Term
from orca.model.units import Instant

LEADER_SILENCE_S: Final = 5.0
"""A Raft member that has not heard from a leader for this long falls back to the feed."""
RECHECK_S: Final = 1.0
"""Minimum interval between checks of whether the leader still replicates to this node."""


class LocalLog:
    """A `Source` over the local log. `applied` returns the last applied index, `raft` the current machine."""

    def __init__(self, raft: Callable[[], RaftMachine], applied: Callable[[], LogIndex]) -> None:
        self._raft = raft
        self._applied = applied

    @property
    def epoch(self) -> int:
        """The epoch of the log."""
        return self._raft().epoch

    @property
    def commit_index(self) -> LogIndex:
        """The last applied index: applied entries are on disk, while merely committed ones may not be."""
        return self._applied()

    def term_at(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, if present."""
        return self._raft().term_of(index)

    def committed(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive."""
        return self._raft().committed(first, last)

    def snapshot(self) -> Snapshot | None:
        """Return the latest snapshot."""
        return self._raft().snapshot


def is_fed(raft: RaftMachine, now: Instant) -> bool:
    """Return whether the leader replicates the log to this node."""
    if raft.is_leader:
        return True
    if raft.is_passive or raft.node not in raft.membership.members or raft.leader_contact_at is None:
        return False
    return now - raft.leader_contact_at < LEADER_SILENCE_S


def fed_for_s(raft: RaftMachine, now: Instant) -> float:
    """Return the minimum time for which `is_fed` stays true, unless the membership changes."""
    if raft.is_leader or raft.leader_contact_at is None:
        return LEADER_SILENCE_S
    return max(RECHECK_S, raft.leader_contact_at + LEADER_SILENCE_S - now)
