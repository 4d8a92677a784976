"""The messages and responses of the current step."""

from consensus.log_store_interface import Snapshot
from consensus.raft.effects import (
    Accepted,
    LogMessage,
    Outranked,
    ProposalLost,
    ProposalRejected,
    ReadReady,
    ReadRejected,
    SendMessage,
)
from consensus.raft.messages import AppendReply, Message
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId, Rejection, RejectReason
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId, Term

type Response = ProposalRejected | ProposalLost | Accepted
type ReadResponse = ReadReady | ReadRejected


class Outbox:
    """Collects what the parts emit during a step. Any part may add to it; `Transaction` orders and clears it.

    Owns the lists below. Reads the term, the epoch and the leader. Changes nothing else.
    """

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.clear()

    def clear(self) -> None:
        """Forget the previous step."""
        self.early: list[SendMessage] = []
        self.late: list[SendMessage] = []
        self.answers: list[Response] = []
        self.read_answers: list[ReadResponse] = []
        self.accepted_here: dict[ProposalId, None] = {}
        self.restored: Snapshot | None = None
        self.compacted: Snapshot | None = None
        self.notes: list[LogMessage] = []
        self.outranked: list[Outranked] = []

    def send_early(self, to: NodeId, message: Message) -> None:
        """Send a message that does not depend on the local disk, ahead of the saves (§10.2.1)."""
        self.early.append(SendMessage(to=to, message=message))

    def send_late(self, to: NodeId, message: Message) -> None:
        """Send a message after this step's saves are durable (§3.8)."""
        self.late.append(SendMessage(to=to, message=message))

    def acknowledge(self, leader: NodeId, index: LogIndex) -> None:
        """Acknowledge, once this step is persisted, that the log matches the leader's up to `index` (§3.5).

        Consecutive acknowledgements in one step are merged into the highest.
        """
        state = self._state
        last = self.late[-1] if self.late else None
        if (
            last is not None
            and last.to == leader
            and isinstance(last.message, AppendReply)
            and last.message.is_accepted
        ):
            if last.message.index >= index:
                return
            self.late.pop()
        self.send_late(leader, AppendReply(term=state.term, epoch=state.epoch, is_accepted=True, index=index))

    def accept(self, proposal_id: ProposalId, term: Term, index: LogIndex) -> None:
        """Accept a proposal that this leader has appended. A failed save takes the response back."""
        self.answers.append(Accepted(proposal_id=proposal_id, term=term, index=index))
        self.accepted_here[proposal_id] = None

    def reject(self, proposal_id: ProposalId, rejection: Rejection) -> None:
        """Reject a local proposal."""
        self.answers.append(
            ProposalRejected(
                proposal_id=proposal_id,
                reason=rejection.reason,
                leader=rejection.leader or self._state.leader,
                detail=rejection.detail,
            )
        )

    def reject_read(self, read_id: ReadId, reason: RejectReason) -> None:
        """Reject a local read."""
        self.read_answers.append(ReadRejected(read_id=read_id, reason=reason, leader=self._state.leader))

    def note(self, message: str) -> None:
        """Emit a log message."""
        self.notes.append(LogMessage(message=message))
