"""The leader's side of log replication (§3.5, §3.6): sending entries and committing them."""

from consensus.log_store_interface import Entry
from consensus.raft.messages import AppendEntries, AppendReply, Heartbeat, HeartbeatReply
from consensus.raft.outbox import Outbox
from consensus.raft.peer_progress import PeerState, Progress
from consensus.raft.peers import Peers
from consensus.raft.quorum import reached_by_quorum
from consensus.raft.snapshots import Snapshots
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId


class Replication:
    """Sends entries to the peers, and commits those that a quorum has stored.

    Owns nothing. Reads the term, the log and the heartbeat round. Changes the commit index and the peers' progress.
    Leaves a peer that needs compacted entries to `Snapshots`.
    """

    def __init__(self, state: RaftState, outbox: Outbox, peers: Peers, snapshots: Snapshots) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._snapshots = snapshots

    def replicate(self, saved_index: LogIndex) -> None:
        """Advance the commit index, replicate to peers, then count the entries that this step saves locally.

        Messages sent before the save must not report a commit that depends on it (§10.2.1).
        """
        self._advance_commit(saved_index)
        self._replicate_to_peers()
        self._announce_commit(is_saved=True)
        if self._advance_commit(self._state.log.last_index):
            self._announce_commit(is_saved=False)

    # Sending.

    def _replicate_to_peers(self) -> None:
        """Send each peer the entries that it lacks, as far as its window allows (§10.2.1).

        Peers at the same index share one message object, so that the driver encodes it once.
        """
        made: dict[LogIndex, AppendEntries] = {}
        for peer, progress in self._peers.progress.items():
            self._replicate_to(peer, progress, made)

    def _replicate_to(self, peer: NodeId, progress: Progress, made: dict[LogIndex, AppendEntries]) -> None:
        state = self._state
        while progress.state is not PeerState.SNAPSHOT and progress.next_index <= state.log.last_index:
            if state.log.term_at(LogIndex(progress.next_index - 1)) is None:
                break
            if not progress.can_send(state.config):
                return
            message = made.get(progress.next_index)
            if message is None:
                message = made[progress.next_index] = self._make_append(progress.next_index)
            last_index = LogIndex(message.prev_index + len(message.entries))
            progress.sent(last_index, sum([len(entry.payload) for entry in message.entries]), self._peers.round)
            progress.record_commit_sent(min(message.commit_index, last_index), self._peers.round)
            self._peers.send(peer, message)
        if progress.state is PeerState.SNAPSHOT or progress.next_index <= state.log.last_index:
            self._snapshots.send_snapshot(peer, progress)

    def _make_append(self, first: LogIndex) -> AppendEntries:
        state = self._state
        prev_index = LogIndex(first - 1)
        prev_term = state.log.term_at(prev_index)
        assert prev_term is not None, f"entry {prev_index} is not in memory"
        return AppendEntries(
            term=state.term,
            epoch=state.epoch,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=self._entries_for_append(first),
            commit_index=state.commit_index,
        )

    def _entries_for_append(self, first: LogIndex) -> tuple[Entry, ...]:
        """Return the entries from `first` that fit into one append; always at least one."""
        state = self._state
        last = min(state.log.last_index, LogIndex(first + state.config.append_entries_max - 1))
        entries = state.log.slice(first, last)
        if sum([len(entry.payload) for entry in entries]) <= state.config.append_bytes_max:
            return entries
        count, size = 0, 0
        for entry in entries:
            size += len(entry.payload)
            if count and size > state.config.append_bytes_max:
                break
            count += 1
        return entries[:count]

    # Replies.

    def on_append_reply(self, sender: NodeId, message: AppendReply) -> None:
        """Record what the peer has stored, or probe further back after a rejection."""
        state = self._state
        progress = self._peers.progress.get(sender)
        if progress is None:
            return
        if message.is_accepted:
            if message.index > state.log.last_index:
                self._outbox.note(
                    f"{sender} acknowledged entry {message.index}, but the log ends at {state.log.last_index}"
                )
                return
            if progress.accepted(message.index):
                progress.catch_up.observe(progress.match_index, state.log.last_index, state.now)
        elif not progress.is_stale_rejection(message.index):
            progress.probe(self._next_probe(message))

    def _next_probe(self, message: AppendReply) -> LogIndex:
        """Return the index to probe after a rejection, skipping a whole term at a time (end of §3.5).

        Nothing after the follower's hint can match, and the leader has no entry of the hint's term or earlier after the
        one that `newest_of_term` finds. That entry is therefore the last possible match.
        """
        newest = self._state.log.newest_of_term(message.hint_term, message.hint_index)
        return LogIndex(max(1, min(message.index, newest + 1)))

    def on_heartbeat_reply(self, sender: NodeId, message: HeartbeatReply) -> None:
        """Record the round that the peer has acknowledged."""
        progress = self._peers.progress.get(sender)
        if progress is not None and message.round <= self._peers.round:
            progress.on_heartbeat_reply(message.round)
            progress.catch_up.observe(progress.match_index, self._state.log.last_index, self._state.now)

    def on_peer_unreachable(self, peer: NodeId) -> None:
        """Treat in-flight messages as lost, and probe with one message instead of pipelining."""
        progress = self._peers.progress.get(peer)
        if progress is not None and progress.state is PeerState.REPLICATE:
            progress.probe(LogIndex(progress.match_index + 1))

    # Committing.

    def _advance_commit(self, own_index: LogIndex) -> bool:
        """Commit what a quorum has stored, if it ends in this term (§3.6.2); return whether the index advanced.

        `own_index` is the last locally persisted entry. A leader that is being removed does not count itself (§4.2.2).
        """
        state = self._state
        stored = [
            own_index if voter == state.node else self._peers.progress[voter].match_index
            for voter in state.log.membership.voters
        ]
        reached = LogIndex(reached_by_quorum(stored))
        if reached <= state.commit_index or not self._may_commit(reached):
            return False
        state.commit_index = reached
        return True

    def _may_commit(self, index: LogIndex) -> bool:
        """Return whether `index` is of this term; earlier terms commit only indirectly (§3.6.2, figure 3.7)."""
        return self._state.log.term_at(index) == self._state.term

    def _announce_commit(self, *, is_saved: bool) -> None:
        """Send the commit index to peers that no append has carried it to. They do not reply."""
        for peer, progress in self._peers.progress.items():
            commit_index = min(self._state.commit_index, progress.match_index)
            if commit_index > progress.sent_commit:
                progress.record_commit_sent(commit_index, self._peers.round)
                message = Heartbeat(term=self._state.term, epoch=self._state.epoch, commit_index=commit_index)
                (self._outbox.send_early if is_saved else self._outbox.send_late)(peer, message)
