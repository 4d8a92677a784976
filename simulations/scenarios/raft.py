"""Inject faults into a Raft group of 1 to 7 voters plus learners, heal it, then require progress."""

from collections.abc import Callable
from typing import Final

from consensus.raft import AddLearner
from orca.model.ids import NodeId
from simulations.checker_base import CheckerSet
from simulations.checkers import durability, linearizable
from simulations.checkers.persist_before_send import Persistence
from simulations.checkers.raft import ElectionSafety, LeaderCompleteness, LogMatching, StateMachineSafety
from simulations.election_ambush import ElectionAmbush
from simulations.fault_selection import draw_faults
from simulations.membership_changer import MembershipChanger
from simulations.network import Network
from simulations.operation_history import Ending, History
from simulations.raft_fault_injector import Nemesis
from simulations.raft_host import Tuning
from simulations.register_clients import Client, ClientConfig, make_clients
from simulations.register_node import RegisterNode
from simulations.registers import Kind
from simulations.scenarios import raft_progress_checks
from simulations.scenarios.raft_fault_plans import CHAOS, Plan, draw_config
from simulations.scenarios.report import Report
from simulations.subjects.raft_engine_interface import Subject
from simulations.world import World

HEALED_WITHIN_S: Final = 30.0
"""Time allowed after healing: 2 s for an election, and a few more for a snapshot and catch-up."""


class RaftChaos:
    """One run of the Raft scenario. Mutations of the driver are injected through `process_type`."""

    def __init__(
        self,
        seed: int,
        plan: Plan,
        *,
        process_type: type[RegisterNode] = RegisterNode,
        trace: Callable[[str], None] | None = None,
    ) -> None:
        self.world = World(seed, trace)
        chance = self.world.random_stream("scenario")
        self.plan = plan
        self.faults = plan.mood or draw_faults(self.world.random_stream("mood"))
        self.network: Network[bytes] = Network(self.world)
        self.processes: dict[NodeId, RegisterNode] = {}
        self._nemesis = Nemesis(self.world, self.network, self.processes, self.faults)
        self.checkers = self._make_checkers()
        self._process_type = process_type
        self._config = plan.config or draw_config(self.world.random_stream("config"))
        self._changer = MembershipChanger(self.world, self.processes, self.faults, self._make_empty)
        self._learners = plan.learners if plan.learners is not None else chance.pick((0, 0, 1, 2))
        voters = plan.voters or chance.pick((1, 2, 3, 3, 3, 4, 5, 5, 7))
        names = [NodeId(f"n{number}") for number in range(1, voters + 1)]
        for name in names:
            self._add(name, frozenset(names))
        self.history = History()
        manners = ClientConfig(keys=chance.between(1, 4), think_s=chance.uniform(0.05, 0.3))
        clients = plan.clients or chance.between(2, 5)
        subjects: dict[NodeId, Subject] = self.processes  # type: ignore[assignment]
        self.clients = make_clients(clients, self.world, subjects, self.history, manners)
        self._last_client = Client("last", self.world, subjects, self.history, manners)

    def _make_checkers(self) -> CheckerSet:
        """Create the checkers for one epoch of the group."""
        checkers = [
            ElectionSafety(),
            LogMatching(),
            LeaderCompleteness(),
            StateMachineSafety(),
            Persistence(lambda node: self.processes[node].durable()),
        ]
        if self.plan.has_ambush:
            checkers.append(ElectionAmbush(self.world, self._nemesis, self.processes))
        return CheckerSet(self.world, checkers)

    def _tuning(self) -> Tuning:
        return Tuning(
            raft=self._config,
            sync_s=self.faults["slow_disk"] or 0.002,
            log_entries_kept=int(self.faults["compaction"]) or 10_000,
            crash_chance=self.faults["crash_between"],
        )

    def _add(self, name: NodeId, voters: frozenset[NodeId]) -> RegisterNode:
        process = self._process_type(name, voters, self.world, self.network, self.checkers, self._tuning())
        self.processes[name] = process
        self._nemesis.adopt(process)
        return process

    def _make_empty(self) -> RegisterNode:
        """Start a new node that belongs to no group."""
        process = self._add(NodeId(f"n{len(self.processes) + 1}"), frozenset())
        process.start()
        return process

    def run(self) -> Report:
        """Run the scenario, stopping at the first violation."""
        try:
            self._run_phases()
        except AssertionError as error:
            self.checkers.report("invariants", str(error))
        return self._report()

    def _begin(self) -> None:
        for process in list(self.processes.values()):
            process.start()
        for client in self.clients:
            client.start()
        self._nemesis.start()
        self._add_learners(self._learners)

    def _run_phases(self) -> None:
        self._begin()
        self._changer.start()
        if not self._run(self.plan.chaos_s):
            return
        self.world.note("heal")
        self._nemesis.stop()
        self._changer.stop()
        for client in self.clients:
            client.stop()
        if self._require_progress() and self._read_everything():
            self._check_final_state()

    def _add_learners(self, count: int) -> None:
        if count == 0:
            return
        leader = raft_progress_checks.current_leader(self.processes)
        if leader is not None:
            leader.change(AddLearner(node=self._make_empty().node))
        self.world.after(1.0, lambda: self._add_learners(count - (leader is not None)))

    def _run(self, for_s: float, is_over: Callable[[], bool] = lambda: False) -> bool:
        """Advance virtual time. Return False if there is a violation."""
        self.world.run(self.world.now + for_s, lambda: bool(self.checkers.violations) or is_over())
        return not self.checkers.violations

    def _wait_for(self, what: str, condition: Callable[[], bool]) -> bool:
        deadline = self.world.now + HEALED_WITHIN_S
        while not condition():
            if self.world.now >= deadline:
                where = raft_progress_checks.describe(self.processes)
                self.checkers.report(
                    raft_progress_checks.NAME, f"no {what} {HEALED_WITHIN_S:g} s after the last fault: {where}"
                )
                return False
            if not self._run(0.1):
                return False
        return True

    def _require_progress(self) -> bool:
        return (
            self._wait_for("end of what clients had begun", lambda: all(client.is_idle for client in self.clients))
            and self._submit("write", Kind.WRITE, "last")
            and self._wait_for("end of a voter's replacement", lambda: self._changer.is_idle)
            and self._wait_for("agreement of all members", lambda: raft_progress_checks.is_settled(self.processes))
        )

    def _submit(self, what: str, kind: Kind, key: str) -> bool:
        """Retry an operation from the final client until it succeeds."""
        self._last_client.stop()
        while True:
            self._last_client.submit(kind, key)
            if not self._wait_for(f"answer to a {what}", lambda: self._last_client.is_idle):
                return False
            if self.history.records[-1].ending is Ending.DONE:
                return True
            if self.history.count(Ending.UNKNOWN) + self.history.count(Ending.FAILED) > len(self.history.records) / 2:
                self.checkers.report(
                    raft_progress_checks.NAME, f"a {what} fails again and again: {self.history.records[-1]}"
                )
                return False

    def _read_everything(self) -> bool:
        return all(self._submit("read", Kind.READ, key) for key in sorted(self.history.by_key()))

    def _check_final_state(self) -> None:
        states = {member.node: member.registers for member in raft_progress_checks.recoverable_members(self.processes)}
        for line in durability.find_lost_writes(self.history, states)[:3]:
            self.checkers.report(durability.NAME, line)
        for verdict in linearizable.check_history(self.history):
            if not verdict.is_linearizable:
                self.checkers.report(linearizable.NAME, str(verdict))

    def _report(self) -> Report:
        return Report(
            scenario=self.plan.name,
            seed=self.world.seed,
            digest=self.world.digest(),
            mood=self.faults,
            violations=list(self.checkers.violations),
            effects=self._effects(),
            actions=self.world.actions,
            steps=sum(process.counts.steps for process in self.processes.values()),
            virtual_s=self.world.now,
            done=self.history.count(Ending.DONE),
            unknown=self.history.count(Ending.UNKNOWN),
            failed=self.history.count(Ending.FAILED),
        )

    def _effects(self) -> dict[str, int]:
        """Count the actual effects of each fault in `fault_selection.FAULTS`."""
        network, done = self.network.counts, self._nemesis.done
        counts = [process.counts for process in self.processes.values()]
        return {
            "loss": network.lost,
            "duplication": network.duplicated,
            "reordering": network.overtaken if self.faults.has("reordering") else 0,
            "slow_network": network.slow if self.faults.has("slow_network") else 0,
            "slow_disk": sum(one.slow_writes for one in counts) if self.faults.has("slow_disk") else 0,
            "partition": network.cut if self.faults.has("partition") else 0,
            "one_way": network.cut_one_way if self.faults.has("one_way") else 0,
            "clog": network.clogged,
            "crash": done["crash"],
            "crash_all": done["crash_all"],
            "restore": self._nemesis.restorer.restores,
            "pause": sum(one.stood_still for one in counts),
            "disk_full": sum(one.saves_failed for one in counts),
            "transfer": done["transfer"],
            "change": self._changer.changed,
            "kill": self._changer.replaced,
            "crash_between": sum(one.crashes_between_effects for one in counts),
            "drift": done["drift"],
            "compaction": sum(one.snapshots_taken for one in counts),
        }


def run(
    seed: int,
    plan: Plan | None = None,
    *,
    process_type: type[RegisterNode] = RegisterNode,
    trace: Callable[[str], None] | None = None,
) -> Report:
    """Run one seed of this scenario."""
    return RaftChaos(seed, plan or CHAOS, process_type=process_type, trace=trace).run()
