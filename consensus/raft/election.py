"""Leader election (§3.4, §3.6.1).

A pre-vote (§9.6) keeps elections from disrupting a healthy leader (§4.2.3, §6.2).
"""

from msgspec.structs import replace

from consensus.raft.leadership import Leadership
from consensus.raft.messages import PreVote, PreVoteReply, RequestVote, VoteReply
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.quorum import VoteResult, VoteTally
from consensus.raft.restart_survey import LogEnd
from consensus.raft.roles import Roles
from consensus.raft.rollback_recovery import RollbackRecovery
from consensus.raft.state import RaftState, Role
from orca.model.ids import NodeId


class Elections:
    """Campaigns, and decides whom to vote for.

    Owns the tally. Reads the term, the vote, the log, and the limits that `RollbackRecovery` puts on voting. Changes
    the term, the vote and the role through `Roles`. Hands a won election to `Leadership`, and has `Peers` notify a
    removed node that campaigns.
    """

    def __init__(
        self,
        state: RaftState,
        outbox: Outbox,
        peers: Peers,
        roles: Roles,
        leadership: Leadership,
        recovery: RollbackRecovery,
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._roles = roles
        self._leadership = leadership
        self._recovery = recovery
        self._tally = VoteTally(())

    # Campaigning.

    def on_election_timeout(self) -> None:
        """Start a pre-vote because no leader has been heard from (§9.6)."""
        state = self._state
        self._roles.become_pre_candidate()
        self._begin_tally()
        if self._tally.verdict is VoteResult.WON:
            self._campaign(is_transfer=False)
            return
        message = PreVote(
            term=state.term, epoch=state.epoch, last_index=state.log.last_index, last_term=state.log.last_term
        )
        self._send_to_voters(message)

    def on_timeout_now(self, sender: NodeId) -> None:
        """Campaign immediately at the leader's request, if this node is a voter (§3.10)."""
        state = self._state
        if state.leader == sender and state.is_voter and state.may_campaign and not state.is_leader:
            self._campaign(is_transfer=True)

    def _campaign(self, *, is_transfer: bool) -> None:
        """Start a new term and vote for self. Votes are requested once that is persisted (§3.4, §3.8)."""
        state = self._state
        self._roles.become_candidate()
        self._begin_tally()
        if self._tally.verdict is VoteResult.WON:
            self._leadership.take_office()
            return
        message = RequestVote(
            term=state.term,
            epoch=state.epoch,
            last_index=state.log.last_index,
            last_term=state.log.last_term,
            is_transfer=is_transfer,
        )
        self._send_to_voters(message)

    def _begin_tally(self) -> None:
        """Start counting votes, beginning with this node's own."""
        self._tally = VoteTally(self._state.log.membership.voters)
        self._tally.record(self._state.node, is_granted=True)

    def _send_to_voters(self, message: PreVote | RequestVote) -> None:
        """Send a request to the other voters, with the outline of the log (`divergence`, rule 1)."""
        message = replace(message, outline=self._state.outline)
        for voter in self._state.log.membership.voters:
            if voter != self._state.node:
                self._outbox.send_early(voter, message)

    def on_pre_vote_reply(self, sender: NodeId, message: PreVoteReply) -> None:
        """Count a pre-vote, and campaign once a quorum has granted one."""
        if self._state.role is not Role.PRE_CANDIDATE or message.for_term != self._state.term:
            return
        self._tally.record(sender, message.is_granted)
        if self._tally.verdict is VoteResult.WON:
            self._campaign(is_transfer=False)

    def on_vote_reply(self, sender: NodeId, message: VoteReply) -> None:
        """Count a vote, and end the election once it is decided."""
        if self._state.role is not Role.CANDIDATE:
            return
        self._tally.record(sender, message.is_granted)
        match self._tally.verdict:
            case VoteResult.WON:
                self._leadership.take_office()
            case VoteResult.LOST:
                self._roles.concede()
            case VoteResult.PENDING:
                pass

    # Voting.

    def on_pre_vote(self, sender: NodeId, message: PreVote) -> None:
        """Respond to a pre-vote without changing any state, including the term (§9.6)."""
        state = self._state
        is_granted = message.term >= state.term and self._is_up_to_date(message) and not self._has_live_leader()
        reply = PreVoteReply(term=state.term, epoch=state.epoch, for_term=message.term, is_granted=is_granted)
        self._outbox.send_late(sender, reply)
        if state.is_leader:
            self._peers.notify_removed(sender)

    def on_request_vote(self, sender: NodeId, message: RequestVote) -> None:
        """Grant at most one vote per term, to a candidate whose log is at least as up to date (§3.4, §3.6.1).

        A node with a live leader ignores the request and its term, except in a leadership transfer, so that removed or
        returning nodes cannot disrupt it (§4.2.3). The sender's membership is not checked, because the local membership
        may be stale (§4.1).
        """
        state = self._state
        if message.term > state.term:
            if self._has_live_leader() and not message.is_transfer:
                return
            self._roles.become_follower(message.term, None)
        is_granted = message.term == state.term and self._may_vote_for(sender) and self._is_up_to_date(message)
        if is_granted:
            self._roles.vote_for(sender)
        self._outbox.send_late(sender, VoteReply(term=state.term, epoch=state.epoch, is_granted=is_granted))

    def _may_vote_for(self, candidate: NodeId) -> bool:
        if self._recovery.must_abstain:
            return False
        return self._state.leader is None and self._state.hard_state.voted_for in (None, candidate)

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        """Return whether the candidate's log is at least as up to date: by last term, then by length (§3.6.1)."""
        if LogEnd(message.last_term, message.last_index) < self._recovery.log_end_for_voting:
            return False
        # A log of another history may be longer, and still lack committed entries (`divergence`, rule 2).
        return message.outline is None or message.outline.can_lead(self._state.outline)

    def _has_live_leader(self) -> bool:
        """Return whether a leader was heard from within the minimum election timeout (§4.2.3).

        A leader counts as live while a quorum responds to it.
        """
        state = self._state
        if state.is_leader:
            return self._peers.has_quorum_contact(state.log.membership)
        if state.leader is None:
            return False
        return state.now - state.leader_contact_at < state.config.election_timeout_s

    def check_invariants(self) -> None:
        """Assert that an election ends as soon as it is decided."""
        state = self._state
        if state.role is Role.CANDIDATE:
            assert state.hard_state.voted_for == state.node, "candidate did not vote for itself"
            assert self._tally.verdict is VoteResult.PENDING, f"still a candidate after {self._tally.verdict}"
        elif state.role is Role.PRE_CANDIDATE:
            assert self._tally.verdict is not VoteResult.WON, "still a pre-candidate after winning the pre-vote"
