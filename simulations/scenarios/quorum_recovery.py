"""A Raft group loses its quorum, a new one is forced from the best survivor, and then the lost nodes return.

Besides the usual properties within each epoch, this checks the guarantees of manual recovery. Recovery is rejected
while the group has a quorum. A survivor that `consensus.subgroup.objections` accepts has every entry that any survivor
knew to be committed. If it has all committed entries, no acknowledged write is lost. A node that returns from the old
epoch is superseded and restarts empty, and all nodes end with the same log and state. Until it learns of the new epoch,
the last node of a two-voter group may commit alone; those entries belong to the old epoch.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from consensus.log_store_interface import Entry
from consensus.raft import AddLearner, Promote, blank_write, next_epoch, recovery_write
from consensus.subgroup import Objection, objections, recovery_status
from orca.model.ids import LogIndex, NodeId, Term
from simulations.checker_base import CheckerSet, TermAt
from simulations.checkers import durability, linearizable
from simulations.disk import SimulatedDisk
from simulations.fault_selection import FaultMix, draw_faults
from simulations.operation_history import Ending, History, Record
from simulations.register_clients import Client, ClientConfig
from simulations.register_node import RegisterNode
from simulations.registers import Kind, Operation, Outcome
from simulations.scenarios.raft import RaftChaos
from simulations.scenarios.raft_fault_plans import Plan
from simulations.scenarios.report import Report
from simulations.subjects.raft_engine_interface import Subject
from simulations.world import RandomStream, World

NAME: Final = "recovery"
VOTERS_WANTED: Final = 3
_OFF: Final = ("kill", "change", "disk_full", "crash_between")
"""Faults that assume the group keeps its quorum."""


def recovery_faults(chance: RandomStream) -> FaultMix:
    """Draw faults, except those that change membership or leave a disk unwritable."""
    mood = draw_faults(chance)
    return FaultMix(amounts={name: 0.0 if name in _OFF else amount for name, amount in mood.amounts.items()})


class _EpochCheckers(CheckerSet):
    """Forwards a node's events to the checkers of the epoch on its disk."""

    def __init__(self, process: RegisterNode, judges: dict[int, CheckerSet]) -> None:
        super().__init__(process.world, ())
        self._process = process
        self._by_epoch = judges

    def _own(self) -> CheckerSet:
        return self._by_epoch[self._process.disk.durable.hard_state.epoch]

    def report(self, checker: str, detail: str) -> None:
        self._own().report(checker, detail)

    def started(self, node: NodeId, applied: LogIndex, digest: int) -> None:
        self._own().started(node, applied, digest)

    def stored(self, node: NodeId, prev_term: Term | None, entries: Sequence[Entry]) -> None:
        self._own().stored(node, prev_term, entries)

    def leads(self, node: NodeId, term: Term, snapshot_index: LogIndex, term_at: TermAt) -> None:
        self._own().leads(node, term, snapshot_index, term_at)

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        self._own().applied(node, term, entry, digest)

    def restored(self, node: NodeId, index: LogIndex, digest: int) -> None:
        self._own().restored(node, index, digest)

    def sent(self, node: NodeId, to: NodeId, message: Any) -> None:
        self._own().sent(node, to, message)


class _EpochNodes(Mapping[NodeId, Subject]):
    """A live view of the nodes that belong to one epoch."""

    def __init__(self, processes: Mapping[NodeId, RegisterNode], epoch: int) -> None:
        self._processes = processes
        self._epoch = epoch

    def __getitem__(self, node: NodeId) -> Subject:
        process = self._processes[node]
        if not process.is_up or process.machine.epoch != self._epoch:
            raise KeyError(node)
        return process

    def __iter__(self) -> Iterator[NodeId]:
        return (node for node in self._processes if node in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


class RecoveryChaos(RaftChaos):
    """One run of the recovery scenario."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        chance = World(seed).random_stream("recovery mood")
        plan = Plan(
            name=NAME,
            voters=chance.pick((2, 3, 3, 4, 5, 5)),
            learners=chance.pick((0, 1, 2)),
            chaos_s=chance.uniform(4, 12),
            mood=recovery_faults(chance),
        )
        super().__init__(seed, plan, trace=trace)
        self._rng = self.world.random_stream("recovery")
        self._epoch = 0
        self._checkers_by_epoch = {0: self.checkers}
        self.set_aside = 0
        self._keys: list[str] = []
        self._committed: tuple[LogIndex, Term | None] = (LogIndex(0), None)
        self._done_before = 0
        self._was_complete = False
        self._recovered: list[Record] = []
        for process in self.processes.values():
            process.on_outranked = self._reset_later
            process.checkers = _EpochCheckers(process, self._checkers_by_epoch)

    def _make_empty(self) -> RegisterNode:
        process = super()._make_empty()
        process.on_outranked = self._reset_later
        process.checkers = _EpochCheckers(process, self._checkers_by_epoch)
        return process

    def _run_phases(self) -> None:
        self._begin()
        if not self._run(self.plan.chaos_s):
            return
        self.world.note("heal")
        self._nemesis.stop()
        if not self._wait_for("leader", lambda: self._leader() is not None):
            return
        if not self._run(self._rng.uniform(0, 0.5)):
            return
        for one in self._survivors():
            if not any(objection.is_final for objection in self._objections_to(one)):
                self.checkers.report(NAME, f"a group with a quorum would be force-recovered from {one.node}")
        lost = self._lose_quorum()
        if not self._run(self._rng.uniform(0.5, 3)):
            return
        for client in self.clients:
            client.stop()
        if not self._wait_for("end of what clients had begun", lambda: all(client.is_idle for client in self.clients)):
            return
        chosen = self._choose()
        if not self._wait_for("survivor that can be stopped", lambda: chosen.is_free):
            return
        self._recover(chosen)
        if self._wait_for("leader of the new life", lambda: self._leader() is chosen):
            self._continue_with(chosen, lost)

    def _continue_with(self, chosen: RegisterNode, lost: list[RegisterNode]) -> None:
        """Run the rest of the scenario once the survivor is the leader."""
        if not self._wait_for("state of the new leader", lambda: chosen.state.applied == chosen.machine.last_index):
            return
        self._check_lost_writes(chosen)
        self._begin_history(chosen)
        self._grow()
        for process in lost:
            if not self._run(self._rng.uniform(0, 2)):
                return
            process.is_permanently_down = False
            process.start()
        if not self._submit("write", Kind.WRITE, "last"):
            return
        if self._wait_for("agreement of all", self._is_one_group) and self._read_everything():
            self._check_final_state()

    # Quorum loss.

    def _leader(self) -> RegisterNode | None:
        leaders = [one for one in self.processes.values() if one.is_leader and one.machine.epoch == self._epoch]
        return max(leaders, key=lambda one: one.machine.term) if leaders else None

    def _lose_quorum(self) -> list[RegisterNode]:
        """Kill enough random voters to lose the quorum, possibly including the leader.

        With two voters, kill the leader, because it would otherwise continue alone.
        """
        leader = self._leader()
        group = (leader or next(iter(self.processes.values()))).machine.membership
        voters = [self.processes[name] for name in group.voters]
        count = self._rng.between((len(voters) + 1) // 2, len(voters) - 1)
        lost: list[RegisterNode] = [leader] if leader is not None and len(voters) == 2 else []
        while len(lost) < count:
            one = self._rng.pick([one for one in voters if one not in lost])
            lost.append(one)
        self._committed = max(
            (one.machine.commit_index, one.machine.term_of(one.machine.commit_index))
            for one in self.processes.values()
            if one.is_up
        )
        for one in lost:
            self.world.note(f"{one.node} is lost")
            one.is_permanently_down = True  # also blocks pending restarts
            one.on_crash = _do_nothing
            one.crash()
        return lost

    def _survivors(self) -> list[RegisterNode]:
        return [one for one in self.processes.values() if one.is_up]

    def _objections_to(self, one: RegisterNode) -> list[Objection]:
        """Return the objections to recovering from `one`, given that all live nodes respond."""
        others = [other for other in self._survivors() if other is not one]
        return objections(
            recovery_status(one.machine, one.local_now()),
            one.machine.membership,
            [other.node for other in others],
            [recovery_status(other.machine, other.local_now()) for other in others],
            (),
            str,
        )

    def _choose(self) -> RegisterNode:
        """Wait for survivors without objections, and pick one at random."""
        self._wait_for("survivor to go on from", lambda: not all(map(self._objections_to, self._survivors())))
        chosen = self._rng.pick([one for one in self._survivors() if not self._objections_to(one)] or self._survivors())
        for other in self._survivors():
            index = other.machine.commit_index
            term, known = other.machine.term_of(index), chosen.machine.term_of(index)
            if index > chosen.machine.last_index or (known is not None and term is not None and known != term):
                self.checkers.report(
                    NAME, f"{other.node} knew that entry {index} is committed, {chosen.node} has it not"
                )
        return chosen

    def _recover(self, chosen: RegisterNode) -> None:
        machine = chosen.machine
        term, position = machine.term, machine.position
        self._was_complete = self._has_all(chosen)
        self._epoch = next_epoch(machine.epoch, self._rng)
        self.checkers = self._checkers_by_epoch[self._epoch] = self._make_checkers()
        chosen.on_crash = _do_nothing
        chosen.crash()
        # A node that was restored waits for every voter without a limit, but now some of them may never return.
        chosen.tuning.raft = self._config
        disk = chosen.disk.open()
        disk.write(recovery_write(chosen.node, term, position, self._epoch))
        self.world.note(f"{chosen.node} is to force a new quorum, epoch {self._epoch}")
        chosen.start()

    def _has_all(self, chosen: RegisterNode) -> bool:
        index, term = self._committed
        return index <= chosen.machine.last_index and chosen.machine.term_of(index) == term

    def _reset_later(self, process: RegisterNode, epoch: int) -> None:
        """Set the log aside and restart empty, as a real node does when its epoch is superseded."""
        life = process.counts.steps
        self.world.note(f"{process.node} gives its log up")

        def give_up() -> None:
            if not process.is_up or not process.machine.is_outranked:
                return
            process.on_crash = _do_nothing
            process.crash()
            process.disk = SimulatedDisk(self.world.random_stream(f"{process.node}/disk after {life}"))
            process.disk.write(blank_write(epoch))
            process.voters = frozenset()
            self.set_aside += 1
            process.start()

        self.world.after(self._rng.uniform(0, 0.5), give_up)

    # After recovery.

    def _grow(self) -> None:
        """Add all live nodes as members, and promote voters up to the target count."""
        leader = self._leader()
        if leader is not None:
            group = leader.machine.membership
            strangers = [one.node for one in self._survivors() if one.node not in group.members]
            if strangers:
                leader.change(AddLearner(node=self._rng.pick(strangers)))
            elif group.learners and len(group.voters) < VOTERS_WANTED:
                leader.change(Promote(node=self._rng.pick(list(group.learners))))
        self.world.after(0.3, self._grow)

    def _is_one_group(self) -> bool:
        leader = self._leader()
        if leader is None or leader.machine.commit_index < leader.machine.last_index:
            return False
        members = leader.machine.membership.members
        return all(
            one.is_up
            and one.node in members
            and one.machine.epoch == self._epoch
            and one.state.applied == leader.state.applied
            for one in self.processes.values()
        )

    def _check_lost_writes(self, chosen: RegisterNode) -> None:
        if self._was_complete:
            for line in durability.find_lost_writes(self.history, {chosen.node: chosen.registers})[:3]:
                self.checkers.report(durability.NAME, f"after a recovery that had everything: {line}")

    def _begin_history(self, chosen: RegisterNode) -> None:
        """Start a new history, seeded with the survivor's values."""
        self._done_before = self.history.count(Ending.DONE)
        for number, (key, value) in enumerate(sorted(chosen.registers.values.items())):
            operation = Operation(request=f"recovered{number}", key=key, kind=Kind.WRITE, word=value)
            record = Record("recovery", operation, self.world.moment())
            record.end(Ending.DONE, self.world.moment(), Outcome(value=value))
            self._recovered.append(record)
        self.history = History()
        manners = ClientConfig(keys=2, patience_s=20.0)
        self._last_client = Client("after", self.world, _EpochNodes(self.processes, self._epoch), self.history, manners)
        self._keys = sorted(chosen.registers.values)

    def _read_everything(self) -> bool:
        return all(self._submit("read", Kind.READ, key) for key in [*self._keys, "last"])

    def _check_final_state(self) -> None:
        states = {one.node: one.registers for one in self.processes.values()}
        for line in durability.find_lost_writes(self.history, states)[:3]:
            self.checkers.report(durability.NAME, line)
        whole = History()
        for record in (*self._recovered, *self.history.records):
            whole.add(record)
        for verdict in linearizable.check_history(whole):
            if not verdict.is_linearizable:
                self.checkers.report(linearizable.NAME, str(verdict))
        digests = {one.registers.digest for one in self.processes.values()}
        if len(digests) != 1:
            self.checkers.report(NAME, "nodes of one group have different states")

    def _report(self) -> Report:
        report = super()._report()
        return msgspec.structs.replace(
            report,
            effects={**report.effects, **dict.fromkeys(_OFF, 0)},
            done=report.done + self._done_before,
            violations=[violation for judge in self._checkers_by_epoch.values() for violation in judge.violations],
        )


def _do_nothing(_: RegisterNode) -> None:
    """Leave the node down until it is started explicitly."""


def run(seed: int, trace: Callable[[str], None] | None = None) -> Report:
    """Run one seed of this scenario."""
    return RecoveryChaos(seed, trace).run()
