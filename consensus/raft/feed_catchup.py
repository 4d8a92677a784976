"""Accept committed entries from nodes other than the leader (`consensus.feed`).

The entries are committed, so they need no consistency check or reply: sources cannot disagree (State Machine Safety,
§3.6.3). Non-members follow the group this way, as does a node that was removed while offline and does not know it.
"""

from consensus.raft.events import EntriesLearned, SnapshotLearned
from consensus.raft.follower import Follower
from consensus.raft.roles import Roles
from consensus.raft.rollback_recovery import RollbackRecovery
from consensus.raft.snapshots import Snapshots
from consensus.raft.state import RaftState, Role
from orca.model.ids import LogIndex


class FeedCatchup:
    """Accepts committed entries and snapshots from the feed.

    Owns nothing. Reads the role and the log. Changes the commit index, the log through `Follower` and `Snapshots`, and
    the term, epoch and leader through `Roles`. Reports a contradiction to `RollbackRecovery`.
    """

    def __init__(
        self, state: RaftState, follower: Follower, snapshots: Snapshots, roles: Roles, recovery: RollbackRecovery
    ) -> None:
        self._state = state
        self._follower = follower
        self._snapshots = snapshots
        self._roles = roles
        self._recovery = recovery

    def on_learned(self, event: EntriesLearned | SnapshotLearned) -> None:
        """Take what the feed delivered, unless this node leads or is of another epoch."""
        if self._state.is_outranked or not self._roles.accept_epoch(event.epoch) or self._state.is_leader:
            return
        if isinstance(event, SnapshotLearned):
            self._learn_snapshot(event)
        elif event.contradicted_by is None:
            self._learn_entries(event)
        elif self._state.log.membership.voters == (event.contradicted_by,):
            # Any other source may itself be the one that has diverged.
            self._recovery.on_contradicted(event.source_commit_index)

    def _learn_entries(self, event: EntriesLearned) -> None:
        state = self._state
        news = tuple(entry for entry in event.entries if entry.index > state.commit_index)
        # Must directly follow the commit index: local entries after it may be from a deposed leader.
        if news and news[0].index == state.commit_index + 1:
            self._roles.reach_term(news[-1].term)
            self._follower.store(news)
            state.commit_to(news[-1].index)
        self._roles.reach_term(event.term)
        # Adopt the leader as a target for forwarding. A campaigning node cannot hear it, so it keeps campaigning.
        is_lost = state.leader is None and state.role is Role.FOLLOWER
        if event.leader is not None and event.leader != state.node and event.term == state.term and is_lost:
            self._roles.set_leader(event.leader)

    def _learn_snapshot(self, event: SnapshotLearned) -> None:
        meta = event.snapshot.meta
        if meta.last_index <= self._state.commit_index:
            return
        self._roles.reach_term(meta.last_term)
        if self._state.log.term_at(meta.last_index) == meta.last_term:
            self._state.commit_to(LogIndex(meta.last_index))
        else:
            self._snapshots.restore(event.snapshot)
