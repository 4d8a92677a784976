"""Strike at the moments of an election at which Raft's rules matter most. Faults at random times rarely hit them."""

from collections.abc import Mapping
from typing import Any, Final, override

from consensus.log_store_interface import Entry
from consensus.raft.messages import VoteReply
from orca.model.ids import LogIndex, NodeId, Term
from simulations.checker_base import Checker, TermAt
from simulations.raft_fault_injector import Nemesis
from simulations.register_node import RegisterNode
from simulations.world import World

_CHANCE: Final = 0.5


class ElectionAmbush(Checker):
    """Gets the events that checkers get, but injects faults instead of judging. It ends with the nemesis."""

    name = "ambush"

    def __init__(self, world: World, nemesis: Nemesis, processes: Mapping[NodeId, RegisterNode]) -> None:
        super().__init__()
        self._world = world
        self._nemesis = nemesis
        self._processes = processes
        self._rng = world.random_stream("ambush")
        self._awaits_commit: dict[NodeId, Term] = {}

    @override
    def leads(self, node: NodeId, term: Term, snapshot_index: LogIndex, term_at: TermAt) -> None:
        """Cut a new leader off, so that only it has an entry of its term."""
        self._awaits_commit[node] = term
        if self._strikes():
            self._nemesis.isolate(node, self._rng.uniform(0.5, 2))

    @override
    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Cut a leader off at its first commit, so that any leader before it may return (thesis, figure 3.7)."""
        if self._awaits_commit.get(node) == term:
            del self._awaits_commit[node]
            if self._strikes():
                self._nemesis.isolate(node, self._rng.uniform(0.5, 2))

    @override
    def sent(self, node: NodeId, to: NodeId, message: Any) -> None:
        """Restart a node that has just voted, in time for another candidate of the same term."""
        if isinstance(message, VoteReply) and message.is_granted and self._rng.happens(_CHANCE / 4):
            self._world.after(0, lambda: self._restart(self._processes[node]))

    def _strikes(self) -> bool:
        return not self._nemesis.is_over and self._rng.happens(_CHANCE)

    def _restart(self, process: RegisterNode) -> None:
        if process.is_up and not self._nemesis.is_over:
            process.crash()
            process.start()
