"""Voters return from images of their disks at any time, also while the only nodes that could tell them are down.

Raft's own guarantees do not survive that: a term may get two leaders, and an acknowledged write may be lost. What must
hold is that no node merges or overwrites a history, that only a real breach of Raft forces a new quorum, and that all
nodes come to one history without a command.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from consensus.log_store_interface import LoadedLog
from consensus.raft import AddLearner, Promote, blank_write, next_epoch, recovery_write
from orca.model.ids import NodeId
from simulations.checker_base import CheckerSet
from simulations.checkers.histories import HistoriesStayApart
from simulations.checkers.raft import ElectionSafety, LeaderCompleteness, LogMatching, StateMachineSafety
from simulations.fault_selection import FaultMix, draw_faults
from simulations.register_node import RegisterNode
from simulations.registers import Kind
from simulations.scenarios.raft import RaftChaos
from simulations.scenarios.raft_fault_plans import Plan, draw_config
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "images"
_OFF: Final = ("kill", "change", "disk_full", "restore")
"""Faults that need one leader or a writable disk, and the restore that always gets noticed."""
_ROUNDS: Final = 2
_VOTERS_MIN: Final = 3


class RestoredVoterChaos(RaftChaos):
    """One run of the scenario. `forced` counts the quorums that leaders have forced."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        chance = World(seed).random_stream("images mood")
        amounts = {name: 0.0 if name in _OFF else amount for name, amount in draw_faults(chance).amounts.items()}
        plan = Plan(
            name=NAME,
            voters=chance.pick((3, 3, 3, 5)),
            learners=chance.pick((0, 0, 1)),
            mood=FaultMix(amounts=amounts),
            config=msgspec.structs.replace(draw_config(chance), restart_wait_s=1.0),
        )
        self._raft_checkers = [ElectionSafety(), LogMatching(), LeaderCompleteness(), StateMachineSafety()]
        self._breaches: list[str] = []
        super().__init__(seed, plan, trace=trace)
        self._rng = self.world.random_stream("images")
        self._voters = list(self.processes.values())
        self._images: dict[NodeId, list[LoadedLog]] = {node: [LoadedLog()] for node in self.processes}
        self.forced = 0

    def _make_checkers(self) -> CheckerSet:
        checkers = CheckerSet(self.world, [HistoriesStayApart(), *self._raft_checkers])
        for checker in self._raft_checkers:
            checker.report_to(lambda name, _detail: self._breaches.append(name))
        return checkers

    def _add(self, name: NodeId, voters: frozenset[NodeId]) -> RegisterNode:
        process = super()._add(name, voters)
        process.on_contradicted = self._force_quorum_later
        process.on_outranked = self._start_blank_later
        return process

    def _run_phases(self) -> None:
        self._begin()
        self._take_images()
        self._grow()
        for _ in range(_ROUNDS):
            if not self._play_round():
                return

        self.world.note("heal")
        self._nemesis.stop()
        for client in self.clients:
            client.stop()
        if self._wait_for("single history", self._is_one_history) and self._submit("write", Kind.WRITE, "last"):
            self._wait_for("single history", self._is_one_history)

    # The fault.

    def _take_images(self) -> None:
        for process in self._voters:
            # A restored sole voter catches up through the feed, which this scenario lacks.
            if process.is_free and len(process.machine.membership.voters) >= _VOTERS_MIN:
                self._images[process.node].append(process.durable())
        self.world.after(self._rng.pause_s(1.5), self._take_images)

    def _play_round(self) -> bool:
        """Let a minority miss some changes, and restore a voter while the others that have them may be down."""
        if not self._run(self._rng.uniform(0.5, 4)):
            return False
        others = list(self._voters)
        victim = others.pop(self._rng.between(0, len(others) - 1))
        stale = [others.pop(self._rng.between(0, len(others) - 1)) for _ in range(len(others) // 2)]
        image = self._rng.pick(self._images[victim.node][-3:])

        self._switch_off(stale)
        if not self._run(self._rng.uniform(0, 6)):
            return False
        self._switch_off([process for process in others if self._rng.happens(0.9)])
        if self._has_whole_group():
            self._switch_off([victim])
            self.world.note(f"the disk of {victim.node} is restored to entry {image.last_index}")
            victim.disk.roll_back(image)
            victim.voters = victim.voters if image.hard_state.epoch else frozenset(one.node for one in self._voters)
        self._switch_on([victim, *stale])
        if not self._run(self._rng.uniform(0, 9)):
            return False
        self._switch_on(others)
        return True

    def _has_whole_group(self) -> bool:
        """Return whether a quorum is left. Just after one was forced, a single disk has the only log."""
        epoch = max(process.durable().hard_state.epoch for process in self._voters)
        logs = [process.durable() for process in self._voters]
        return sum(log.hard_state.epoch == epoch and (not epoch or log.last_index > 0) for log in logs) >= _VOTERS_MIN

    def _switch_off(self, processes: list[RegisterNode]) -> None:
        for process in processes:
            process.is_permanently_down = True
            process.crash()

    def _switch_on(self, processes: list[RegisterNode]) -> None:
        for process in processes:
            process.is_permanently_down = False
            if not process.is_up:
                process.start()

    # What a node does besides Raft.

    def _force_quorum_later(self, process: RegisterNode) -> None:
        if not self._breaches:
            self.checkers.report(HistoriesStayApart.name, f"{process.node} is contradicted, but Raft's rules hold")
        machine = process.machine

        def force() -> None:
            if not process.is_up or process.machine is not machine or machine.contradicted_by is None:
                return
            if not process.is_free or machine.commit_index < machine.last_index:
                self.world.after(0.05, force)
                return
            epoch = next_epoch(machine.epoch, self._rng)
            self.world.note(f"{process.node} forces a new quorum, epoch {epoch}")
            self.forced += 1
            process.crash()
            process.disk.open().write(recovery_write(process.node, machine.term, machine.position, epoch))
            process.start()

        self.world.after(self._rng.uniform(0, 1), force)

    def _start_blank_later(self, process: RegisterNode, epoch: int) -> None:
        def start_blank() -> None:
            if not process.is_up or not process.machine.is_outranked:
                return
            self.world.note(f"{process.node} sets its log aside")
            process.crash()
            process.disk.open().reset()
            process.disk.write(blank_write(epoch))
            process.voters = frozenset()
            process.start()

        self.world.after(self._rng.uniform(0, 0.5), start_blank)

    def _grow(self) -> None:
        """Have each leader add the nodes that it lacks, and give the first voters their votes back."""
        for leader in [process for process in self.processes.values() if process.is_leader]:
            group = leader.machine.membership
            strangers = [node for node in self.processes if node not in group.members]
            learners = [process.node for process in self._voters if process.node in group.learners]
            if strangers:
                leader.change(AddLearner(node=self._rng.pick(strangers)))
            elif learners:
                leader.change(Promote(node=self._rng.pick(learners)))
        self.world.after(0.3, self._grow)

    # The result.

    def _is_one_history(self) -> bool:
        processes = list(self.processes.values())
        if not all(process.is_up for process in processes):
            return False
        leaders = [process.machine for process in processes if process.is_leader]
        if len(leaders) != 1 or leaders[0].contradicted_by is not None:
            return False
        states = {(process.machine.epoch, process.state.applied, process.registers.digest) for process in processes}
        return len(states) == 1 and leaders[0].applied_index == leaders[0].last_index


def run(seed: int, trace: Callable[[str], None] | None = None) -> Report:
    """Run one seed of this scenario."""
    return RestoredVoterChaos(seed, trace).run()
