"""Turn each step into ordered effects, and roll the step back if its saves fail."""

from typing import NamedTuple

from consensus.log_store_interface import Membership
from consensus.raft.divergence import DivergenceChecks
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
    RestoreSnapshot,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
)
from consensus.raft.outbox import Outbox, ReadResponse, Response
from consensus.raft.peers import Peers
from consensus.raft.request_ids_and_rejections import ProposalId, Rejection, RejectReason
from consensus.raft.roles import Roles
from consensus.raft.snapshots import Snapshots
from consensus.raft.state import RaftState, Role, StateMark
from orca.model.ids import LogIndex, NodeId, Term


class _Reported(NamedTuple):
    """The leader, membership and contradiction last reported in effects."""

    leader: NodeId | None
    term: Term
    membership: Membership
    contradicted_by: NodeId | None = None


class _Undo(NamedTuple):
    """Rollback data for a failed save: the mark, whether messages preceded the save, and responses that still hold."""

    mark: StateMark
    reported: _Reported
    has_sent: bool
    accepted_here: dict[ProposalId, None]
    answers: list[Response]
    read_answers: list[ReadResponse]
    notes: list[LogMessage]
    outranked: list[Outranked]


class Transaction:
    """Begins and finishes each step, so that nothing is revealed before the disk has it.

    Owns the rollback point and the record of what was reported. Reads the outbox, `Peers` and `DivergenceChecks`.
    Changes the applied index and the count of uncommitted bytes. A rollback also restores the state, has `Snapshots`
    drop a partial snapshot, and steps down through `Roles`.
    """

    def __init__(
        self,
        state: RaftState,
        outbox: Outbox,
        peers: Peers,
        snapshots: Snapshots,
        divergence: DivergenceChecks,
        roles: Roles,
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._snapshots = snapshots
        self._divergence = divergence
        self._roles = roles
        self._mark = state.mark()
        self._reported = _Reported(None, state.term, state.log.membership)
        self._undo: _Undo | None = None

    @property
    def saved_index(self) -> LogIndex:
        """The last entry that was on the disk before this step and is unchanged."""
        return self._state.log.saved_index(self._mark.log)

    @property
    def is_saved(self) -> bool:
        """Whether the disk already has the current term, vote and log."""
        is_log_saved = self.saved_index == self._state.log.last_index and self._outbox.restored is None
        return is_log_saved and self._state.hard_state == self._mark.hard_state

    def begin(self) -> None:
        """Start a step: record the rollback point and clear the previous step's effects."""
        self._undo = None
        self._mark = self._state.mark()
        self._outbox.clear()

    def finish(self) -> list[Effect]:
        """Return the step's effects in the order in which they must be performed."""
        outbox = self._outbox
        early, late = outbox.early, outbox.late
        if self._state.hard_state != self._mark.hard_state:
            # A term or vote must be persisted before any message reveals it (§3.8).
            early, late = [], early + late

        saves = self._collect_saves()
        if saves:
            self._undo = self._make_undo(has_sent=bool(early))
        return [
            *early,
            *saves,
            *self._collect_changes(),
            *late,
            *outbox.outranked,
            *outbox.answers,
            *self._collect_applies(),
            *outbox.read_answers,
            *outbox.notes,
        ]

    def _collect_saves(self) -> list[Effect]:
        saves: list[Effect] = []
        if self._state.hard_state != self._mark.hard_state:
            saves.append(SaveHardState(hard_state=self._state.hard_state))
        entries, truncate_from = self._state.log.unsaved(self._mark.log)
        if entries or truncate_from is not None:
            saves.append(SaveEntries(entries=entries, truncate_from=truncate_from))
        snapshot = self._outbox.restored or self._outbox.compacted
        if snapshot is not None:
            saves.append(SaveSnapshot(snapshot=snapshot))
        return saves

    def _collect_changes(self) -> list[Effect]:
        """Return effects for a changed leader, a changed membership, a contradiction or a restored snapshot."""
        state = self._state
        changes: list[Effect] = []
        told = self._reported
        contradicted_by = self._divergence.contradicted_by
        if state.leader != told.leader or (state.leader is not None and state.term != told.term):
            changes.append(LeaderChanged(term=state.term, leader=state.leader))
        membership = state.log.membership
        if membership != told.membership:
            changes.append(MembershipChanged(membership=membership, index=state.log.membership_index))
        if contradicted_by is not None and told.contradicted_by is None:
            changes.append(Contradicted(node=contradicted_by))
        self._reported = _Reported(state.leader, state.term, membership, contradicted_by)
        if self._outbox.restored is not None:
            changes.append(RestoreSnapshot(snapshot=self._outbox.restored))
        return changes

    def _collect_applies(self) -> list[Effect]:
        """Return `Apply` effects for newly committed entries. They follow this step's saves."""
        state = self._state
        if state.applied_index == state.commit_index:
            return []
        pending = state.log.slice(LogIndex(state.applied_index + 1), state.commit_index)
        state.applied_index = state.commit_index
        if state.is_leader:
            state.uncommitted_bytes -= sum([len(entry.payload) for entry in pending])
        size = state.config.apply_entries_max
        return [Apply(entries=pending[start : start + size]) for start in range(0, len(pending), size)]

    # Failed saves.

    def _make_undo(self, *, has_sent: bool) -> _Undo:
        outbox = self._outbox
        answers = [
            answer
            for answer in outbox.answers
            if not isinstance(answer, Accepted) or answer.proposal_id not in outbox.accepted_here
        ]
        return _Undo(
            self._mark,
            self._reported,
            has_sent,
            outbox.accepted_here,
            answers,
            outbox.read_answers.copy(),
            outbox.notes.copy(),
            outbox.outranked.copy(),
        )

    def roll_back(self, detail: str) -> None:
        """Roll back the step whose save failed and re-emit the responses that still hold."""
        state, outbox, undo = self._state, self._outbox, self._undo
        assert undo is not None, "the last step had no saves"
        state.restore(undo.mark)
        self._reported = undo.reported
        self._snapshots.drop_partial()
        self.begin()
        self._settle_role(undo.mark, has_sent=undo.has_sent)

        for proposal_id in undo.accepted_here:
            if undo.has_sent:
                outbox.answers.append(ProposalLost(proposal_id=proposal_id))
            else:
                outbox.reject(proposal_id, Rejection(RejectReason.SAVE_FAILED, detail))
        outbox.answers += undo.answers
        outbox.read_answers += undo.read_answers
        outbox.notes += undo.notes
        outbox.outranked += undo.outranked
        outbox.note(f"failed to persist Raft state, step rolled back: {detail}")

    def _settle_role(self, mark: StateMark, *, has_sent: bool) -> None:
        """Step down after a rollback, unless this node leads alone.

        Peers may have entries that the leader discarded, and an index must not be reused within a term.
        """
        if self._state.is_leader and mark.role is Role.LEADER and not self._peers.progress and not has_sent:
            self._state.uncommitted_bytes = mark.uncommitted_bytes
        else:
            self._roles.step_down_after_rollback(mark.leader)
