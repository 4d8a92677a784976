"""Accept committed entries from nodes other than the leader (`consensus.feed`).

The entries are committed, so they need no consistency check or reply: sources cannot disagree (State Machine Safety,
§3.6.3). Non-members follow the group this way, as does a node that was removed while offline and does not know it.
"""

from consensus.log_store_interface import Entry, HardState, Snapshot
from consensus.raft.divergence import DivergenceChecks
from consensus.raft.events import EntriesLearned, SnapshotLearned
from consensus.raft.machine_base import Role
from consensus.raft.quorum_recovery import LogPosition
from orca.model.ids import LogIndex, Term
from orca.model.units import Instant


class FeedCatchup(DivergenceChecks):
    """The machine layer that accepts committed entries from the feed."""

    # Accessors for serving the feed.

    def term_of(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, or None if it is absent. Index 0 has term 0 before compaction."""
        return self._log.term_at(index)

    def committed(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive, which must be committed and present."""
        assert last <= self._commit_index, f"entry {last} is after commit index {self._commit_index}"
        return self._log.slice(first, last)

    @property
    def position(self) -> LogPosition:
        """The position of the end of this node's log."""
        return LogPosition(self.epoch, self._log.last_term, self.last_index)

    @property
    def snapshot(self) -> Snapshot | None:
        """The latest snapshot."""
        return self._snapshot

    @property
    def leader_contact_at(self) -> Instant | None:
        """The time of the last contact with a leader: now on the leader itself, None if there was none."""
        if self.is_leader:
            return self._now
        return None if self._leader_contact_at == float("-inf") else self._leader_contact_at

    # Receiving from the feed.

    def _on_learned(self, event: EntriesLearned | SnapshotLearned) -> None:
        if self._is_outranked or not self._accept_epoch(event.epoch) or self.is_leader:
            return
        if isinstance(event, SnapshotLearned):
            self._learn_snapshot(event)
        elif event.contradicted_by is None:
            self._learn_entries(event)
        elif self.membership.voters == (event.contradicted_by,):
            # Any other source may itself be the one that has diverged.
            self._reported_commit_index = event.source_commit_index
            self._outrank(self.epoch)

    def _accept_epoch(self, epoch: int) -> bool:
        """Return whether `epoch` is current. A higher epoch is adopted by a blank node and outranks any other."""
        if epoch > self.epoch:
            if not self._is_blank:
                self._outrank(epoch)
                return False
            self._adopt_epoch(epoch)
        return epoch == self.epoch

    def _reach_term(self, term: Term) -> None:
        if term > self.term:
            self._become_follower(term, None)

    def _learn_entries(self, event: EntriesLearned) -> None:
        news = tuple(entry for entry in event.entries if entry.index > self._commit_index)
        # Must directly follow the commit index: local entries after it may be from a deposed leader.
        if news and news[0].index == self._commit_index + 1:
            self._reach_term(news[-1].term)
            self._store(news)
            self._commit_to(news[-1].index)
        self._reach_term(event.term)
        # Adopt the leader as a target for forwarding. A campaigning node cannot hear it, so it keeps campaigning.
        is_lost = self._leader is None and self._role is Role.FOLLOWER
        if event.leader is not None and event.leader != self.node and event.term == self.term and is_lost:
            self._set_leader(event.leader)

    def _learn_snapshot(self, event: SnapshotLearned) -> None:
        meta = event.snapshot.meta
        if meta.last_index <= self._commit_index:
            return
        self._reach_term(meta.last_term)
        if self._log.term_at(meta.last_index) == meta.last_term:
            self._commit_to(LogIndex(meta.last_index))
        else:
            self._restore(event.snapshot)

    @property
    def _is_blank(self) -> bool:
        """Whether this node has no log or membership that could conflict. A term alone belongs to no epoch."""
        return self.last_index == 0 and not self.membership.members

    def _adopt_epoch(self, epoch: int) -> None:
        """Join `epoch`, forgetting the current vote and leader."""
        self._become_follower(self.term, None)
        self._hard_state = HardState(term=self.term, voted_for=None, epoch=epoch)
