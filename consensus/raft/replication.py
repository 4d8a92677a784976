"""Log replication (§3.5, §3.6): the leader sends and commits entries, and followers store them."""

from consensus.log_store_interface import Entry
from consensus.raft.machine_base import NO_TIMER
from consensus.raft.messages import AppendEntries, AppendReply, Heartbeat, HeartbeatReply
from consensus.raft.peer_progress import PeerState, Progress
from consensus.raft.quorum import reached_by_quorum
from consensus.raft.snapshots import Snapshots
from orca.model.ids import LogIndex, NodeId, Term


class Replication(Snapshots):
    """The machine layer that replicates the log."""

    # Leader side.

    def _append_own(self, entries: list[Entry]) -> None:
        """Append the leader's own entries. They are sent, saved and counted at the end of the step."""
        self._log.append(entries)
        self._uncommitted_bytes += sum([len(entry.payload) for entry in entries])

    def _replicate_to_peers(self) -> None:
        """Send each peer the entries that it lacks, as far as its window allows (§10.2.1).

        Peers at the same index share one message object, so that the driver encodes it once.
        """
        made: dict[LogIndex, AppendEntries] = {}
        for peer, progress in self._progress.items():
            self._replicate_to(peer, progress, made)

    def _replicate_to(self, peer: NodeId, progress: Progress, made: dict[LogIndex, AppendEntries]) -> None:
        while progress.state is not PeerState.SNAPSHOT and progress.next_index <= self.last_index:
            if self._log.term_at(LogIndex(progress.next_index - 1)) is None:
                break
            if not progress.can_send(self.config):
                return
            message = made.get(progress.next_index)
            if message is None:
                message = made[progress.next_index] = self._make_append(progress.next_index)
            last_index = LogIndex(message.prev_index + len(message.entries))
            progress.sent(last_index, sum([len(entry.payload) for entry in message.entries]), self._round)
            progress.record_commit_sent(min(message.commit_index, last_index), self._round)
            self._send_early(peer, message)
        if progress.state is PeerState.SNAPSHOT or progress.next_index <= self.last_index:
            self._send_snapshot(peer, progress)

    def _make_append(self, first: LogIndex) -> AppendEntries:
        prev_index = LogIndex(first - 1)
        prev_term = self._log.term_at(prev_index)
        assert prev_term is not None, f"entry {prev_index} is not in memory"
        return AppendEntries(
            term=self.term,
            epoch=self.epoch,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=self._entries_for_append(first),
            commit_index=self._commit_index,
        )

    def _entries_for_append(self, first: LogIndex) -> tuple[Entry, ...]:
        """Return the entries from `first` that fit into one append; always at least one."""
        last = min(self.last_index, LogIndex(first + self.config.append_entries_max - 1))
        entries = self._log.slice(first, last)
        if sum([len(entry.payload) for entry in entries]) <= self.config.append_bytes_max:
            return entries
        count, size = 0, 0
        for entry in entries:
            size += len(entry.payload)
            if count and size > self.config.append_bytes_max:
                break
            count += 1
        return entries[:count]

    def _on_append_reply(self, sender: NodeId, message: AppendReply) -> None:
        progress = self._progress.get(sender)
        if progress is None:
            return
        if message.is_accepted:
            if message.index > self.last_index:
                self._note(f"{sender} acknowledged entry {message.index}, but the log ends at {self.last_index}")
                return
            if progress.accepted(message.index):
                progress.catch_up.observe(progress.match_index, self.last_index, self._now)
        elif not progress.is_stale_rejection(message.index):
            progress.probe(self._next_probe(message))

    def _next_probe(self, message: AppendReply) -> LogIndex:
        """Return the index to probe after a rejection, skipping a whole term at a time (end of §3.5).

        Nothing after the follower's hint can match, and the leader has no entry of the hint's term or earlier after the
        one that `newest_of_term` finds. That entry is therefore the last possible match.
        """
        newest = self._log.newest_of_term(message.hint_term, message.hint_index)
        return LogIndex(max(1, min(message.index, newest + 1)))

    def _advance_commit(self, own_index: LogIndex) -> bool:
        """Commit what a quorum has stored, if it ends in this term (§3.6.2); return whether the index advanced.

        `own_index` is the last locally persisted entry. A leader that is being removed does not count itself (§4.2.2).
        """
        stored = [
            own_index if voter == self.node else self._progress[voter].match_index
            for voter in self._log.membership.voters
        ]
        reached = LogIndex(reached_by_quorum(stored))
        if reached <= self._commit_index or not self._may_commit(reached):
            return False
        self._commit_index = reached
        return True

    def _may_commit(self, index: LogIndex) -> bool:
        """Return whether `index` is of this term; earlier terms commit only indirectly (§3.6.2, figure 3.7)."""
        return self._log.term_at(index) == self.term

    @property
    def _has_committed_own(self) -> bool:
        """Whether an entry of this term is committed, so that the leader's commit index is current (§6.4)."""
        return self._log.term_at(self._commit_index) == self.term

    def _announce_commit(self, *, is_saved: bool) -> None:
        """Send the commit index to peers that no append has carried it to. They do not reply."""
        for peer, progress in self._progress.items():
            commit_index = min(self._commit_index, progress.match_index)
            if commit_index > progress.sent_commit:
                progress.record_commit_sent(commit_index, self._round)
                message = Heartbeat(term=self.term, epoch=self.epoch, commit_index=commit_index)
                (self._send_early if is_saved else self._send_late)(peer, message)

    def _send_heartbeats(self) -> None:
        """Start a heartbeat round. Replies confirm leadership (§6.4) and reveal lost appends."""
        self._round += 1
        made: dict[LogIndex, Heartbeat] = {}
        for peer, progress in self._progress.items():
            # Cap at the match index: the peer may not have the later entries yet.
            commit_index = LogIndex(min(self._commit_index, progress.match_index))
            progress.record_commit_sent(commit_index, self._round)
            message = made.get(commit_index)
            if message is None:  # shared by peers at the same index, like appends
                message = made[commit_index] = Heartbeat(
                    term=self.term, epoch=self.epoch, commit_index=commit_index, round=self._round
                )
            self._send_early(peer, message)

    def _on_heartbeat_reply(self, sender: NodeId, message: HeartbeatReply) -> None:
        progress = self._progress.get(sender)
        if progress is not None and message.round <= self._round:
            progress.on_heartbeat_reply(message.round)
            progress.catch_up.observe(progress.match_index, self.last_index, self._now)

    def _on_peer_unreachable(self, peer: NodeId) -> None:
        """Treat in-flight messages as lost, and probe with one message instead of pipelining."""
        progress = self._progress.get(peer)
        if progress is not None and progress.state is PeerState.REPLICATE:
            progress.probe(LogIndex(progress.match_index + 1))
        elif peer == self._leader:
            self._abandon_forwarded(NO_TIMER)

    # Follower side.

    def _follow(self, sender: NodeId) -> bool:
        """Follow `sender`, and return True, unless this term already has another leader (§3.4)."""
        if self.is_leader or (self._leader is not None and self._leader != sender):
            self._note(f"ignoring {sender}: it claims term {self.term}, which {self._leader} leads")
            return False
        self._become_follower(self.term, sender)
        self._leader_contact_at = self._now
        self._restart_election_timer()
        return True

    def _on_heartbeat(self, sender: NodeId, message: Heartbeat) -> None:
        # After a rollback the log may end in a deposed leader's entries, although this leader saw it match.
        matching = self.last_index if self._log.last_term == self.term else self._commit_index
        self._commit_to(min(message.commit_index, matching))
        if message.round:
            self._send_late(sender, HeartbeatReply(term=self.term, epoch=self.epoch, round=message.round))

    def _on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        """Store entries that follow a matching entry, or reject them with a hint (§3.5)."""
        if message.prev_index < self._commit_index:
            # A stale message, or the leader underestimates this log. Committed entries always match.
            self._acknowledge(sender, self._commit_index)
            return
        if self._log.term_at(message.prev_index) != message.prev_term:
            self._reject_append(sender, message)
            return
        self._store(message.entries)
        stored = LogIndex(message.prev_index + len(message.entries))
        # Only entries covered by this message are known to match the leader's log (§3.5, step 5).
        self._commit_to(min(message.commit_index, stored))
        self._acknowledge(sender, stored)

    def _reject_append(self, sender: NodeId, message: AppendEntries) -> None:
        hint = self._log.newest_of_term(message.prev_term, min(message.prev_index, self.last_index))
        hint = max(hint, self._log.base_index)
        reply = AppendReply(
            term=self.term,
            epoch=self.epoch,
            is_accepted=False,
            index=message.prev_index,
            hint_index=hint,
            hint_term=self._log.term_at(hint) or Term(0),
        )
        self._send_late(sender, reply)

    def _store(self, entries: tuple[Entry, ...]) -> None:
        """Append new entries. Truncate only on a conflict, never for a stale message (§3.5, step 3)."""
        known = 0
        if entries and entries[0].index <= self.last_index:
            for entry in entries:
                term = self._log.term_at(entry.index)
                if term != entry.term:
                    if term is not None:
                        self._remove_conflict(entry.index)
                    break
                known += 1
        self._log.append(entries[known:] if known else entries)

    def _remove_conflict(self, first: LogIndex) -> None:
        assert first > self._commit_index, (
            f"conflict at entry {first}, but the log is committed up to {self._commit_index}"
        )
        self._log.truncate(first)

    # Runs on the leader at the end of each step.

    def _lead(self) -> None:
        """Advance the commit index, replicate to peers, then count the entries that this step saves locally.

        Messages sent before the save must not report a commit that depends on it (§10.2.1).
        """
        self._advance_commit(self._log.saved_index(self._mark.log))
        self._replicate_to_peers()
        self._announce_commit(is_saved=True)
        if self._advance_commit(self.last_index):
            self._announce_commit(is_saved=False)
