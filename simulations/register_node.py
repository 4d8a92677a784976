"""A simulated node that replicates registers with the real Raft machine and serves clients."""

from collections.abc import Callable, Sequence

from consensus.log_store_interface import Entry, LoadedLog, Snapshot
from consensus.raft import (
    Accepted,
    Effect,
    Event,
    LeaderChanged,
    LogMessage,
    MembershipChanged,
    Outranked,
    ProposalId,
    ProposalLost,
    ProposalRejected,
    Proposed,
    RaftMachine,
    ReadId,
    ReadReady,
    ReadRejected,
    ReadRequested,
    SnapshotTaken,
)
from consensus.raft.effects import Contradicted
from orca.model.ids import NodeId
from simulations.checker_base import CheckerSet
from simulations.network import Network
from simulations.raft_host import RaftHost, Tuning
from simulations.register_application import RegisterService
from simulations.registers import Kind, Operation, Registers, encode_operation
from simulations.subjects.raft_engine_interface import Reply
from simulations.world import RandomStream, World


def _forbid_contradiction(process: RegisterNode) -> None:
    raise AssertionError(f"{process.node} has found another history in a group that can have only one")


class RegisterNode(RaftHost):
    """A Raft node with registers. Clients use it through `subjects.interface`."""

    state_type: type[RegisterService] = RegisterService

    def __init__(
        self,
        node: NodeId,
        voters: frozenset[NodeId],
        world: World,
        network: Network[bytes],
        judge: CheckerSet,
        tuning: Tuning,
    ) -> None:
        super().__init__(node, voters, world, network, judge, tuning)
        self.on_crash: Callable[[RegisterNode], None] = lambda _: None
        self.on_outranked: Callable[[RegisterNode, int], None] = lambda _process, _epoch: None
        self.on_contradicted: Callable[[RegisterNode], None] = _forbid_contradiction
        self.state = RegisterService()

    @property
    def registers(self) -> Registers:
        """The replicated state."""
        return self.state.registers

    def submit(self, operation: Operation, reply: Reply) -> None:
        """Submit a client operation. `reply` is called at most once."""
        if self._machine is None:
            return
        self.world.note(f"{self.node} is asked for {operation.request}")
        if operation.kind is Kind.READ:
            read_id = ReadId(self._fresh_id())
            self.state.add_read(read_id, operation.key, reply)
            self._others.append(ReadRequested(read_id=read_id))
        else:
            proposal_id = ProposalId(self._fresh_id())
            self.state.add_write(proposal_id, reply)
            self._proposals.append(Proposed(proposal_id=proposal_id, payload=encode_operation(operation)))
        self._work()

    def _make_machine(self, loaded: LoadedLog, rng: RandomStream) -> RaftMachine:
        self.state = self.state_type(loaded.snapshot)
        return RaftMachine(self.node, self.voters, loaded, self.tuning.raft, rng)

    def _digest(self) -> int:
        return self.registers.digest

    def _crashed(self) -> None:
        self.on_crash(self)

    def _own_event(self) -> Event | None:
        """Compact the log when it is long enough."""
        is_long = self.machine.tail_entries >= self.tuning.log_entries_kept
        if is_long and self.state.applied > self.machine.snapshot_index and not self.disk.is_full:
            self.counts.snapshots_taken += 1
            return SnapshotTaken(upto=self.state.applied, payload=self.registers.encode())
        return None

    def _apply(self, entries: Sequence[Entry]) -> None:
        for entry in self.state.apply(entries):
            self.checkers.applied(self.node, self.machine.term, entry, self.registers.digest)

    def _restore(self, snapshot: Snapshot) -> None:
        self.counts.snapshots_restored += 1
        self.state.restore(snapshot)
        self.checkers.restored(self.node, self.state.applied, self.registers.digest)

    def _notify(self, effect: Effect) -> None:
        match effect:
            case Accepted():
                self.state.accepted(effect)
            case ProposalRejected():
                self.state.rejected(effect.proposal_id)
            case ProposalLost():
                self.state.lost(effect.proposal_id)
            case ReadReady():
                self.state.read_ready(effect)
            case ReadRejected():
                self.state.read_rejected(effect.read_id)
            case Outranked():
                self.world.note(f"{self.node} is outranked by epoch {effect.epoch}")
                self.on_outranked(self, effect.epoch)
            case Contradicted():
                self.on_contradicted(self)
            case MembershipChanged():
                self.world.note(f"{self.node} has group {effect.membership} as of {effect.index}")
            case LeaderChanged():
                self.world.note(f"{self.node} follows {effect.leader} in term {effect.term}")
            case LogMessage():
                self.world.note(f"{self.node} notes {effect}")
            case _:
                raise AssertionError(f"{effect} is neither before nor after the saves")
