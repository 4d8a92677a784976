"""Keep two histories of one epoch apart, and tell a leader that there are two. Not in the thesis.

`rollback_recovery` cannot help if only absent voters know what a restored one has forgotten. The others may then elect
a leader that lacks committed entries, even in a term that has had one. Raft would merge the two logs unnoticed. So:

1. A candidate sends the outline of its log (`log_outline`). So does a leader, until the peer has acknowledged an entry.
2. A node neither votes for nor follows a log that cannot lead its own. Only a history that has a quorum goes on.
3. It responds to such a leader with its own outline. The message may only have been late, so the leader decides.
4. A leader that has proof of another history is *contradicted*. Its node then forces a new quorum, which outranks every
   log of the old epoch (`node.cluster.replication.quorum_recovery`).

In a healthy group, rule 2 only rejects candidates that cannot win, deposed leaders and late messages. The proof of rule
4 is a breach of Log Matching or of Leader Completeness. `Elections` and `Peers` send the outlines of rule 1, and
`Elections` applies rule 2 to votes.
"""

from consensus.raft.events import OutlineLearned
from consensus.raft.log_outline import LogOutline
from consensus.raft.messages import AppendEntries, AppendReply, Heartbeat, InstallSnapshot, Message
from consensus.raft.outbox import Outbox
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId


class DivergenceChecks:
    """Compares this node's log with those of its peers.

    Owns `contradicted_by`, a node of another history. Reads the term, the role and the log. Changes nothing else.
    """

    def __init__(self, state: RaftState, outbox: Outbox) -> None:
        self._state = state
        self._outbox = outbox
        self.contradicted_by: NodeId | None = None

    def stop_leading(self) -> None:
        """Forget the contradiction, which only a leader acts on."""
        self.contradicted_by = None

    def is_contradicted_by(self, other: LogOutline) -> bool:
        """Return whether `other`, a log of this epoch, is proved to be of another history."""
        state = self._state
        # Once a leader has committed in its term, only entries of a later term can be committed without it.
        if state.is_leader and state.has_committed_own and other.last_term <= state.term:
            return not state.outline.can_lead(other)
        return state.outline.contradicts(other)

    def intercept(self, sender: NodeId, message: Message) -> bool:
        """Check the outline of a leader, or of a follower that rejects it. Return whether `message` is consumed."""
        state = self._state
        if isinstance(message, AppendReply) and message.outline is not None:
            is_proved = self._check_outline(sender, message.outline)
            return is_proved or message.term <= state.term  # otherwise this leader is deposed, and has to step down

        if not isinstance(message, AppendEntries | Heartbeat | InstallSnapshot) or message.outline is None:
            return False
        own = state.outline
        if message.outline.can_lead(own):
            return False
        reply = AppendReply(term=state.term, epoch=state.epoch, is_accepted=False, index=LogIndex(0), outline=own)
        self._outbox.send_late(sender, reply)
        return True

    def on_outline_learned(self, event: OutlineLearned) -> None:
        """Check an outline that arrived outside Raft's messages."""
        if event.epoch == self._state.epoch:
            self._check_outline(event.node, event.outline)

    def _check_outline(self, peer: NodeId, outline: LogOutline) -> bool:
        """Return whether this node leads, and has to outrank the history of `peer`."""
        if not self._state.is_leader or not self.is_contradicted_by(outline):
            return False

        # A founder that was restored to before the group grew has a quorum of its own. The group outranks it instead.
        if self._state.log.membership.voters == (self._state.node,) and outline.voter_count > 1:
            return False

        if self.contradicted_by is None:
            self.contradicted_by = peer
            self._outbox.note(f"the log of {peer} is of another history; a voter must have been restored from an image")
        return True
