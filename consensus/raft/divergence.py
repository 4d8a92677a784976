"""Keep two histories of one epoch apart, and tell a leader that there are two. Not in the thesis.

`rollback_recovery` cannot help if only absent voters know what a restored one has forgotten. The others may then elect
a leader that lacks committed entries, even in a term that has had one. Raft would merge the two logs unnoticed. So:

1. A candidate sends the outline of its log (`log_outline`). So does a leader, until the peer has acknowledged an entry.
2. A node neither votes for nor follows a log that cannot lead its own. Only a history that has a quorum goes on.
3. It responds to such a leader with its own outline. The message may only have been late, so the leader decides.
4. A leader that has proof of another history is *contradicted*. Its node then forces a new quorum, which outranks every
   log of the old epoch (`node.cluster.replication.quorum_recovery`).

In a healthy group, rule 2 only rejects candidates that cannot win, deposed leaders and late messages. The proof of rule
4 is a breach of Log Matching or of Leader Completeness.
"""

from msgspec.structs import replace

from consensus.raft.events import OutlineLearned
from consensus.raft.log_outline import LogOutline
from consensus.raft.messages import (
    AppendEntries,
    AppendReply,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVote,
    RequestVote,
)
from consensus.raft.rollback_recovery import RollbackRecovery
from orca.model.ids import LogIndex, NodeId


class DivergenceChecks(RollbackRecovery):
    """The machine layer that compares this node's log with those of its peers."""

    @property
    def outline(self) -> LogOutline:
        """The outline of this node's log."""
        return LogOutline(
            landmarks=self._landmarks(self.last_index),
            last_index=self.last_index,
            last_term=self._log.last_term,
            commit_index=self._commit_index,
            voter_count=len(self.membership.voters),
        )

    @property
    def contradicted_by(self) -> NodeId | None:
        """A node of another history, which this leader has to outrank. None on any other node."""
        return self._contradicted_by

    def is_contradicted_by(self, other: LogOutline) -> bool:
        """Return whether `other`, a log of this epoch, is proved to be of another history."""
        # Once a leader has committed in its term, only entries of a later term can be committed without it.
        if self.is_leader and self._has_committed_own and other.last_term <= self.term:
            return not self.outline.can_lead(other)
        return self.outline.contradicts(other)

    def _send_early(self, to: NodeId, message: Message) -> None:
        """Add the outline to the messages of rule 1."""
        match message:
            case PreVote(restart=None) | RequestVote():
                message = replace(message, outline=self.outline)
            case AppendEntries() | Heartbeat() | InstallSnapshot() if not self._progress[to].match_index:
                message = replace(message, outline=self.outline)
            case _:
                pass
        super()._send_early(to, message)

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        if not super()._is_up_to_date(message):
            return False
        return message.outline is None or message.outline.can_lead(self.outline)

    def _handle_outline(self, sender: NodeId, message: Message) -> bool:
        """Check the outline of a leader, or of a follower that rejects it. Return whether `message` is consumed."""
        if isinstance(message, AppendReply) and message.outline is not None:
            is_proved = self._check_outline(sender, message.outline)
            return is_proved or message.term <= self.term  # otherwise this leader is deposed, and has to step down

        if not isinstance(message, AppendEntries | Heartbeat | InstallSnapshot) or message.outline is None:
            return False
        own = self.outline
        if message.outline.can_lead(own):
            return False
        reply = AppendReply(term=self.term, epoch=self.epoch, is_accepted=False, index=LogIndex(0), outline=own)
        self._send_late(sender, reply)
        return True

    def _on_outline_learned(self, event: OutlineLearned) -> None:
        if event.epoch == self.epoch:
            self._check_outline(event.node, event.outline)

    def _check_outline(self, peer: NodeId, outline: LogOutline) -> bool:
        """Return whether this node leads, and has to outrank the history of `peer`."""
        if not self.is_leader or not self.is_contradicted_by(outline):
            return False

        # A founder that was restored to before the group grew has a quorum of its own. The group outranks it instead.
        if self.membership.voters == (self.node,) and outline.voter_count > 1:
            return False

        if self._contradicted_by is None:
            self._contradicted_by = peer
            self._note(f"the log of {peer} is of another history; a voter must have been restored from an image")
        return True
