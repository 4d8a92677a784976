"""The real state machine and scheduler, with Raft reduced to a list of states and gossip to the leader's table."""

import itertools

from msgspec.structs import asdict

from consensus.scheduler.planner import Planner
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState, NodeRecord, Outcome
from consensus.state.commands import AdmitNode, Command
from consensus.state.commands.base import SCHEMA
from node.core.state.observed_state import ObservedTable
from orca.model.ids import LogIndex, NodeId
from orca.model.nodes.facts import NodeFacts, RuntimeState
from orca.model.spec.service import RuntimeKind
from orca.model.units import Bytes, MilliCpu, WallMs
from simulations.world import World


class ControlPlane:
    """A cluster of `size` nodes. `log` has the state after each entry, and `outcomes` its result by position."""

    def __init__(self, world: World, size: int) -> None:
        self.world = world
        self._numbers = itertools.count(1)
        nodes = [NodeId(f"n{number + 1}") for number in range(size)]
        records = {one: NodeRecord(id=one, name=one, admitted_at_ms=WallMs(0), schema=SCHEMA) for one in nodes}
        self.state = ClusterState(schema=SCHEMA, nodes=records)
        self.log: list[ClusterState] = [_copy_of(self.state)]
        self.outcomes: dict[int, Outcome] = {}
        self.observed = ObservedTable(self.wall)
        self.leads_since_ms = WallMs(0)
        self._planner = Planner()
        self._planned: tuple[int, int] = (0, 0)
        self._wake_at_ms: WallMs | None = None

    def wall(self) -> WallMs:
        """Return the time on every host."""
        return WallMs(round(self.world.now * 1000))

    def fresh(self) -> str:
        """Return a new ID."""
        return f"i{next(self._numbers)}"

    def commit(self, command: Command) -> str:
        """Apply a command, and return why it was rejected, if it was."""
        outcome = apply(self.state, LogIndex(len(self.log)), command)
        self.state.check_invariants()
        self.outcomes[len(self.log)] = outcome
        self.log.append(_copy_of(self.state))
        self.world.note(f"commit {type(command).__name__} {outcome.message}", show=lambda: repr(command))
        return outcome.message

    def declare_witness(self, node: NodeId) -> None:
        """Make a node that has no work yet a witness."""
        rejection = self.commit(AdmitNode(node=node, name=node, at_ms=self.wall(), is_witness=True))
        assert not rejection, rejection

    def replace_leader(self) -> None:
        """Forget what the scheduler had in memory, as a newly elected leader does not have it."""
        self.leads_since_ms = self.wall()
        self._planner = Planner()
        self._planned = (0, 0)

    def plan(self) -> None:
        """Commit the scheduler's next plan, if its inputs have changed or it asked to be woken."""
        inputs = (len(self.log), self.observed.changes)
        if inputs != self._planned or (self._wake_at_ms is not None and self.wall() >= self._wake_at_ms):
            view = self.observed.view()
            plan = self._planner.plan(self.state, view, self.wall(), self, leads_since_ms=self.leads_since_ms)
            self._planned, self._wake_at_ms = inputs, plan.wake_at_ms
            rejection = "" if plan.command is None else self.commit(plan.command)
            assert not rejection, rejection


def _copy_of(state: ClusterState) -> ClusterState:
    """Return a copy that has its indexes, like the state of a node."""
    return ClusterState(**asdict(state.freeze()))


def facts_of(node: NodeId) -> NodeFacts:
    """Return the facts of a healthy node that runs containers."""
    return NodeFacts(
        id=node,
        name=node,
        version="",
        architecture="x86_64",
        cpu_milli=MilliCpu(2000),
        memory_bytes=Bytes(2**32),
        runtimes=(RuntimeState(kind=RuntimeKind.DOCKER, is_available=True),),
    )
