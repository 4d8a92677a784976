"""Raft mutations: parts of the real machine with one rule broken.

The machine looks up its parts by name, so a mutation replaces the name of the part that it subclasses.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, override

from msgspec.structs import replace

from consensus.log_store_interface import Entry, HardState, LoadedLog, Membership
from consensus.raft import MembershipChange, machine
from consensus.raft.election import Elections
from consensus.raft.follower import Follower
from consensus.raft.membership import MembershipChanges
from consensus.raft.messages import AppendEntries, Heartbeat, PreVote, RequestVote
from consensus.raft.peers import Peers
from consensus.raft.quorum import VoteTally, quorum_size
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.request_ids_and_rejections import Rejection
from consensus.raft.rollback_recovery import RollbackRecovery
from consensus.raft.snapshots import Snapshots
from consensus.raft.state import RaftState, StateMark
from consensus.raft.transaction import Transaction
from orca.model.ids import LogIndex, NodeId, Term


class CommitsOldTerms(Replication):
    """Commits entries of earlier terms by counting replicas (thesis, figure 3.7)."""

    @override
    def _may_commit(self, index: LogIndex) -> bool:
        return index > 0


class VotesTwice(Elections):
    """Votes for several candidates in one term."""

    @override
    def _may_vote_for(self, candidate: NodeId) -> bool:
        return self._state.leader is None

    @override
    def on_request_vote(self, sender: NodeId, message: RequestVote) -> None:
        state = self._state
        if message.term == state.term and not state.is_leader and state.hard_state.voted_for != state.node:
            state.hard_state = HardState(term=state.term, voted_for=None, epoch=state.epoch)
        super().on_request_vote(sender, message)


class ForgetsVoteAtRestart(RollbackRecovery):
    """Forgets its vote on restart.

    A restarted node abstains in its term, which would hide the bug, so this one does not.
    """

    @override
    def on_restarted(self, nodes: tuple[NodeId, ...]) -> None:
        self._state.hard_state = replace(self._state.hard_state, voted_for=None)
        super().on_restarted(nodes)

    @property
    @override
    def must_abstain(self) -> bool:
        return False


class ForgetsTermAtRestart(RaftState):
    """Restarts in the term of its last log entry."""

    def __init__(self, node: NodeId, voters: frozenset[NodeId], loaded: LoadedLog, *rest: Any) -> None:
        snapshot_term = Term(0) if loaded.snapshot is None else loaded.snapshot.meta.last_term
        term = loaded.entries[-1].term if loaded.entries else snapshot_term
        forgetful = LoadedLog(
            hard_state=HardState(term=term, epoch=loaded.hard_state.epoch),
            snapshot=loaded.snapshot,
            entries=loaded.entries,
        )
        super().__init__(node, voters, forgetful, *rest)


class IgnoresLogs(Elections):
    """Votes for a candidate whose log is behind its own."""

    @override
    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        return True


class WinsWithMinority(Elections):
    """Becomes leader with one vote too few."""

    @override
    def _begin_tally(self) -> None:
        node = self._state.node
        others = [voter for voter in self._state.log.membership.voters if voter != node]
        self._tally = VoteTally([node, *others[: max(0, len(others) - 2)]])
        self._tally.record(node, is_granted=True)


class TruncatesWithoutConflict(Follower):
    """Truncates the log after every append, even a stale one, as PySyncObj does."""

    @override
    def store(self, entries: tuple[Entry, ...]) -> None:
        log = self._state.log
        if entries and self._state.commit_index < entries[0].index <= log.last_index:
            log.truncate(entries[0].index)
            log.append(entries)
        else:
            super().store(entries)


class SkipsLogMatching(Follower):
    """Appends entries although the preceding entry does not match the leader's."""

    @override
    def on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        prev_term = self._state.log.term_at(message.prev_index)
        is_uncommitted = message.prev_index > self._state.commit_index
        if prev_term is not None and is_uncommitted and all(entry.term >= prev_term for entry in message.entries):
            message = replace(message, prev_term=prev_term)
        super().on_append_entries(sender, message)


class BelievesCommitIndex(Follower):
    """Commits its whole log up to the leader's commit index, whether or not it matches."""

    @override
    def on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        super().on_append_entries(sender, message)
        self._state.commit_to(min(message.commit_index, self._state.log.last_index))


class TellsCommitTooFar(Peers):
    """Sends the commit index in heartbeats to followers whose logs may diverge."""

    @override
    def send_heartbeats(self) -> None:
        state = self._state
        self.round += 1
        for peer in self.progress:
            message = Heartbeat(term=state.term, epoch=state.epoch, commit_index=state.commit_index, round=self.round)
            self.send(peer, message)


class CountsUnsavedEntries(Replication):
    """Counts its own entries toward a quorum before they are on disk."""

    @override
    def replicate(self, saved_index: LogIndex) -> None:
        if self._advance_commit(self._state.log.last_index):
            self._announce_commit(is_saved=True)
        super().replicate(saved_index)


class CountsLearners(Replication):
    """Counts learners toward a quorum."""

    @override
    def _advance_commit(self, own_index: LogIndex) -> bool:
        state = self._state
        group = state.log.membership
        stored = sorted(
            (own_index if node == state.node else self._peers.progress[node].match_index for node in group.members),
            reverse=True,
        )
        reached = stored[quorum_size(len(group.voters)) - 1]
        if reached > state.commit_index and self._may_commit(reached):
            state.commit_index = reached
            return True
        return False


class ReadsWithoutQuorum(Reads):
    """Serves reads without confirming that it is still the leader."""

    @override
    def _quorum_round(self) -> int:
        return self._peers.round


class ReadsBeforeOwnCommit(Reads):
    """Serves reads before committing an entry of its own term."""

    @override
    def _begin_read_round(self) -> None:
        if self._queue.has_waiting:
            self._peers.send_heartbeats()
            self._queue.begin_round(self._peers.round, self._state.commit_index)


class ChangesTwiceAtOnce(MembershipChanges):
    """Starts a membership change while another is in progress."""

    @override
    def _check_membership_change(self, change: MembershipChange) -> Rejection | None:
        refusal = super()._check_membership_change(change)
        is_wait = refusal is not None and ("not committed" in refusal.detail or "is committed yet" in refusal.detail)
        return None if is_wait else refusal


class ReusesIndexes(Transaction):
    """Stays leader after a failed write and reuses the indexes for other entries."""

    @override
    def _settle_role(self, mark: StateMark, *, has_sent: bool) -> None:
        state = self._state
        if not state.is_leader or mark.leader != state.node:
            super()._settle_role(mark, has_sent=has_sent)
            return
        state.uncommitted_bytes = mark.uncommitted_bytes
        last_index = state.log.last_index
        for progress in self._peers.progress.values():
            progress.match_index = min(progress.match_index, last_index)
            progress.probe(LogIndex(min(progress.next_index, last_index + 1)))


class CampaignsInSameTerm(Elections):
    """Campaigns again in the same term after losing an election."""

    @override
    def _campaign(self, *, is_transfer: bool) -> None:
        state = self._state
        if state.hard_state.voted_for is not None and state.term > 0:
            state.hard_state = HardState(term=Term(state.term - 1), voted_for=None, epoch=state.epoch)
        super()._campaign(is_transfer=is_transfer)


class RefusesSnapshotTail(Snapshots):
    """Acknowledges a snapshot after its first chunk."""

    @override
    def _request_next_chunk(self, sender: NodeId, last_index: LogIndex) -> None:
        self._outbox.acknowledge(sender, last_index)


class DecidesAlone(MembershipChanges):
    """Continues alone after losing quorum, regardless of the number of voters."""

    @override
    def fall_back(self) -> bool:
        node = self._state.node
        others = tuple(member for member in self._state.log.membership.members if member != node)
        self.append_membership(Membership(voters=(node,), learners=others))
        return True


class TrustsRestoredDisk(RollbackRecovery):
    """Votes and acknowledges right after a start, although its disk may have been rolled back."""

    @override
    def on_restarted(self, nodes: tuple[NodeId, ...]) -> None:
        if self._state.leader is not None:  # a heartbeat has shown the loss
            super().on_restarted(nodes)


class KeepsStaleProgress(Peers):
    """Relies on what a follower acknowledged before its disk was rolled back."""

    @override
    def forget_progress(self, peer: NodeId) -> None:
        pass


PARTS: Final[tuple[type, ...]] = (
    CommitsOldTerms,
    VotesTwice,
    ForgetsVoteAtRestart,
    ForgetsTermAtRestart,
    IgnoresLogs,
    WinsWithMinority,
    CampaignsInSameTerm,
    TruncatesWithoutConflict,
    SkipsLogMatching,
    BelievesCommitIndex,
    TellsCommitTooFar,
    CountsUnsavedEntries,
    CountsLearners,
    ReadsWithoutQuorum,
    ReadsBeforeOwnCommit,
    ChangesTwiceAtOnce,
    ReusesIndexes,
    RefusesSnapshotTail,
    DecidesAlone,
    TrustsRestoredDisk,
    KeepsStaleProgress,
)


@contextmanager
def injected(part: type) -> Iterator[None]:
    """Build every machine within the context with `part` in place of its base class."""
    (sound,) = part.__bases__
    assert getattr(machine, sound.__name__) is sound, f"{sound.__name__} is not a part of the machine"
    setattr(machine, sound.__name__, part)
    try:
        yield
    finally:
        setattr(machine, sound.__name__, sound)
