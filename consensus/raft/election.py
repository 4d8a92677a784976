"""Leader election (§3.4, §3.6.1) and leadership transfer (§3.10).

A pre-vote (§9.6) keeps elections from disrupting a healthy leader (§4.2.3, §6.2).
"""

from consensus.log_store_interface import Entry, HardState
from consensus.raft.events import TransferRequested
from consensus.raft.machine_base import NO_TIMER, Role
from consensus.raft.membership import MembershipChanges
from consensus.raft.messages import PreVote, PreVoteReply, RequestVote, TimeoutNow, VoteReply
from consensus.raft.quorum import VoteResult, VoteTally, reached_by_quorum
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant


class Elections(MembershipChanges):
    """The machine layer that elects leaders."""

    # Campaigning.

    def _on_election_timeout(self) -> None:
        """Start a pre-vote because no leader has been heard from (§9.6)."""
        self._set_leader(None)
        self._role = Role.PRE_CANDIDATE
        self._begin_tally()
        self._restart_election_timer()
        if self._tally.verdict is VoteResult.WON:
            self._campaign(is_transfer=False)
            return
        message = PreVote(term=self.term, epoch=self.epoch, last_index=self.last_index, last_term=self._log.last_term)
        self._send_to_voters(message)

    def _campaign(self, *, is_transfer: bool) -> None:
        """Start a new term and vote for self. Votes are requested once that is persisted (§3.4, §3.8)."""
        self._set_leader(None)
        self._hard_state = HardState(term=Term(self.term + 1), voted_for=self.node, epoch=self.epoch)
        self._seen_forwards.clear()
        self._role = Role.CANDIDATE
        self._begin_tally()
        self._restart_election_timer()
        if self._tally.verdict is VoteResult.WON:
            self._become_leader()
            return
        message = RequestVote(
            term=self.term,
            epoch=self.epoch,
            last_index=self.last_index,
            last_term=self._log.last_term,
            is_transfer=is_transfer,
        )
        self._send_to_voters(message)

    def _begin_tally(self) -> None:
        """Start counting votes, beginning with this node's own."""
        self._tally = VoteTally(self.membership.voters)
        self._tally.record(self.node, is_granted=True)

    def _send_to_voters(self, message: PreVote | RequestVote) -> None:
        for voter in self.membership.voters:
            if voter != self.node:
                self._send_early(voter, message)

    def _on_pre_vote_reply(self, sender: NodeId, message: PreVoteReply) -> None:
        if self._role is not Role.PRE_CANDIDATE or message.for_term != self.term:
            return
        self._tally.record(sender, message.is_granted)
        if self._tally.verdict is VoteResult.WON:
            self._campaign(is_transfer=False)

    def _on_vote_reply(self, sender: NodeId, message: VoteReply) -> None:
        if self._role is not Role.CANDIDATE:
            return
        self._tally.record(sender, message.is_granted)
        match self._tally.verdict:
            case VoteResult.WON:
                self._become_leader()
            case VoteResult.LOST:
                # Split vote: retry soon, after a random delay.
                self._role = Role.FOLLOWER
                self._restart_election_timer(0.2, 1.0)
            case VoteResult.PENDING:
                pass

    def _become_leader(self) -> None:
        """Append a no-op, which commits the entries of earlier terms (§3.6.2, §6.4).

        A sole founder appends the initial membership instead, once, because followers can learn it only from the log.
        """
        self._role = Role.LEADER
        self._set_leader(self.node)
        self._elect_at = NO_TIMER
        self._round = 0
        self._progress = {}
        uncommitted = self._log.slice(LogIndex(self._commit_index + 1), self.last_index)
        # Entries committed earlier in this step are subtracted when they are emitted at the end of it.
        pending = self._log.slice(LogIndex(self._applied_index + 1), self.last_index)
        self._uncommitted_bytes = sum(len(entry.payload) for entry in pending)
        if self._log.membership_index or len(self.membership.voters) > 1:
            self._append_own([Entry(term=self.term, index=LogIndex(self.last_index + 1), payload=b"")])
            self._sync_peers()
        else:
            self._append_membership(self.membership)
        self._note(f"became leader in term {self.term} with {len(uncommitted)} uncommitted entries from earlier terms")

    # Voting.

    def _on_pre_vote(self, sender: NodeId, message: PreVote) -> None:
        """Respond to a pre-vote without changing any state, including the term (§9.6)."""
        is_granted = message.term >= self.term and self._is_up_to_date(message) and not self._has_live_leader()
        reply = PreVoteReply(term=self.term, epoch=self.epoch, for_term=message.term, is_granted=is_granted)
        self._send_late(sender, reply)
        if self.is_leader:
            self._notify_removed(sender)

    def _on_request_vote(self, sender: NodeId, message: RequestVote) -> None:
        """Grant at most one vote per term, to a candidate whose log is at least as up to date (§3.4, §3.6.1).

        A node with a live leader ignores the request and its term, except in a leadership transfer, so that removed or
        returning nodes cannot disrupt it (§4.2.3). The sender's membership is not checked, because the local membership
        may be stale (§4.1).
        """
        if message.term > self.term:
            if self._has_live_leader() and not message.is_transfer:
                return
            self._become_follower(message.term, None)
        is_granted = message.term == self.term and self._may_vote_for(sender) and self._is_up_to_date(message)
        if is_granted and self._hard_state.voted_for is None:
            self._hard_state = HardState(term=self.term, voted_for=sender, epoch=self.epoch)
        if is_granted:
            self._role = Role.FOLLOWER
            self._restart_election_timer()
        self._send_late(sender, VoteReply(term=self.term, epoch=self.epoch, is_granted=is_granted))

    def _may_vote_for(self, candidate: NodeId) -> bool:
        return self._leader is None and self._hard_state.voted_for in (None, candidate)

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        """Return whether the candidate's log is at least as up to date: by last term, then by length (§3.6.1)."""
        return (message.last_term, message.last_index) >= (self._log.last_term, self.last_index)

    def _has_live_leader(self) -> bool:
        """Return whether a leader was heard from within the minimum election timeout (§4.2.3).

        A leader counts as live while a quorum responds to it.
        """
        if self.is_leader:
            return self._has_quorum_contact()
        if self._leader is None:
            return False
        return self._now - self._leader_contact_at < self.config.election_timeout_s

    def _on_stalled(self, duration_s: float) -> None:
        """Put off the verdict on silent peers. Safety never depends on these timers."""
        patience_s = 2 * self.config.election_timeout_s + self.config.stall_factor * duration_s
        oldest = self._now - min(patience_s, self.config.stall_s_max)
        if self.is_leader:
            if reached_by_quorum([self._contact_at(voter) for voter in self.membership.voters]) > oldest:
                self._excused_until = Instant(self._now + self.config.election_timeout_s)
        elif self._leader is not None and self._leader_contact_at > oldest:
            # At random, or followers that stalled together would campaign together and split the vote.
            delay_s = self._rng.uniform(self.config.heartbeat_s, self.config.election_timeout_s)
            self._elect_at = max(self._elect_at, Instant(self._now + delay_s))

    @property
    def is_in_doubt(self) -> bool:
        """Whether this node still leads only because its own stall may explain the silence of a quorum."""
        return self.is_leader and self._now < self._excused_until and not self._has_quorum_contact()

    # The leader's timer.

    def _on_heartbeat_timeout(self) -> None:
        """Send heartbeats, or step down if no quorum responds, since another leader may exist (§6.2)."""
        if not self._has_quorum_contact() and not self.is_in_doubt and not self._fall_back():
            self._note(f"stepping down: no response from a quorum for {self._election_timeout_s:g} s")
            self._become_follower(self.term, None)
            return
        if self._transfer_to is not None and self._now >= self._transfer_until:
            self._note(f"leadership transfer to {self._transfer_to} timed out; remaining leader")
            self._transfer_to = None
        self._forget_departed()
        self._send_heartbeats()
        is_alone = not self._progress
        self._heartbeat_at = NO_TIMER if is_alone else Instant(self._now + self.config.heartbeat_s)

    # Leadership transfer.

    def _on_transfer_requested(self, event: TransferRequested) -> None:
        """Start a transfer: reject proposals, catch the target up, then send it TimeoutNow (§3.10)."""
        if not self.is_leader:
            self._note("cannot transfer leadership: not the leader")
            return
        heir = event.to or self._best_transferee()
        if heir == self.node or heir not in self.membership.voters:
            self._note(f"cannot transfer leadership to {heir}: the target must be another voter")
            return
        self._transfer_to = heir
        self._transfer_until = Instant(self._now + self.config.election_timeout_s)
        self._transfer_round = -1

    def _advance_transfer(self) -> None:
        """Send TimeoutNow once the target has caught up, and again each heartbeat until the transfer times out."""
        heir = self._transfer_to
        progress = None if heir is None else self._progress.get(heir)
        if heir is None or progress is None or progress.match_index < self.last_index:
            return
        if self._transfer_round == self._round:
            return
        self._transfer_round = self._round
        self._send_late(heir, TimeoutNow(term=self.term, epoch=self.epoch))

    def _on_timeout_now(self, sender: NodeId, _message: TimeoutNow) -> None:
        """Campaign immediately at the leader's request, if this node is a voter (§3.10)."""
        if self._leader == sender and self.is_voter and self._may_campaign and not self.is_leader:
            self._campaign(is_transfer=True)

    def _lead(self) -> None:
        super()._lead()
        if self.is_leader:
            self._advance_transfer()

    def _sync_election_timer(self) -> None:
        """Start or stop the election timer when this node gains or loses the right to campaign."""
        if self.is_leader:
            return
        may_campaign = self._may_campaign
        if may_campaign == (self._elect_at == NO_TIMER):
            self._restart_election_timer()
        if not may_campaign:
            self._role = Role.FOLLOWER
