"""The negative control: default PySyncObj, with one follower restart and a partition.

The third node starts late, so the leader replicates to the second. The second is killed and restarts without the
entries it acknowledged or the vote it cast. Partitioned from the leader, it and the third elect another leader in the
same term. This is the textbook failure of an engine that keeps its term, vote and log in memory, as PySyncObj does by
default. The checkers must report it.
"""

from collections.abc import Callable
from typing import Final

from orca.model.ids import NodeId
from simulations.checker_base import CheckerSet
from simulations.checkers import durability, linearizable
from simulations.checkers.raft import ElectionSafety, LeaderCompleteness, LogMatching, StateMachineSafety
from simulations.fault_selection import FAULTS, only_faults
from simulations.network import Network
from simulations.operation_history import Ending, History
from simulations.register_clients import ClientConfig, make_clients
from simulations.scenarios.report import Report
from simulations.subjects.pysyncobj import Packet, PySyncNode, on_virtual_time
from simulations.subjects.raft_engine_interface import Subject
from simulations.world import World

NAME: Final = "yardstick"
_NUMBERS: Final = [1, 2, 3]


class NegativeControl:
    """One run, which continues after violations to collect them all. Without `is_harmed`, it injects no faults."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None, *, is_harmed: bool) -> None:
        self._world = World(seed, trace)
        self._is_harmed = is_harmed
        self._network: Network[Packet] = Network(self._world)
        self._checkers = CheckerSet(
            self._world, [ElectionSafety(), LogMatching(), LeaderCompleteness(), StateMachineSafety()]
        )
        self._nodes = [PySyncNode(number, _NUMBERS, self._world, self._network, self._checkers) for number in _NUMBERS]
        for node in self._nodes:
            node.peers = {one.number: one for one in self._nodes}
        self._history = History()
        subjects: dict[NodeId, Subject] = {node.node: node for node in self._nodes}
        manners = ClientConfig(follows_leader=0.9, think_s=0.1)
        self._clients = make_clients(3, self._world, subjects, self._history, manners)

    def run(self) -> Report:
        """Run the scenario."""
        with on_virtual_time(self._world):
            self._run_phases()
        return self._report()

    def _run_phases(self) -> None:
        chance = self._world.random_stream("yardstick")
        first, second, third = self._nodes
        first.start()
        second.start()
        self._update_connections()
        for client in self._clients:
            client.start()
        self._world.run(5 + chance.random())
        leader, follower = (first, second) if first.is_leader else (second, first)
        if self._is_harmed:
            follower.crash()
            self._world.run(self._world.now + 0.2)
            self._separate(leader, [follower, third])
            follower.start()
        third.start()
        self._world.run(self._world.now + 15 + chance.random())
        self._world.note("heal")
        self._network.heal()
        self._world.run(self._world.now + 15)
        for client in self._clients:
            client.stop()
        self._world.run(self._world.now + 10)
        states = {node.node: node.registers for node in self._nodes}
        for line in durability.find_lost_writes(self._history, states):
            self._checkers.report(durability.NAME, line)
        for verdict in linearizable.check_history(self._history):
            if not verdict.is_linearizable:
                self._checkers.report(linearizable.NAME, str(verdict))

    def _update_connections(self) -> None:
        for node in self._nodes:
            node.update_connections()
        self._world.after(0.25, self._update_connections)

    def _separate(self, one: PySyncNode, others: list[PySyncNode]) -> None:
        for other in others:
            self._network.cut(one.number, other.number)
            self._network.cut(other.number, one.number)

    def _report(self) -> Report:
        return Report(
            scenario=NAME,
            seed=self._world.seed,
            digest=self._world.digest(),
            mood=only_faults(),
            violations=list(self._checkers.violations),
            effects=dict.fromkeys(FAULTS, 0),
            actions=self._world.actions,
            virtual_s=self._world.now,
            done=self._history.count(Ending.DONE),
            unknown=self._history.count(Ending.UNKNOWN),
            failed=self._history.count(Ending.FAILED),
        )


def run(seed: int, trace: Callable[[str], None] | None = None, *, is_harmed: bool = True) -> Report:
    """Run one seed of this scenario."""
    return NegativeControl(seed, trace, is_harmed=is_harmed).run()
