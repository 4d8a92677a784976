"""Proposals on the leader: its own, and those that followers forward (§6.2)."""

from collections.abc import Sequence

from consensus.log_store_interface import Entry
from consensus.raft.events import Proposed
from consensus.raft.leadership_transfer import LeadershipTransfer
from consensus.raft.messages import ForwardAnswer, ForwardedProposal, ForwardProposals, ForwardReply
from consensus.raft.outbox import Outbox
from consensus.raft.pending_requests import SeenForwards
from consensus.raft.request_ids_and_rejections import Rejection, RejectReason, too_large
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId


class Proposals:
    """Appends proposals, as far as the limits on uncommitted entries allow.

    Owns the record of the forwarded messages seen in this term. Reads the role, the vote, the commit index and the
    target of a `LeadershipTransfer`. Changes the log.
    """

    def __init__(self, state: RaftState, outbox: Outbox, transfer: LeadershipTransfer) -> None:
        self._state = state
        self._outbox = outbox
        self._transfer = transfer
        self._seen_forwards = SeenForwards()

    def on_new_term(self) -> None:
        """Forget the forwarded messages. Those of earlier terms are no longer accepted."""
        self._seen_forwards.clear()

    def on_proposals(self, proposals: Sequence[Proposed]) -> None:
        """Append local proposals, and accept or reject each."""
        entries: list[Entry] = []
        term, last_index = self._state.term, self._state.log.last_index
        room = self._budget()
        for proposal in proposals:
            assert proposal.payload, f"proposal {proposal.proposal_id} is empty, which is reserved for no-ops"
            refusal = room.reserve(len(proposal.payload))
            if refusal is not None:
                self._outbox.reject(proposal.proposal_id, refusal)
                continue
            index = LogIndex(last_index + len(entries) + 1)
            entries.append(Entry(term=term, index=index, payload=proposal.payload))
            self._outbox.accept(proposal.proposal_id, term, index)
        self._state.append_own(entries)

    def _budget(self) -> _Budget:
        """Return how much more the leader can accept now."""
        state = self._state
        if self._transfer.target is not None:
            detail = f"leadership is being transferred to {self._transfer.target}"
            closed = Rejection(RejectReason.NOT_LEADER, detail, self._transfer.target)
            return _Budget(state.config.payload_bytes_max, 0, 0, closed)
        return _Budget(
            state.config.payload_bytes_max,
            state.config.uncommitted_entries_max - (state.log.last_index - state.commit_index),
            state.config.uncommitted_bytes_max - state.uncommitted_bytes,
            None,
        )

    def on_forward_proposals(self, sender: NodeId, message: ForwardProposals) -> None:
        """Accept forwarded proposals of this term, ignoring duplicates.

        A former leader of this term stays silent rather than reject a proposal that it may already have accepted.
        """
        state = self._state
        if not state.is_leader:
            if state.hard_state.voted_for != state.node:
                self._reply_to_forward(
                    sender, message, [_rejected_forward(one, RejectReason.NOT_LEADER) for one in message.proposals]
                )
            return
        if not self._seen_forwards.is_new(sender, message.session, message.sequence):
            return
        entries: list[Entry] = []
        answers: list[ForwardAnswer] = []
        room = self._budget()
        for one in message.proposals:
            refusal = (
                room.reserve(len(one.payload))
                if one.payload
                else Rejection(RejectReason.REFUSED, "the proposal is empty")
            )
            if refusal is not None:
                answers.append(_rejected_forward(one, refusal.reason, refusal.detail))
                continue
            index = LogIndex(state.log.last_index + len(entries) + 1)
            entries.append(Entry(term=state.term, index=index, payload=one.payload))
            answers.append(ForwardAnswer(proposal_id=one.proposal_id, index=index))
        state.append_own(entries)
        self._reply_to_forward(sender, message, answers)

    def _reply_to_forward(self, sender: NodeId, message: ForwardProposals, answers: list[ForwardAnswer]) -> None:
        """Reply with each proposal's index, ahead of the entries so that the sender can match them when applied."""
        state = self._state
        reply = ForwardReply(term=state.term, epoch=state.epoch, session=message.session, answers=tuple(answers))
        self._outbox.send_early(sender, reply)


class _Budget:
    """The remaining budget for one batch of proposals."""

    def __init__(self, payload_bytes_max: int, entries: int, size: int, closed: Rejection | None) -> None:
        self._payload_bytes_max = payload_bytes_max
        self._entries = entries
        self._bytes = size
        self._closed = closed

    def reserve(self, payload_bytes: int) -> Rejection | None:
        """Reserve space for a payload and return None, or return why it is rejected."""
        if self._closed is not None:
            return self._closed
        if payload_bytes > self._payload_bytes_max:
            return too_large(payload_bytes, self._payload_bytes_max)
        # A payload may overshoot the remaining budget; otherwise a large one might never be accepted.
        if self._entries <= 0 or self._bytes <= 0:
            return Rejection(RejectReason.BUSY, "too many entries are waiting for a quorum; try again later")
        self._entries -= 1
        self._bytes -= payload_bytes
        return None


def _rejected_forward(proposal: ForwardedProposal, reason: RejectReason, detail: str = "") -> ForwardAnswer:
    return ForwardAnswer(proposal_id=proposal.proposal_id, reason=reason, detail=detail)
