"""Base layer of the Raft machine: terms, roles, timers, and collecting or rolling back the effects of a step.

Each layer subclasses the previous one: this module, then `snapshots`, `replication`, `reads`, `proposals`,
`membership`, `election`, `rollback_recovery`, `divergence`, `feed_catchup` and `machine`, which dispatches events. A
layer calls only itself and the layers below it.
"""

import enum
from collections.abc import Iterable
from typing import Final, NamedTuple

from consensus.log_store_interface import HardState, LoadedLog, Membership, Snapshot
from consensus.raft.config import RaftConfig
from consensus.raft.effects import (
    Accepted,
    Apply,
    Contradicted,
    Effect,
    LeaderChanged,
    LogMessage,
    MembershipChanged,
    Outranked,
    ProposalLost,
    ProposalRejected,
    ReadReady,
    ReadRejected,
    RestoreSnapshot,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    SendMessage,
)
from consensus.raft.log import LogMark, RaftLog
from consensus.raft.messages import ForwardReadReply, Message
from consensus.raft.peer_progress import Progress
from consensus.raft.pending_requests import Forwarded, PendingRead, ReadQueue, SeenForwards
from consensus.raft.quorum import VoteTally, reached_by_quorum
from consensus.raft.request_ids_and_rejections import ProposalId, RejectReason
from consensus.raft.restart_survey import RestartSurvey
from consensus.raft.snapshot_transfer import PartialSnapshot
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

NO_TIMER: Final = Instant(float("inf"))
_TERMS_WITHOUT_BACKOFF: Final = 2
_Response = ProposalRejected | ProposalLost | Accepted
_ReadResponse = ReadReady | ReadRejected


class Role(enum.Enum):
    """A node's Raft role.

    A PRE_CANDIDATE checks whether it could win an election before it increments the term (§9.6).
    """

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class _Mark(NamedTuple):
    """The state before a step, for rollback."""

    hard_state: HardState
    role: Role
    leader: NodeId | None
    log: LogMark
    snapshot: Snapshot | None
    commit_index: LogIndex
    applied_index: LogIndex
    uncommitted_bytes: int
    told: _Reported


class _Reported(NamedTuple):
    """The leader, membership and contradiction last reported in effects."""

    leader: NodeId | None
    term: Term
    membership: Membership
    contradicted_by: NodeId | None = None


class _Undo(NamedTuple):
    """Rollback data for a failed save: the mark, whether messages preceded the save, and responses that still hold."""

    mark: _Mark
    has_sent: bool
    accepted_here: dict[ProposalId, None]
    answers: list[Effect]


class RaftCore:
    """Shared state and step bookkeeping; see the package docstring for the rules.

    `loaded` is the stored log. `voters` is the initial membership if the log has none; a node without voters waits for
    a leader to contact it. Entries up to `applied` (default: the snapshot) are not emitted again. Later entries that
    the store knows to be committed are emitted in the first step.
    """

    def __init__(
        self,
        node: NodeId,
        voters: frozenset[NodeId],
        loaded: LoadedLog,
        config: RaftConfig,
        rng: Rng,
        applied: LogIndex | None = None,
    ) -> None:
        self.node = node
        self.config = config
        self._rng = rng
        self._hard_state = loaded.hard_state
        meta = None if loaded.snapshot is None else loaded.snapshot.meta
        self._log = RaftLog(meta, loaded.entries, Membership(voters=tuple(sorted(voters))))
        self._snapshot = loaded.snapshot
        assert self._log.last_term <= self.term, f"log has an entry of term {self._log.last_term} in term {self.term}"
        self._applied_index = self._log.snapshot_index if applied is None else applied
        assert self._log.snapshot_index <= self._applied_index <= self._log.last_index, (
            f"entry {self._applied_index} cannot have been applied: "
            f"the log holds {self._log.snapshot_index + 1} to {self._log.last_index}"
        )
        # Applied entries are committed; only a leader knows of later commits.
        self._commit_index = LogIndex(max(self._applied_index, loaded.commit_index))
        self._role = Role.FOLLOWER
        self._leader: NodeId | None = None
        self._leader_contact_at = Instant(float("-inf"))
        self._excused_until = Instant(float("-inf"))
        self._is_outranked = False
        self._is_passive = False
        self._has_started = False
        self._term_at_start = self.term
        self._elect_at = Instant(0.0)
        self._heartbeat_at = NO_TIMER
        self._now = Instant(0.0)
        # Leader state.
        self._progress: dict[NodeId, Progress] = {}
        self._round = 0
        self._uncommitted_bytes = 0
        self._reads = ReadQueue()
        self._seen_forwards = SeenForwards()
        self._contradicted_by: NodeId | None = None
        # The target and deadline of a leadership transfer. Proposals are rejected while one is in progress.
        self._transfer_to: NodeId | None = None
        self._transfer_until = NO_TIMER
        self._transfer_round = -1
        # Candidate state.
        self._tally = VoteTally(())
        # Follower state.
        self._partial = PartialSnapshot(config.snapshot_bytes_max)
        self._forwarded = Forwarded()
        self._session = int(rng.random() * 2**53)
        self._sequence = 0
        # Rollback recovery: this node's own, and the highest (term, index) that each peer has shown to be on its disk.
        self._survey: RestartSurvey | None = None
        self._survey_at = NO_TIMER
        self._abstains_through = Term(0)
        self._sole_voter_since: Term | None = None
        self._reported_commit_index = LogIndex(0)
        self._promises: dict[NodeId, tuple[Term, LogIndex]] = {}
        self._rolled_back_peers: dict[NodeId, LogIndex] = {}
        self._reported = _Reported(None, self.term, self._log.membership)
        self._checked = (self.term, self._commit_index)
        self._undo: _Undo | None = None
        self._begin(self._now)

    @property
    def term(self) -> Term:
        """The latest term that this node has seen."""
        return self._hard_state.term

    @property
    def epoch(self) -> int:
        """The incarnation of the Raft group; increases when a new quorum is forced."""
        return self._hard_state.epoch

    @property
    def role(self) -> Role:
        """The node's current role."""
        return self._role

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader."""
        return self._role is Role.LEADER

    @property
    def leader(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        return self._leader

    @property
    def membership(self) -> Membership:
        """The latest membership in the log, committed or not (§4.1)."""
        return self._log.membership

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter."""
        return self.node in self._log.membership.voters

    @property
    def _may_campaign(self) -> bool:
        """Whether this node may start an election.

        Voters may, and so may a voter whose removal is uncommitted: if it alone has that entry, no other node can win
        (§4.2.2). Its own vote then does not count.
        """
        if self._is_outranked or self._is_passive or self._survey is not None:
            return False
        return self.is_voter or any(
            self.node in membership.voters for membership in self._log.memberships_since(self._commit_index)
        )

    @property
    def is_outranked(self) -> bool:
        """Whether this node has seen a higher epoch and stopped participating."""
        return self._is_outranked

    @property
    def is_passive(self) -> bool:
        """Whether this node only follows the feed and forwards requests; see `become_passive`."""
        return self._is_passive

    @property
    def commit_index(self) -> LogIndex:
        """The last entry known to be committed."""
        return self._commit_index

    @property
    def applied_index(self) -> LogIndex:
        """The last entry emitted in an `Apply` effect."""
        return self._applied_index

    @property
    def last_index(self) -> LogIndex:
        """The index of the last entry."""
        return self._log.last_index

    @property
    def snapshot_index(self) -> LogIndex:
        """The last entry that the snapshot covers, or 0 if there is none."""
        return self._log.snapshot_index

    @property
    def tail_entries(self) -> int:
        """The number of entries after the snapshot."""
        return self._log.tail_entries

    @property
    def tail_bytes(self) -> int:
        """The total payload size of the entries after the snapshot."""
        return self._log.tail_bytes

    # Step bookkeeping.

    def _begin(self, now: Instant) -> None:
        """Start a step: record the rollback point and clear the previous step's effects."""
        self._now = now
        self._undo = None
        self._mark = _Mark(
            self._hard_state,
            self._role,
            self._leader,
            self._log.mark(),
            self._snapshot,
            self._commit_index,
            self._applied_index,
            self._uncommitted_bytes,
            self._reported,
        )
        self._early: list[SendMessage] = []
        self._late: list[SendMessage] = []
        self._answers: list[_Response] = []
        self._read_answers: list[_ReadResponse] = []
        self._accepted_here: dict[ProposalId, None] = {}
        self._restored: Snapshot | None = None
        self._compacted: Snapshot | None = None
        self._notes: list[LogMessage] = []
        self._outranked: list[Outranked] = []

    def _finish(self) -> list[Effect]:
        """Return the step's effects in the order in which they must be performed."""
        early, late = self._early, self._late
        if self._hard_state != self._mark.hard_state:
            # A term or vote must be persisted before any message reveals it (§3.8).
            early, late = [], early + late
        saves = self._collect_saves()
        changes = self._collect_changes()
        if saves:
            kept = [one for one in self._answers if not isinstance(one, Accepted) or not self._is_accepted_locally(one)]
            answers: list[Effect] = [*kept, *self._read_answers, *self._notes, *self._outranked]
            self._undo = _Undo(self._mark, bool(early), self._accepted_here, answers)
        return [
            *early,
            *saves,
            *changes,
            *late,
            *self._outranked,
            *self._answers,
            *self._collect_applies(),
            *self._read_answers,
            *self._notes,
        ]

    def _is_accepted_locally(self, accepted: Accepted) -> bool:
        return accepted.proposal_id in self._accepted_here

    def _collect_saves(self) -> list[Effect]:
        saves: list[Effect] = []
        if self._hard_state != self._mark.hard_state:
            saves.append(SaveHardState(hard_state=self._hard_state))
        entries, truncate_from = self._log.unsaved(self._mark.log)
        if entries or truncate_from is not None:
            saves.append(SaveEntries(entries=entries, truncate_from=truncate_from))
        snapshot = self._restored or self._compacted
        if snapshot is not None:
            saves.append(SaveSnapshot(snapshot=snapshot))
        return saves

    def _collect_changes(self) -> list[Effect]:
        """Return effects for a changed leader, a changed membership, a contradiction or a restored snapshot."""
        changes: list[Effect] = []
        told = self._reported
        if self._leader != told.leader or (self._leader is not None and self.term != told.term):
            changes.append(LeaderChanged(term=self.term, leader=self._leader))
        membership = self._log.membership
        if membership != told.membership:
            changes.append(MembershipChanged(membership=membership, index=self._log.membership_index))
        if self._contradicted_by is not None and told.contradicted_by is None:
            changes.append(Contradicted(node=self._contradicted_by))
        self._reported = _Reported(self._leader, self.term, membership, self._contradicted_by)
        if self._restored is not None:
            changes.append(RestoreSnapshot(snapshot=self._restored))
        return changes

    def _collect_applies(self) -> list[Effect]:
        """Return `Apply` effects for newly committed entries. They follow this step's saves."""
        if self._applied_index == self._commit_index:
            return []
        pending = self._log.slice(LogIndex(self._applied_index + 1), self._commit_index)
        self._applied_index = self._commit_index
        if self.is_leader:
            self._uncommitted_bytes -= sum([len(entry.payload) for entry in pending])
        size = self.config.apply_entries_max
        return [Apply(entries=pending[start : start + size]) for start in range(0, len(pending), size)]

    def _send_early(self, to: NodeId, message: Message) -> None:
        """Send a message that does not depend on the local disk, ahead of the saves (§10.2.1)."""
        self._early.append(SendMessage(to=to, message=message))

    def _send_late(self, to: NodeId, message: Message) -> None:
        """Send a message after this step's saves are durable (§3.8)."""
        self._late.append(SendMessage(to=to, message=message))

    def _note(self, message: str) -> None:
        self._notes.append(LogMessage(message=message))

    # Terms and roles.

    def _become_follower(self, term: Term, leader: NodeId | None) -> None:
        """Become a follower of `leader` (None if unknown) in `term`, dropping any leader state (§3.3)."""
        if term != self.term:
            assert term > self.term, f"term would decrease from {self.term} to {term}"
            self._hard_state = HardState(term=term, voted_for=None, epoch=self.epoch)
            self._seen_forwards.clear()
            self._set_leader(None)
        was_leader = self.is_leader
        self._role = Role.FOLLOWER
        self._set_leader(leader)
        if was_leader:
            self._stop_leading()
        if self._elect_at == NO_TIMER:
            self._restart_election_timer()

    def _set_leader(self, leader: NodeId | None) -> None:
        """Set the leader. Requests forwarded to the previous one have an unknown outcome (§6.3)."""
        if leader != self._leader:
            self._leader = leader
            self._abandon_forwarded(NO_TIMER)

    def _stop_leading(self) -> None:
        self._progress = {}
        self._heartbeat_at = NO_TIMER
        self._uncommitted_bytes = 0
        self._transfer_to = None
        self._contradicted_by = None
        for read in self._reads.drain():
            self._reject_read(read, RejectReason.NOT_LEADER)

    def _reject_read(self, read: PendingRead, reason: RejectReason) -> None:
        if read.origin is None:
            self._read_answers += [
                ReadRejected(read_id=read_id, reason=reason, leader=self._leader) for read_id in read.read_ids
            ]
            return
        reply = ForwardReadReply(term=self.term, epoch=self.epoch, session=read.session, read_ids=read.read_ids)
        self._send_late(read.origin, reply)

    def _abandon_forwarded(self, until: Instant) -> None:
        """Abandon forwarded requests whose deadline is at or before `until`."""
        proposals, reads = self._forwarded.pop_expired(until)
        self._answers += [ProposalLost(proposal_id=proposal_id) for proposal_id in proposals]
        self._read_answers += [
            ReadRejected(read_id=read_id, reason=RejectReason.NOT_LEADER, leader=self._leader) for read_id in reads
        ]

    def _restart_election_timer(self, least: float = 1.0, most: float = 2.0) -> None:
        """Schedule an election at random between `least` and `most` election timeouts from now (§3.4).

        Learners and removed members never campaign; they would only disrupt the group.
        """
        if not self._may_campaign:
            self._elect_at = NO_TIMER
            return
        timeout_s = self._election_timeout_s
        self._elect_at = Instant(self._now + self._rng.uniform(least * timeout_s, most * timeout_s))

    @property
    def _election_timeout_s(self) -> float:
        """The election timeout, which grows while term after term commits nothing; see `RaftConfig`.

        Voters and a new leader back off too. They would otherwise give up on the winner before it is heard from.
        """
        committed_term = self._log.term_at(self._commit_index) or 0
        failed_terms = self.term - max(committed_term, self._term_at_start)
        timeout_s = self.config.election_timeout_s
        backoff = Backoff(first_s=timeout_s, max_s=timeout_s * self.config.election_backoff_max)
        return backoff.delay_s(max(0, failed_terms - _TERMS_WITHOUT_BACKOFF))

    def _has_quorum_contact(self, group: Membership | None = None) -> bool:
        """Return whether a quorum of `group` (default: the latest) responded within an election timeout (§6.2)."""
        contacts = [self._contact_at(voter) for voter in (group or self._log.membership).voters]
        return reached_by_quorum(contacts) >= self._now - self._election_timeout_s

    def _contact_at(self, voter: NodeId) -> Instant:
        if voter == self.node:
            return self._now
        progress = self._progress.get(voter)
        return Instant(float("-inf")) if progress is None else progress.contact_at

    # Failed saves.

    def become_passive(self) -> None:
        """Stop voting, campaigning and acknowledging for good, so that saves need no longer be performed.

        Pending requests get no response. Only a new machine, built from the stored log, takes part again.
        """
        self._is_passive = True
        self._become_follower(self.term, None if self.is_leader else self._leader)
        self._elect_at = NO_TIMER

    def _on_save_failed(self, detail: str) -> None:
        """Roll back the step whose save failed and re-emit the responses that still hold.

        A leader with peers steps down: they may have entries that it discarded, and an index must not be reused within
        a term.
        """
        undo, self._undo = self._undo, None
        assert undo is not None, "the last step had no saves"
        mark = undo.mark
        stays_leader = self.is_leader and mark.role is Role.LEADER and not self._progress and not undo.has_sent
        self._log.restore(mark.log)
        self._hard_state, self._snapshot, self._reported = mark.hard_state, mark.snapshot, mark.told
        self._commit_index, self._applied_index = mark.commit_index, mark.applied_index
        self._checked = (self.term, self._commit_index)
        self._partial.clear()
        self._begin(self._now)
        if stays_leader:
            self._uncommitted_bytes = mark.uncommitted_bytes
        else:
            self._step_down_after_rollback(mark)
        for proposal_id in undo.accepted_here:
            self._answers.append(
                ProposalLost(proposal_id=proposal_id)
                if undo.has_sent
                else ProposalRejected(
                    proposal_id=proposal_id, reason=RejectReason.SAVE_FAILED, leader=self._leader, detail=detail
                )
            )
        self._requeue_responses(undo.answers)
        self._note(f"failed to persist Raft state, step rolled back: {detail}")

    def _step_down_after_rollback(self, mark: _Mark) -> None:
        was_leader = self.is_leader
        self._role = Role.FOLLOWER
        self._leader = None if mark.leader == self.node else mark.leader
        if was_leader:
            self._stop_leading()
        self._restart_election_timer()

    def _requeue_responses(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case Accepted() | ProposalRejected() | ProposalLost():
                    self._answers.append(effect)
                case ReadReady() | ReadRejected():
                    self._read_answers.append(effect)
                case Outranked():
                    self._outranked.append(effect)
                case LogMessage():
                    self._notes.append(effect)
                case _:
                    raise AssertionError(f"{effect} is not a response")
