"""Take office after an election, and keep it only while a quorum responds (§6.2)."""

from consensus.log_store_interface import Entry
from consensus.raft.election_timer import ElectionTimer
from consensus.raft.leadership_transfer import LeadershipTransfer
from consensus.raft.membership import MembershipChanges
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.roles import Roles
from consensus.raft.state import NEVER, RaftState
from orca.model.ids import LogIndex
from orca.model.units import Instant


class Leadership:
    """Begins a leader's term, and decides at each heartbeat whether it goes on.

    Owns the time until which a stall excuses a silent quorum. Reads the role, the election timeout and `Peers`.
    Changes the log, and the role through `Roles`. Lets `MembershipChanges` fall back before it steps down.
    """

    def __init__(
        self,
        state: RaftState,
        outbox: Outbox,
        timer: ElectionTimer,
        peers: Peers,
        transfer: LeadershipTransfer,
        roles: Roles,
        changes: MembershipChanges,
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._timer = timer
        self._peers = peers
        self._transfer = transfer
        self._roles = roles
        self._changes = changes
        self._excused_until = NEVER

    def take_office(self) -> None:
        """Become the leader and append a no-op, which commits the entries of earlier terms (§3.6.2, §6.4).

        A sole founder appends the initial membership instead, once, because followers can learn it only from the log.
        """
        state, log = self._state, self._state.log
        self._roles.become_leader()
        uncommitted = log.last_index - state.commit_index
        if log.membership_index or len(log.membership.voters) > 1:
            state.append_own([Entry(term=state.term, index=LogIndex(log.last_index + 1), payload=b"")])
            self._peers.sync()
        else:
            self._changes.append_membership(log.membership)
        self._outbox.note(
            f"became leader in term {state.term} with {uncommitted} uncommitted entries from earlier terms"
        )

    def on_heartbeat_timeout(self) -> None:
        """Send heartbeats, or step down if no quorum responds, since another leader may exist (§6.2)."""
        if not self._has_quorum and not self.is_in_doubt and not self._changes.fall_back():
            self._outbox.note(f"stepping down: no response from a quorum for {self._timer.timeout_s:g} s")
            self._roles.become_follower(self._state.term, None)
            return
        self._transfer.cancel_if_late()
        self._peers.on_heartbeat_timeout()

    def on_stalled(self, duration_s: float) -> None:
        """Put off the leader's verdict on silent peers. Safety never depends on this timer."""
        state = self._state
        if self._peers.quorum_contact_at(state.log.membership) > state.now - state.config.patience_s(duration_s):
            self._excused_until = Instant(state.now + state.config.election_timeout_s)

    @property
    def is_in_doubt(self) -> bool:
        """Whether this node still leads only because its own stall may explain the silence of a quorum."""
        return self._state.is_leader and self._state.now < self._excused_until and not self._has_quorum

    @property
    def _has_quorum(self) -> bool:
        return self._peers.has_quorum_contact(self._state.log.membership)
