"""Proposals and reads on a node that is not the leader: each is forwarded to the leader once (§6.2)."""

from collections.abc import Sequence

from consensus.raft.effects import Accepted, ProposalLost, ReadReady
from consensus.raft.events import Proposed
from consensus.raft.messages import ForwardedProposal, ForwardProposals, ForwardRead, ForwardReadReply, ForwardReply
from consensus.raft.outbox import Outbox
from consensus.raft.pending_requests import Forwarded
from consensus.raft.request_ids_and_rejections import ReadId, Rejection, RejectReason, too_large
from consensus.raft.state import NO_TIMER, RaftState
from orca.model.ids import NodeId
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng


class Forwarding:
    """Forwards local requests, and turns the leader's replies into responses.

    Owns the pending requests, and the session and sequence number that identify them. Reads the term, the leader and
    the applied index. Changes nothing else.
    """

    def __init__(self, state: RaftState, outbox: Outbox, rng: Rng) -> None:
        self._state = state
        self._outbox = outbox
        self._forwarded = Forwarded()
        self._session = int(rng.random() * 2**53)
        self._sequence = 0

    def deadline(self) -> Instant:
        """Return when the first pending request times out; NO_TIMER if there is none."""
        first = self._forwarded.next_deadline()
        return NO_TIMER if first is None else first

    def abandon(self, until: Instant = NO_TIMER) -> None:
        """Abandon the requests whose deadline is at or before `until`; by default, all."""
        proposals, reads = self._forwarded.pop_expired(until)
        for proposal_id in proposals:
            self._outbox.answers.append(ProposalLost(proposal_id=proposal_id))
        for read_id in reads:
            self._outbox.reject_read(read_id, RejectReason.NOT_LEADER)

    # Proposals.

    def on_proposals(self, proposals: Sequence[Proposed]) -> None:
        """Forward proposals, or reject them if no leader is known."""
        if self._state.leader is None:
            for proposal in proposals:
                self._outbox.reject(proposal.proposal_id, Rejection(RejectReason.NOT_LEADER))
        else:
            self._forward(proposals, self._state.leader)

    def _forward(self, proposals: Sequence[Proposed], leader: NodeId) -> None:
        """Forward proposals to the leader, in batches no larger than an append."""
        config = self._state.config
        batch: list[ForwardedProposal] = []
        size = 0
        for proposal in proposals:
            assert proposal.payload, f"proposal {proposal.proposal_id} is empty, which is reserved for no-ops"
            if len(proposal.payload) > config.payload_bytes_max:
                self._outbox.reject(proposal.proposal_id, too_large(len(proposal.payload), config.payload_bytes_max))
                continue
            if self._forwarded.count >= config.forwards_max:
                detail = f"{config.forwards_max} requests to {leader} are already pending"
                self._outbox.reject(proposal.proposal_id, Rejection(RejectReason.BUSY, detail))
                continue
            if batch and size + len(proposal.payload) > config.append_bytes_max:
                self._send_forward(batch, leader)
                batch, size = [], 0
            batch.append(ForwardedProposal(proposal_id=proposal.proposal_id, payload=proposal.payload))
            size += len(proposal.payload)
            until = Instant(self._state.now + config.forward_timeout_s)
            self._forwarded.add_proposal(proposal.proposal_id, until)
        if batch:
            self._send_forward(batch, leader)

    def _send_forward(self, batch: list[ForwardedProposal], leader: NodeId) -> None:
        self._sequence += 1
        message = ForwardProposals(
            term=self._state.term,
            epoch=self._state.epoch,
            session=self._session,
            sequence=self._sequence,
            proposals=tuple(batch),
        )
        self._outbox.send_early(leader, message)

    def on_forward_reply(self, message: ForwardReply) -> None:
        """Respond to the proposals that the leader has accepted or rejected."""
        if message.session != self._session:
            return
        for answer in message.answers:
            if not self._forwarded.end_proposal(answer.proposal_id):
                continue
            if answer.reason is not None:
                self._outbox.reject(answer.proposal_id, Rejection(answer.reason, answer.detail))
            elif answer.index <= self._state.applied_index:
                # The entry was applied before this reply arrived, so its outcome was not captured.
                self._outbox.answers.append(ProposalLost(proposal_id=answer.proposal_id))
            else:
                accepted = Accepted(proposal_id=answer.proposal_id, term=message.term, index=answer.index)
                self._outbox.answers.append(accepted)

    # Reads.

    def on_read(self, read_id: ReadId) -> None:
        """Forward a read, or reject it if no leader is known or too many requests are pending."""
        state = self._state
        if state.leader is None:
            self._outbox.reject_read(read_id, RejectReason.NOT_LEADER)
        elif self._forwarded.count >= state.config.forwards_max:
            self._outbox.reject_read(read_id, RejectReason.BUSY)
        else:
            self._forwarded.add_read(read_id, Instant(state.now + state.config.forward_timeout_s))
            message = ForwardRead(term=state.term, epoch=state.epoch, session=self._session, read_ids=(read_id,))
            self._outbox.send_early(state.leader, message)

    def on_forward_read_reply(self, message: ForwardReadReply) -> None:
        """Respond to the reads that the leader has confirmed or rejected."""
        if message.session != self._session:
            return  # a reply to an earlier incarnation of this node, whose read IDs were different
        for read_id in message.read_ids:
            if not self._forwarded.end_read(read_id):
                continue
            if message.index is None:
                self._outbox.reject_read(read_id, RejectReason.NOT_LEADER)
            else:
                self._outbox.read_answers.append(ReadReady(read_id=read_id, index=message.index))
