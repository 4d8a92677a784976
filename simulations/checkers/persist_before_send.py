"""Check each Raft message against the sender's disk at the moment it is sent."""

from collections.abc import Callable
from typing import Any

from consensus.log_store_interface import LoadedLog
from consensus.raft.messages import AppendReply, HeartbeatReply, RequestVote, VoteReply
from orca.model.ids import LogIndex, NodeId, Term
from simulations.checker_base import Checker

_BINDING = (AppendReply, HeartbeatReply, RequestVote, VoteReply)


class Persistence(Checker):
    """Checks that state is durable before a reply depends on it, and that no node votes twice in a term (§3.8, §3.4).

    `durable` returns what a node would recover if it lost power now.
    """

    name = "promises"

    def __init__(self, durable: Callable[[NodeId], LoadedLog]) -> None:
        super().__init__()
        self._durable = durable
        self._votes: dict[tuple[NodeId, Term], NodeId] = {}

    def started(self, node: NodeId, applied: LogIndex, digest: int) -> None:
        """Drop the candidacies that a restored disk has forgotten: no process is left to count those votes."""
        term = self._durable(node).hard_state.term
        ended = [key for key, candidate in self._votes.items() if key[0] == candidate == node and key[1] > term]
        for key in ended:
            del self._votes[key]

    def sent(self, node: NodeId, to: NodeId, message: Any) -> None:
        """Check that what the message promises is on disk."""
        if not isinstance(message, _BINDING):
            return
        durable = self._durable(node)
        if durable.hard_state.term < message.term:
            self.fail(f"{node} sent a message in term {message.term}, but its disk has term {durable.hard_state.term}")
        if isinstance(message, AppendReply):
            # A leader of a later term may have replaced the acknowledged entries within the same step.
            is_current = durable.hard_state.term == message.term
            if message.is_accepted and is_current and durable.last_index < message.index:
                self.fail(f"{node} acknowledged entry {message.index}, and its disk ends with {durable.last_index}")
        elif isinstance(message, RequestVote):
            self._voted(node, message.term, node)
        elif isinstance(message, VoteReply) and message.is_granted:
            if durable.hard_state.term == message.term and durable.hard_state.voted_for != to:
                self.fail(
                    f"{node} voted for {to} in term {message.term}, and {durable.hard_state.voted_for} is on disk"
                )
            self._voted(node, message.term, to)

    def _voted(self, node: NodeId, term: Term, candidate: NodeId) -> None:
        first = self._votes.setdefault((node, term), candidate)
        if first != candidate:
            self.fail(f"{node} voted for {first} and for {candidate} in term {term}")
