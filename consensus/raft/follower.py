"""The follower's side of log replication (§3.5): storing the leader's entries."""

from consensus.log_store_interface import Entry
from consensus.raft.messages import AppendEntries, AppendReply, Heartbeat, HeartbeatReply
from consensus.raft.outbox import Outbox
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId, Term


class Follower:
    """Makes the log match the leader's.

    Owns nothing. Reads the term. Changes the log and the commit index.
    """

    def __init__(self, state: RaftState, outbox: Outbox) -> None:
        self._state = state
        self._outbox = outbox

    def on_heartbeat(self, sender: NodeId, message: Heartbeat) -> None:
        """Commit what is known to match the leader's log, and acknowledge the round."""
        state = self._state
        # After a rollback the log may end in a deposed leader's entries, although this leader saw it match.
        matching = state.log.last_index if state.log.last_term == state.term else state.commit_index
        state.commit_to(min(message.commit_index, matching))
        if message.round:
            self._outbox.send_late(sender, HeartbeatReply(term=state.term, epoch=state.epoch, round=message.round))

    def on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        """Store entries that follow a matching entry, or reject them with a hint (§3.5)."""
        state = self._state
        if message.prev_index < state.commit_index:
            # A stale message, or the leader underestimates this log. Committed entries always match.
            self._outbox.acknowledge(sender, state.commit_index)
            return
        if state.log.term_at(message.prev_index) != message.prev_term:
            self._reject_append(sender, message)
            return
        self.store(message.entries)
        stored = LogIndex(message.prev_index + len(message.entries))
        # Only entries covered by this message are known to match the leader's log (§3.5, step 5).
        state.commit_to(min(message.commit_index, stored))
        self._outbox.acknowledge(sender, stored)

    def _reject_append(self, sender: NodeId, message: AppendEntries) -> None:
        state = self._state
        hint = state.log.newest_of_term(message.prev_term, min(message.prev_index, state.log.last_index))
        hint = max(hint, state.log.base_index)
        reply = AppendReply(
            term=state.term,
            epoch=state.epoch,
            is_accepted=False,
            index=message.prev_index,
            hint_index=hint,
            hint_term=state.log.term_at(hint) or Term(0),
        )
        self._outbox.send_late(sender, reply)

    def store(self, entries: tuple[Entry, ...]) -> None:
        """Append new entries. Truncate only on a conflict, never for a stale message (§3.5, step 3)."""
        known = 0
        if entries and entries[0].index <= self._state.log.last_index:
            for entry in entries:
                term = self._state.log.term_at(entry.index)
                if term != entry.term:
                    if term is not None:
                        self._remove_conflict(entry.index)
                    break
                known += 1
        self._state.log.append(entries[known:] if known else entries)

    def _remove_conflict(self, first: LogIndex) -> None:
        assert first > self._state.commit_index, (
            f"conflict at entry {first}, but the log is committed up to {self._state.commit_index}"
        )
        self._state.log.truncate(first)
