"""Proposals: appended by the leader, or forwarded to it once (§6.2)."""

from collections.abc import Sequence
from typing import NamedTuple

from consensus.log_store_interface import Entry
from consensus.raft.effects import Accepted, ProposalLost, ProposalRejected
from consensus.raft.events import Proposed
from consensus.raft.messages import ForwardAnswer, ForwardedProposal, ForwardProposals, ForwardReply
from consensus.raft.reads import Reads
from consensus.raft.request_ids_and_rejections import ProposalId, RejectReason
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant


class Rejection(NamedTuple):
    """A rejection: its reason code, a readable detail, and where to retry."""

    reason: RejectReason
    detail: str = ""
    leader: NodeId | None = None


class Proposals(Reads):
    """The machine layer that handles proposals."""

    def _on_proposals(self, proposals: Sequence[Proposed]) -> None:
        if self.is_leader:
            self._propose(proposals)
        elif self._leader is None:
            for proposal in proposals:
                self._reject(proposal.proposal_id, Rejection(RejectReason.NOT_LEADER))
        else:
            self._forward(proposals, self._leader)

    def _propose(self, proposals: Sequence[Proposed]) -> None:
        entries: list[Entry] = []
        term, last_index = self.term, self.last_index
        room = self._budget()
        for proposal in proposals:
            assert proposal.payload, f"proposal {proposal.proposal_id} is empty, which is reserved for no-ops"
            refusal = room.reserve(len(proposal.payload))
            if refusal is not None:
                self._reject(proposal.proposal_id, refusal)
                continue
            index = LogIndex(last_index + len(entries) + 1)
            entries.append(Entry(term=term, index=index, payload=proposal.payload))
            self._answers.append(Accepted(proposal_id=proposal.proposal_id, term=term, index=index))
            self._accepted_here[proposal.proposal_id] = None
        self._append_own(entries)

    def _reject(self, proposal_id: ProposalId, refusal: Rejection) -> None:
        self._answers.append(
            ProposalRejected(
                proposal_id=proposal_id,
                reason=refusal.reason,
                leader=refusal.leader or self._leader,
                detail=refusal.detail,
            )
        )

    def _budget(self) -> _Budget:
        """Return how much more the leader can accept now."""
        if self._transfer_to is not None:
            detail = f"leadership is being transferred to {self._transfer_to}"
            closed = Rejection(RejectReason.NOT_LEADER, detail, self._transfer_to)
            return _Budget(self.config.payload_bytes_max, 0, 0, closed)
        return _Budget(
            self.config.payload_bytes_max,
            self.config.uncommitted_entries_max - (self.last_index - self._commit_index),
            self.config.uncommitted_bytes_max - self._uncommitted_bytes,
            None,
        )

    # Forwarding.

    def _forward(self, proposals: Sequence[Proposed], leader: NodeId) -> None:
        """Forward proposals to the leader, in batches no larger than an append."""
        batch: list[ForwardedProposal] = []
        size = 0
        for proposal in proposals:
            assert proposal.payload, f"proposal {proposal.proposal_id} is empty, which is reserved for no-ops"
            if len(proposal.payload) > self.config.payload_bytes_max:
                self._reject(proposal.proposal_id, _too_large(len(proposal.payload), self.config.payload_bytes_max))
                continue
            if self._forwarded.count >= self.config.forwards_max:
                detail = f"{self.config.forwards_max} requests to {leader} are already pending"
                self._reject(proposal.proposal_id, Rejection(RejectReason.BUSY, detail))
                continue
            if batch and size + len(proposal.payload) > self.config.append_bytes_max:
                self._send_forward(batch, leader)
                batch, size = [], 0
            batch.append(ForwardedProposal(proposal_id=proposal.proposal_id, payload=proposal.payload))
            size += len(proposal.payload)
            until = Instant(self._now + self.config.forward_timeout_s)
            self._forwarded.add_proposal(proposal.proposal_id, until)
        if batch:
            self._send_forward(batch, leader)

    def _send_forward(self, batch: list[ForwardedProposal], leader: NodeId) -> None:
        self._sequence += 1
        message = ForwardProposals(
            term=self.term,
            epoch=self.epoch,
            session=self._session,
            sequence=self._sequence,
            proposals=tuple(batch),
        )
        self._send_early(leader, message)

    def _on_forward_proposals(self, sender: NodeId, message: ForwardProposals) -> None:
        """Accept forwarded proposals of this term, ignoring duplicates.

        A former leader of this term stays silent rather than reject a proposal that it may already have accepted.
        """
        if not self.is_leader:
            if self._hard_state.voted_for != self.node:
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
            index = LogIndex(self.last_index + len(entries) + 1)
            entries.append(Entry(term=self.term, index=index, payload=one.payload))
            answers.append(ForwardAnswer(proposal_id=one.proposal_id, index=index))
        self._append_own(entries)
        self._reply_to_forward(sender, message, answers)

    def _reply_to_forward(self, sender: NodeId, message: ForwardProposals, answers: list[ForwardAnswer]) -> None:
        """Reply with each proposal's index, ahead of the entries so that the sender can match them when applied."""
        reply = ForwardReply(term=self.term, epoch=self.epoch, session=message.session, answers=tuple(answers))
        self._send_early(sender, reply)

    def _on_forward_reply(self, message: ForwardReply) -> None:
        if message.session != self._session:
            return
        for answer in message.answers:
            if not self._forwarded.end_proposal(answer.proposal_id):
                continue
            if answer.reason is not None:
                self._reject(answer.proposal_id, Rejection(answer.reason, answer.detail))
            elif answer.index <= self._applied_index:
                # The entry was applied before this reply arrived, so its outcome was not captured.
                self._answers.append(ProposalLost(proposal_id=answer.proposal_id))
            else:
                accepted = Accepted(proposal_id=answer.proposal_id, term=message.term, index=answer.index)
                self._answers.append(accepted)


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
            return _too_large(payload_bytes, self._payload_bytes_max)
        # A payload may overshoot the remaining budget; otherwise a large one might never be accepted.
        if self._entries <= 0 or self._bytes <= 0:
            return Rejection(RejectReason.BUSY, "too many entries are waiting for a quorum; try again later")
        self._entries -= 1
        self._bytes -= payload_bytes
        return None


def _too_large(payload_bytes: int, bytes_max: int) -> Rejection:
    return Rejection(RejectReason.TOO_LARGE, f"{payload_bytes} bytes exceeds the limit of {bytes_max} per entry")


def _rejected_forward(proposal: ForwardedProposal, reason: RejectReason, detail: str = "") -> ForwardAnswer:
    return ForwardAnswer(proposal_id=proposal.proposal_id, reason=reason, detail=detail)
