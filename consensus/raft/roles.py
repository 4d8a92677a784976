"""Changes of term, vote, role, leader and epoch (§3.3)."""

from collections.abc import Callable, Sequence

from consensus.log_store_interface import HardState
from consensus.raft.effects import Outranked
from consensus.raft.election_timer import ElectionTimer
from consensus.raft.forwarding import Forwarding
from consensus.raft.outbox import Outbox
from consensus.raft.proposals import Proposals
from consensus.raft.state import NO_TIMER, RaftState, Role
from orca.model.ids import LogIndex, NodeId, Term


class Roles:
    """Carries out every change of role, and ends what belonged to the previous role, leader or term.

    Owns nothing. Reads the log. Changes the term, the vote, the epoch, the role, the leader, the election timer and the
    count of uncommitted bytes. Notifies `Forwarding` of a new leader and `Proposals` of a new term. Calls each of
    `on_step_down`, in order, when this node stops leading.
    """

    def __init__(
        self,
        state: RaftState,
        outbox: Outbox,
        timer: ElectionTimer,
        forwarding: Forwarding,
        proposals: Proposals,
        on_step_down: Sequence[Callable[[], None]],
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._timer = timer
        self._forwarding = forwarding
        self._proposals = proposals
        self._on_step_down = on_step_down

    # Following.

    def become_follower(self, term: Term, leader: NodeId | None) -> None:
        """Become a follower of `leader` (None if unknown) in `term`, dropping any leader state (§3.3)."""
        state = self._state
        if term != state.term:
            assert term > state.term, f"term would decrease from {state.term} to {term}"
            self._enter_term(term, voted_for=None)
        was_leader = state.is_leader
        state.role = Role.FOLLOWER
        self.set_leader(leader)
        if was_leader:
            self._stop_leading()
        if self._timer.due_at == NO_TIMER:
            self._timer.restart()

    def reach_term(self, term: Term) -> None:
        """Become a follower in `term`, if that is later than the current one."""
        if term > self._state.term:
            self.become_follower(term, None)

    def follow(self, sender: NodeId) -> bool:
        """Follow `sender`, and return True, unless this term already has another leader (§3.4)."""
        state = self._state
        if state.is_leader or (state.leader is not None and state.leader != sender):
            self._outbox.note(f"ignoring {sender}: it claims term {state.term}, which {state.leader} leads")
            return False
        self.become_follower(state.term, sender)
        state.leader_contact_at = state.now
        self._timer.restart()
        return True

    def set_leader(self, leader: NodeId | None) -> None:
        """Set the leader. Requests forwarded to the previous one have an unknown outcome (§6.3)."""
        if leader != self._state.leader:
            self._state.leader = leader
            self._forwarding.abandon()

    def step_down_after_rollback(self, leader: NodeId | None) -> None:
        """Become a follower of `leader`, who led before the step, unless that was this node."""
        state = self._state
        was_leader = state.is_leader
        state.role = Role.FOLLOWER
        state.leader = None if leader == state.node else leader
        if was_leader:
            self._stop_leading()
        self._timer.restart()

    def _enter_term(self, term: Term, voted_for: NodeId | None) -> None:
        self._state.hard_state = HardState(term=term, voted_for=voted_for, epoch=self._state.epoch)
        self._proposals.on_new_term()
        self.set_leader(None)

    def _stop_leading(self) -> None:
        self._state.uncommitted_bytes = 0
        for stop in self._on_step_down:
            stop()

    # Elections.

    def become_pre_candidate(self) -> None:
        """Give up on the leader, without leaving its term (§9.6)."""
        self.set_leader(None)
        self._state.role = Role.PRE_CANDIDATE
        self._timer.restart()

    def become_candidate(self) -> None:
        """Start a new term and vote for self (§3.4)."""
        self._enter_term(Term(self._state.term + 1), voted_for=self._state.node)
        self._state.role = Role.CANDIDATE
        self._timer.restart()

    def become_leader(self) -> None:
        """Lead the current term."""
        state = self._state
        state.role = Role.LEADER
        self.set_leader(state.node)
        self._timer.stop()
        # Entries committed earlier in this step are subtracted when they are emitted at the end of it.
        pending = state.log.slice(LogIndex(state.applied_index + 1), state.log.last_index)
        state.uncommitted_bytes = sum(len(entry.payload) for entry in pending)

    def concede(self) -> None:
        """End a lost election. The vote was split, so retry soon, after a random delay."""
        self._state.role = Role.FOLLOWER
        self._timer.restart(0.2, 1.0)

    def vote_for(self, candidate: NodeId) -> None:
        """Record the vote of this term, and give the candidate time to win."""
        state = self._state
        if state.hard_state.voted_for is None:
            state.hard_state = HardState(term=state.term, voted_for=candidate, epoch=state.epoch)
        state.role = Role.FOLLOWER
        self._timer.restart()

    def sync_election_timer(self) -> None:
        """Start or stop the election timer when this node gains or loses the right to campaign."""
        if self._state.is_leader:
            return
        may_campaign = self._state.may_campaign
        if may_campaign == (self._timer.due_at == NO_TIMER):
            self._timer.restart()
        if not may_campaign:
            self._state.role = Role.FOLLOWER

    # Epochs, and leaving for good.

    def accept_epoch(self, epoch: int) -> bool:
        """Return whether `epoch` is current. A higher epoch is adopted by a blank node and outranks any other."""
        state = self._state
        if epoch <= state.epoch:
            return epoch == state.epoch

        # A blank node has no log or membership that could conflict. A term alone belongs to no epoch.
        is_blank = state.log.last_index == 0 and not state.log.membership.members
        if not is_blank:
            self.outrank(epoch)
            return False
        self.become_follower(state.term, None)
        state.hard_state = HardState(term=state.term, voted_for=None, epoch=epoch)
        return True

    def outrank(self, epoch: int) -> None:
        """Stop participating, because the group of `epoch` has superseded this log."""
        self.become_follower(self._state.term, None)
        self._state.is_outranked = True
        self._timer.stop()
        self._outbox.outranked.append(Outranked(epoch=epoch))

    def become_passive(self) -> None:
        """Stop voting and campaigning for good. A follower keeps its leader, to forward requests to."""
        state = self._state
        state.is_passive = True
        self.become_follower(state.term, None if state.is_leader else state.leader)
        self._timer.stop()
