"""The leader's peers: whom it replicates to, who responds, and the heartbeat rounds."""

from typing import Final

from msgspec.structs import replace

from consensus.log_store_interface import Membership
from consensus.raft.election_timer import ElectionTimer
from consensus.raft.messages import AppendEntries, Heartbeat, InstallSnapshot
from consensus.raft.outbox import Outbox
from consensus.raft.peer_progress import PeerProgress, Progress
from consensus.raft.quorum import reached_by_quorum
from consensus.raft.state import NEVER, NO_TIMER, RaftState
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant

DEPARTURE_TIMEOUTS: Final = 10
"""Number of election timeouts for which the leader tries to notify a removed member."""


class Peers:
    """The leader's table of peers, which is empty on any other node.

    Owns the keys of `progress`, the heartbeat `round` and `heartbeat_at`. `Replication` and `Snapshots` update the
    records in the table. Reads the log, the commit index and the election timeout. Changes nothing else.
    """

    def __init__(self, state: RaftState, outbox: Outbox, timer: ElectionTimer) -> None:
        self._state = state
        self._outbox = outbox
        self._timer = timer
        self.progress: dict[NodeId, Progress] = {}
        self.round = 0
        self.heartbeat_at = NO_TIMER

    def stop_leading(self) -> None:
        """Forget all peers."""
        self.progress = {}
        self.round = 0
        self.heartbeat_at = NO_TIMER

    # Joining and leaving the table.

    def sync(self) -> None:
        """Replicate to the members of the latest membership as soon as it is appended (§4.1).

        A removed member is kept for a while, until it learns of its removal and so will not campaign.
        """
        state = self._state
        members = state.log.membership.members
        for peer in members:
            if peer != state.node and peer not in self.progress:
                # Start at the last entry; a peer that lacks earlier ones rejects the append.
                self.progress[peer] = self._new_progress()
        for peer, progress in self.progress.items():
            if peer in members:
                progress.departs_at = None
            elif progress.departs_at is None:
                progress.departs_at = self._departure()
        if self.progress and self.heartbeat_at == NO_TIMER:
            self.heartbeat_at = Instant(state.now + state.config.heartbeat_s)

    def notify_removed(self, sender: NodeId) -> None:
        """Replicate to a non-member that requests votes, so that it learns of its removal from the log."""
        if sender not in self._state.log.membership.members and sender not in self.progress:
            progress = self._new_progress()
            progress.departs_at = self._departure()
            self.progress[sender] = progress
            self.sync()

    def forget_progress(self, peer: NodeId) -> None:
        """Probe the peer's log again, so that nothing that it acknowledged earlier counts towards a commit."""
        before = self.progress[peer]
        progress = self.progress[peer] = self._new_progress()
        progress.contact_at, progress.departs_at = before.contact_at, before.departs_at

    def _new_progress(self) -> Progress:
        last_index = self._state.log.last_index
        return Progress(last_index, last_index, self._state.now)

    def _departure(self) -> Instant:
        return Instant(self._state.now + DEPARTURE_TIMEOUTS * self._state.config.election_timeout_s)

    def _forget_departed(self) -> None:
        """Stop replicating to removed members that know of their removal or have timed out."""
        for peer in list(self.progress):
            progress = self.progress[peer]
            knows = progress.knows_commit(self._state.log.membership_index)
            if progress.departs_at is not None and (knows or self._state.now >= progress.departs_at):
                del self.progress[peer]

    # Sending.

    def send(self, peer: NodeId, message: AppendEntries | Heartbeat | InstallSnapshot) -> None:
        """Send ahead of the saves, with the outline until the peer has acknowledged an entry (`divergence`, rule 1)."""
        if not self.progress[peer].match_index:
            message = replace(message, outline=self._state.outline)
        self._outbox.send_early(peer, message)

    def send_heartbeats(self) -> None:
        """Start a heartbeat round. Replies confirm leadership (§6.4) and reveal lost appends."""
        self.round += 1
        made: dict[LogIndex, Heartbeat] = {}
        for peer, progress in self.progress.items():
            # Cap at the match index: the peer may not have the later entries yet.
            commit_index = LogIndex(min(self._state.commit_index, progress.match_index))
            progress.record_commit_sent(commit_index, self.round)
            message = made.get(commit_index)
            if message is None:  # shared by peers at the same index, like appends
                message = made[commit_index] = Heartbeat(
                    term=self._state.term, epoch=self._state.epoch, commit_index=commit_index, round=self.round
                )
            self.send(peer, message)

    def on_heartbeat_timeout(self) -> None:
        """Send heartbeats to the peers that remain, and schedule the next ones."""
        self._forget_departed()
        self.send_heartbeats()
        is_alone = not self.progress
        self.heartbeat_at = NO_TIMER if is_alone else Instant(self._state.now + self._state.config.heartbeat_s)

    # Who responds.

    def record_contact(self, peer: NodeId) -> None:
        """Record a message of this term from `peer`."""
        progress = self.progress.get(peer)
        if progress is not None:
            progress.contact_at = self._state.now

    def has_quorum_contact(self, group: Membership) -> bool:
        """Return whether a quorum of `group` responded within an election timeout (§6.2)."""
        return self.quorum_contact_at(group) >= self._state.now - self._timer.timeout_s

    def quorum_contact_at(self, group: Membership) -> Instant:
        """Return the latest time since which a quorum of `group` has responded."""
        return Instant(reached_by_quorum([self._contact_at(voter) for voter in group.voters]))

    def _contact_at(self, voter: NodeId) -> Instant:
        if voter == self._state.node:
            return self._state.now
        progress = self.progress.get(voter)
        return NEVER if progress is None else progress.contact_at

    def has_caught_up(self, progress: Progress) -> bool:
        """Return whether the peer responds, and keeps up well enough to vote (§4.2.1)."""
        limit_s = self._state.config.election_timeout_s
        is_here = progress.contact_at >= self._state.now - limit_s
        return is_here and progress.catch_up.is_done(limit_s, self._state.now)

    def best_transferee(self) -> NodeId | None:
        """Return the recently active voter with the longest matching log; ties go to the lowest ID."""
        oldest = self._state.now - self._state.config.election_timeout_s
        heirs = [
            (-progress.match_index, peer)
            for peer, progress in self.progress.items()
            if peer in self._state.log.membership.voters and progress.contact_at >= oldest
        ]
        return min(heirs)[1] if heirs else None

    def report(self) -> tuple[PeerProgress, ...]:
        """Return the replication progress of each peer, sorted."""
        return tuple(
            PeerProgress(
                node=peer,
                is_voter=peer in self._state.log.membership.voters,
                match_index=progress.match_index,
                next_index=progress.next_index,
                state=progress.state,
                lag=self._state.log.last_index - progress.match_index,
                contact_at=progress.contact_at,
                has_caught_up=self.has_caught_up(progress),
            )
            for peer, progress in sorted(self.progress.items())
        )

    def check_invariants(self) -> None:
        """Assert that a leader tracks every member, and that no other node tracks any."""
        state = self._state
        if not state.is_leader:
            assert not self.progress, "non-leader tracks peer progress"
            assert self.heartbeat_at == NO_TIMER, "non-leader has a heartbeat timer"
            return
        members = state.log.membership.members
        for peer in members:
            assert peer == state.node or peer in self.progress, f"member {peer} has no progress record"
        for peer, progress in self.progress.items():
            progress.check_invariants(state.log.last_index, state.config)
            assert (progress.departs_at is None) == (peer in members), (
                f"departure time of {peer} contradicts the membership"
            )
        assert (self.heartbeat_at == NO_TIMER) == (not self.progress), "heartbeat timer contradicts the peer list"
