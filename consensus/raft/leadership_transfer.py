"""Hand leadership to another voter (§3.10)."""

from consensus.raft.events import TransferRequested
from consensus.raft.messages import TimeoutNow
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.state import NO_TIMER, RaftState
from orca.model.ids import NodeId
from orca.model.units import Instant


class LeadershipTransfer:
    """Sends TimeoutNow to a voter once it has caught up. Proposals are rejected while `target` is set.

    Owns the target and the deadline of the transfer. Reads the role, the log and `Peers`. Changes nothing else.
    """

    def __init__(self, state: RaftState, outbox: Outbox, peers: Peers) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self.target: NodeId | None = None
        self._until = NO_TIMER
        self._sent_round = -1

    def on_transfer_requested(self, event: TransferRequested) -> None:
        """Start a transfer: reject proposals, catch the target up, then send it TimeoutNow (§3.10)."""
        state = self._state
        if not state.is_leader:
            self._outbox.note("cannot transfer leadership: not the leader")
            return
        heir = event.to or self._peers.best_transferee()
        if heir == state.node or heir not in state.log.membership.voters:
            self._outbox.note(f"cannot transfer leadership to {heir}: the target must be another voter")
            return
        self.target = heir
        self._until = Instant(state.now + state.config.election_timeout_s)
        self._sent_round = -1

    def advance(self) -> None:
        """Send TimeoutNow once the target has caught up, and again each heartbeat until the transfer times out."""
        heir = self.target
        progress = None if heir is None else self._peers.progress.get(heir)
        if heir is None or progress is None or progress.match_index < self._state.log.last_index:
            return
        if self._sent_round == self._peers.round:
            return
        self._sent_round = self._peers.round
        self._outbox.send_late(heir, TimeoutNow(term=self._state.term, epoch=self._state.epoch))

    def cancel_if_late(self) -> None:
        """Give up a transfer that has timed out."""
        if self.target is not None and self._state.now >= self._until:
            self._outbox.note(f"leadership transfer to {self.target} timed out; remaining leader")
            self.cancel()

    def cancel(self) -> None:
        """Give up the transfer, if there is one."""
        self.target = None
