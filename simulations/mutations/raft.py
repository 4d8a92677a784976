"""Raft mutations: the real machine with one rule broken."""

from typing import Any

from consensus.log_store_interface import Entry, HardState, LoadedLog, Membership
from consensus.raft import MembershipChange, RaftMachine
from consensus.raft.machine_base import NO_TIMER
from consensus.raft.messages import AppendEntries, Heartbeat, PreVote, RequestVote
from consensus.raft.proposals import Rejection
from consensus.raft.quorum import VoteTally, quorum_size
from orca.model.ids import LogIndex, NodeId, Term

# Each docstring describes the bug. The classes only override methods that the real machine calls.


class CommitsOldTerms(RaftMachine):
    """Commits entries of earlier terms by counting replicas (thesis, figure 3.7)."""

    def _may_commit(self, index: LogIndex) -> bool:
        return index > 0


class VotesTwice(RaftMachine):
    """Votes for several candidates in one term."""

    def _may_vote_for(self, candidate: NodeId) -> bool:
        return self._leader is None

    def _on_request_vote(self, sender: NodeId, message: RequestVote) -> None:
        if message.term == self.term and not self.is_leader and self._hard_state.voted_for != self.node:
            self._hard_state = HardState(term=self.term, voted_for=None, epoch=self.epoch)
        super()._on_request_vote(sender, message)


class ForgetsVoteAtRestart(RaftMachine):
    """Forgets its vote on restart."""

    def __init__(self, node: NodeId, voters: frozenset[NodeId], loaded: LoadedLog, *rest: Any) -> None:
        kept = loaded.hard_state
        forgetful = LoadedLog(
            hard_state=HardState(term=kept.term, epoch=kept.epoch), snapshot=loaded.snapshot, entries=loaded.entries
        )
        super().__init__(node, voters, forgetful, *rest)


class ForgetsTermAtRestart(RaftMachine):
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


class IgnoresLogs(RaftMachine):
    """Votes for a candidate whose log is behind its own."""

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        return True


class WinsWithMinority(RaftMachine):
    """Becomes leader with one vote too few."""

    def _begin_tally(self) -> None:
        others = [voter for voter in self.membership.voters if voter != self.node]
        self._tally = VoteTally([self.node, *others[: max(0, len(others) - 2)]])
        self._tally.record(self.node, is_granted=True)


class TruncatesWithoutConflict(RaftMachine):
    """Truncates the log after every append, even a stale one, as PySyncObj does."""

    def _store(self, entries: tuple[Entry, ...]) -> None:
        if entries and entries[0].index <= self.last_index and entries[0].index > self._commit_index:
            self._log.truncate(entries[0].index)
            self._log.append(entries)
        else:
            super()._store(entries)


class SkipsLogMatching(RaftMachine):
    """Appends entries although the preceding entry does not match the leader's."""

    def _on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        prev_term = self._log.term_at(message.prev_index)
        if prev_term is not None and prev_term != message.prev_term and message.prev_index > self._commit_index:
            prev_term_here = AppendEntries(
                term=message.term,
                epoch=message.epoch,
                prev_index=message.prev_index,
                prev_term=prev_term,
                entries=message.entries,
                commit_index=message.commit_index,
            )
            if all(entry.term >= prev_term for entry in message.entries):
                super()._on_append_entries(sender, prev_term_here)
                return
        super()._on_append_entries(sender, message)


class BelievesCommitIndex(RaftMachine):
    """Commits its whole log up to the leader's commit index, whether or not it matches."""

    def _on_append_entries(self, sender: NodeId, message: AppendEntries) -> None:
        super()._on_append_entries(sender, message)
        self._commit_to(min(message.commit_index, self.last_index))


class TellsCommitTooFar(RaftMachine):
    """Sends the commit index in heartbeats to followers whose logs may diverge."""

    def _send_heartbeats(self) -> None:
        self._round += 1
        for peer in self._progress:
            message = Heartbeat(term=self.term, epoch=self.epoch, commit_index=self._commit_index, round=self._round)
            self._send_early(peer, message)


class CountsUnsavedEntries(RaftMachine):
    """Counts its own entries toward a quorum before they are on disk."""

    def _lead(self) -> None:
        if self._advance_commit(self.last_index):
            self._announce_commit(is_saved=True)
        super()._lead()


class CountsLearners(RaftMachine):
    """Counts learners toward a quorum."""

    def _advance_commit(self, own_index: LogIndex) -> bool:
        members = self.membership
        stored = sorted(
            (own_index if one == self.node else self._progress[one].match_index for one in members.members),
            reverse=True,
        )
        reached = stored[quorum_size(len(members.voters)) - 1]
        if reached > self._commit_index and self._may_commit(reached):
            self._commit_index = reached
            return True
        return False


class ReadsWithoutQuorum(RaftMachine):
    """Serves reads without confirming that it is still the leader."""

    def _quorum_round(self) -> int:
        return self._round


class ReadsBeforeOwnCommit(RaftMachine):
    """Serves reads before committing an entry of its own term."""

    def _begin_read_round(self) -> None:
        if self._reads.has_waiting:
            self._send_heartbeats()
            self._reads.begin_round(self._round, self._commit_index)


class ChangesTwiceAtOnce(RaftMachine):
    """Starts a membership change while another is in progress."""

    def _check_membership_change(self, change: MembershipChange) -> Rejection | None:
        refusal = super()._check_membership_change(change)
        is_wait = refusal is not None and ("not committed" in refusal.detail or "is committed yet" in refusal.detail)
        return None if is_wait else refusal


class ReusesIndexes(RaftMachine):
    """Stays leader after a failed write and reuses the indexes for other entries."""

    def _on_save_failed(self, detail: str) -> None:
        undo = self._undo
        if undo is None or not self.is_leader or undo.mark.leader != self.node:
            super()._on_save_failed(detail)
            return
        progress, heartbeat_at = self._progress, self._heartbeat_at
        super()._on_save_failed(detail)
        self._role, self._leader, self._progress = undo.mark.role, self.node, progress
        self._heartbeat_at, self._elect_at = heartbeat_at, NO_TIMER
        for one in progress.values():
            one.match_index = min(one.match_index, self.last_index)
            one.probe(LogIndex(min(one.next_index, self.last_index + 1)))


class CampaignsInSameTerm(RaftMachine):
    """Campaigns again in the same term after losing an election."""

    def _campaign(self, *, is_transfer: bool) -> None:
        if self._hard_state.voted_for is not None and self.term > 0:
            self._hard_state = HardState(term=Term(self.term - 1), voted_for=None, epoch=self.epoch)
        super()._campaign(is_transfer=is_transfer)


class RefusesSnapshotTail(RaftMachine):
    """Acknowledges a snapshot after its first chunk."""

    def _request_next_chunk(self, sender: NodeId, last_index: LogIndex) -> None:
        self._acknowledge(sender, last_index)


class DecidesAlone(RaftMachine):
    """Continues alone after losing quorum, regardless of the number of voters."""

    def _fall_back(self) -> bool:
        others = tuple(one for one in self.membership.members if one != self.node)
        self._append_membership(Membership(voters=(self.node,), learners=others))
        return True


class TrustsRestoredDisk(RaftMachine):
    """Votes and acknowledges right after a start, although its disk may have been rolled back."""

    def _on_restarted(self, nodes: tuple[NodeId, ...]) -> None:
        if self._leader is not None:  # a heartbeat has shown the loss
            super()._on_restarted(nodes)


class KeepsStaleProgress(RaftMachine):
    """Relies on what a follower acknowledged before its disk was rolled back."""

    def _forget_progress(self, peer: NodeId) -> None:
        pass


MACHINES: tuple[type[RaftMachine], ...] = (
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
