"""The state that the parts of the Raft machine share."""

import enum
from typing import Final, NamedTuple

from consensus.log_store_interface import Entry, HardState, Landmark, LoadedLog, Membership, Snapshot
from consensus.raft.config import RaftConfig
from consensus.raft.log import LogMark, RaftLog
from consensus.raft.log_outline import LogOutline, landmarks_of
from consensus.raft.restart_survey import RestartSurvey
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant

NO_TIMER: Final = Instant(float("inf"))
NEVER: Final = Instant(float("-inf"))
FEW_ENTRIES: Final = 100
"""Per-entry invariants are checked only for logs up to this length."""


class Role(enum.Enum):
    """A node's Raft role.

    A PRE_CANDIDATE checks whether it could win an election before it increments the term (§9.6).
    """

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class StateMark(NamedTuple):
    """The state before a step, for rollback."""

    hard_state: HardState
    role: Role
    leader: NodeId | None
    log: LogMark
    snapshot: Snapshot | None
    commit_index: LogIndex
    applied_index: LogIndex
    uncommitted_bytes: int


class RaftState:
    """The node's term, role and log. Any part may read them; the comments name the parts that may change them.

    The exception is a failed save, after which `Transaction` restores whatever the step changed.
    """

    def __init__(
        self, node: NodeId, voters: frozenset[NodeId], loaded: LoadedLog, config: RaftConfig, applied: LogIndex | None
    ) -> None:
        self.node: Final = node
        self.config: Final = config
        self.now = Instant(0.0)  # the machine sets it for each step

        # Changed by `Roles`.
        self.hard_state = loaded.hard_state
        self.role = Role.FOLLOWER
        self.leader: NodeId | None = None
        self.leader_contact_at = NEVER
        self.is_outranked = False
        self.is_passive = False

        # Changed by `RollbackRecovery`. It is set until the node has confirmed its log after a start.
        self.survey: RestartSurvey | None = None

        # Changed by the parts that append, commit or compact entries, and by `Transaction`, which applies them.
        meta = None if loaded.snapshot is None else loaded.snapshot.meta
        log = RaftLog(meta, loaded.entries, Membership(voters=tuple(sorted(voters))))
        self.log: Final = log
        self.snapshot = loaded.snapshot
        self.applied_index = log.snapshot_index if applied is None else applied
        # Applied entries are committed; only a leader knows of later commits.
        self.commit_index = LogIndex(max(self.applied_index, loaded.commit_index))
        self.uncommitted_bytes = 0  # counted only on a leader

        self._checked = (self.term, self.commit_index)
        assert log.last_term <= self.term, f"log has an entry of term {log.last_term} in term {self.term}"
        assert log.snapshot_index <= self.applied_index <= log.last_index, (
            f"entry {self.applied_index} cannot have been applied: "
            f"the log holds {log.snapshot_index + 1} to {log.last_index}"
        )

    @property
    def term(self) -> Term:
        """The latest term that this node has seen."""
        return self.hard_state.term

    @property
    def epoch(self) -> int:
        """The incarnation of the Raft group; increases when a new quorum is forced."""
        return self.hard_state.epoch

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader."""
        return self.role is Role.LEADER

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter."""
        return self.node in self.log.membership.voters

    @property
    def may_campaign(self) -> bool:
        """Whether this node may start an election.

        Voters may, and so may a voter whose removal is uncommitted: if it alone has that entry, no other node can win
        (§4.2.2). Its own vote then does not count.
        """
        if self.is_outranked or self.is_passive or self.survey is not None:
            return False
        return self.is_voter or any(
            self.node in membership.voters for membership in self.log.memberships_since(self.commit_index)
        )

    @property
    def has_committed_own(self) -> bool:
        """Whether an entry of this term is committed, so that the leader's commit index is current (§6.4)."""
        return self.log.term_at(self.commit_index) == self.term

    @property
    def outline(self) -> LogOutline:
        """The outline of this node's log."""
        return LogOutline(
            landmarks=self.landmarks(self.log.last_index),
            last_index=self.log.last_index,
            last_term=self.log.last_term,
            commit_index=self.commit_index,
            voter_count=len(self.log.membership.voters),
        )

    def landmarks(self, upto: LogIndex) -> tuple[Landmark, ...]:
        """Return the landmarks up to entry `upto`, including the compacted ones."""
        compacted = () if self.snapshot is None else self.snapshot.meta.landmarks
        return landmarks_of(self.log, compacted, upto)

    def append_own(self, entries: list[Entry]) -> None:
        """Append the leader's own entries. They are sent, saved and counted at the end of the step."""
        self.log.append(entries)
        self.uncommitted_bytes += sum([len(entry.payload) for entry in entries])

    def commit_to(self, index: LogIndex) -> None:
        """Advance the commit index to `index`, which must be in the local log."""
        self.commit_index = max(self.commit_index, index)

    def mark(self) -> StateMark:
        """Return a rollback point."""
        return StateMark(
            self.hard_state,
            self.role,
            self.leader,
            self.log.mark(),
            self.snapshot,
            self.commit_index,
            self.applied_index,
            self.uncommitted_bytes,
        )

    def restore(self, mark: StateMark) -> None:
        """Return the term, the vote and the log to `mark`. `Transaction` decides whether a leader stays."""
        self.log.restore(mark.log)
        self.hard_state = mark.hard_state
        self.snapshot = mark.snapshot
        self.commit_index = mark.commit_index
        self.applied_index = mark.applied_index
        self._checked = (self.term, self.commit_index)

    def check_invariants(self) -> None:
        """Assert the invariants that hold between steps."""
        log = self.log
        log.check_invariants()
        if log.tail_entries < FEW_ENTRIES:
            log.check_bytes()
        assert log.last_term <= self.term, f"log has an entry of term {log.last_term} in term {self.term}"
        assert log.snapshot_index <= self.applied_index <= self.commit_index <= log.last_index, (
            f"snapshot {log.snapshot_index}, applied {self.applied_index}, "
            f"commit {self.commit_index} and last {log.last_index} are out of order"
        )
        term, commit_index = self._checked
        assert self.term >= term, f"term decreased from {term} to {self.term}"
        assert self.commit_index >= commit_index, f"commit index decreased from {commit_index} to {self.commit_index}"
        self._checked = (self.term, self.commit_index)
        if log.snapshot_index:
            assert self.snapshot is not None, "log is compacted but has no snapshot"
            assert self.snapshot.meta.last_index == log.snapshot_index, "snapshot index does not match the log"
