"""A host's daemon: it applies the log, runs a member for each group, keeps the start guard, and reports."""

import math
from collections import deque
from functools import partial
from typing import Final

from msgspec.structs import replace

from consensus.state.queries.witnesses import witnesses
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool_members.start_guard import StartGuard, hold_back_unstored, must_stop_writers
from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from node.cluster.membership.link_health import LinkHealth
from orca.model.failover.reports import CopyFault, CopyReport, PoolReport
from orca.model.ids import AllocationId
from orca.model.nodes.facts import ClosedPort, NodeFacts
from orca.model.replicas.allocation import AllocationStatus
from simulations.control_plane import facts_of
from simulations.failover.containers import Containers
from simulations.failover.ledger import Ledger
from simulations.failover.machine import DATABASE, STARVED_S, Machine
from simulations.failover.member import Member
from simulations.failover.pool import MemberDirectory
from simulations.failover.sender import Peers

REPLAYED_MAX: Final = 6
"""How many entries a daemon may not know to be committed after a restart."""
STARVED_RUNS_S: Final = 1.0
CHECK_EVERY_S: Final = 2.0
GATE_FAILURE: Final = ClosedPort(port=80, reason="the guard does not respond", fix="")


class Host:
    """`outbox` has the reports that gossip has yet to deliver, oldest first."""

    def __init__(self, machine: Machine, peers: Peers, ledger: Ledger) -> None:
        self.machine, self._peers, self._ledger = machine, peers, ledger
        self.containers = Containers(machine, ledger)
        self.members: dict[str, Member] = {}
        self.outbox: deque[tuple[NodeFacts, tuple[AllocationStatus, ...]]] = deque(maxlen=16)
        self._facts = facts_of(machine.node)
        self._guard = StartGuard(machine.node)
        self._fence = OwnershipFence(machine.node, machine.served_at)
        self._links = LinkHealth(machine.node)
        self._next_check_at = 0.0
        self._quorum_at = 0.0
        self._stored = 0
        """The last position in the log that is on its disk."""

    def restart_daemon(self) -> None:
        """Forget what was in memory, which includes that the last few entries were committed.

        A Raft entry is stored with the commit index of its time. So a host still knows the state from which the leader
        planned each of its containers, unless its store was full.
        """
        machine = self.machine
        for member in self.members.values():
            member.stop_tasks(may_serve=False)
        for directory in machine.directories.values():
            directory.reopen()
        self.members, self._guard, self._quorum_at = {}, StartGuard(machine.node), machine.plane.world.now
        self._fence = OwnershipFence(machine.node, machine.served_at)
        self._links = LinkHealth(machine.node)
        known = max(map(self._planned_from, self.containers.running), default=0)
        machine.applied = max(known, machine.applied - machine.rng.between(0, REPLAYED_MAX))
        machine.applied = min(machine.applied, self._stored)

    def _planned_from(self, allocation: AllocationId) -> int:
        """Return the position in the log of the last state before an allocation was placed."""
        states = enumerate(self.machine.plane.log)
        return next(position for position, state in states if allocation in state.allocations) - 1

    def reboot(self) -> None:
        """Lose the containers, the mounts and the writes that were not synced."""
        machine = self.machine
        for allocation in list(self.containers.running):
            self.containers.kill(allocation)
        for place in machine.places.values():
            place.bound = None
            if place.plain is not None:
                place.plain.lose_power()
        for directory in machine.directories.values():
            directory.lose_power()
        machine.mount = machine.plane.fresh()
        self.restart_daemon()

    def tick(self) -> None:
        """Let the daemon take a step. Its parts do not keep pace with each other."""
        machine = self.machine
        if not (machine.has_daemon and machine.rng.happens(0.8)):
            return
        if machine.suffers("starved_cpu") and not self._gets_processor():
            return
        if machine.has_quorum:
            self._quorum_at, last = machine.plane.world.now, len(machine.plane.log) - 1
            if machine.applied < last and not machine.suffers("late_state"):
                machine.applied = last if machine.rng.happens(0.5) else machine.rng.between(machine.applied, last)
        if machine.applied > self._stored and not machine.suffers("full_store"):
            self._stored = machine.applied

        is_hung = machine.suffers("hung_disk")
        if not is_hung and machine.rng.happens(0.9):
            self._run_members()
        self._check_links()
        self._update_guard()
        self._fence.is_confirmed |= machine.is_current
        permits = self._guard.restrict(machine.state, self._fence.restrict(machine.state, {}))
        if machine.suffers("killed_engine"):
            self._kill_replaced_containers()
        else:
            self.containers.reconcile(hold_back_unstored(machine.state, permits, self._unstored_allocations()))
        self._publish(is_hung=is_hung)

    def _gets_processor(self) -> bool:
        """Let a starved daemon run for a moment between long waits, in which gossip may lose it."""
        machine = self.machine
        now = machine.plane.world.now
        if now >= machine.runs_at + STARVED_RUNS_S:
            machine.runs_at = now + machine.rng.uniform(*STARVED_S)
        return now >= machine.runs_at

    def _is_check_in_time(self, peer: Machine) -> bool:
        is_starved = peer is not self.machine and (self.machine.suffers("starved_cpu") or peer.suffers("starved_cpu"))
        return self.machine.talks_to(peer) and not (is_starved and self.machine.rng.happens(0.9))

    def _check_links(self) -> None:
        machine = self.machine
        now = machine.plane.world.now
        if now < self._next_check_at:
            return
        self._next_check_at = now + CHECK_EVERY_S
        alive = machine.plane.observed.nodes if machine.is_in_touch else {}
        working = frozenset(node for node in alive if self._is_check_in_time(self._peers.machines[node]))
        due = self._links.due(alive, {node: 0.0 for node in alive if node not in working}, now)
        self._links.record(due, working.intersection(due), now)

    def _kill_replaced_containers(self) -> None:
        for allocation in list(self.containers.running):
            if self._guard.is_replaced(self.machine.state, DATABASE, allocation):
                self.containers.kill(allocation)

    def _unstored_allocations(self) -> list[AllocationId]:
        machine = self.machine
        if machine.applied <= self._stored:
            return []
        stored = machine.plane.log[self._stored].allocations
        return [name for name in machine.state.allocation_table.of_node(machine.node) if name not in stored]

    def _run_members(self) -> None:
        machine = self.machine
        if machine.is_current:
            for group in machine.state.failover.values():
                if machine.node in group.members and group.id not in machine.directories:
                    machine.directories[group.id] = MemberDirectory(MemberRecord(node=machine.node, group=group))

        for name, directory in list(machine.directories.items()):
            if name not in self.members:
                is_in_use = partial(self.containers.is_volume_in_use, directory.record.group.project)
                self.members[name] = Member(machine, directory, self._peers, self._ledger, is_in_use)
            elif self.members[name].tick():
                del self.members[name], machine.directories[name]

    def _update_guard(self) -> None:
        guard, now = self._guard, self.machine.plane.world.now
        guard.mounted, guard.isolated = {}, set()
        for member in self.members.values():
            if member.ownership is not None and member.ownership.mounted is not None:
                guard.mounted[member.project] = member.ownership.mounted
            silence_s = math.inf if member.sender is None else member.sender.shipping.silence_s(now)
            group = member.directory.record.group
            if member.ownership is not None and must_stop_writers(group, silence_s, now - self._quorum_at):
                guard.isolated.add(member.project)

    def _publish(self, *, is_hung: bool) -> None:
        reports = {}
        for name, member in self.members.items():
            group = self.machine.state.failover.get(member.project)
            if group is None or group.id == name:
                report = CopyReport(group=name, fault=CopyFault.UNAVAILABLE) if is_hung else member.report()
                reports[member.project] = report
        facts = replace(
            self._facts,
            pool=PoolReport(room_bytes=2**34, copies=reports),
            runtimes=(replace(self._facts.runtimes[0], is_available=not self.machine.suffers("killed_engine")),),
            failed_links=self._links.failed,
            disk_problem="its disk is full" if self.machine.suffers("full_disk") else "",
            closed_ports=(GATE_FAILURE,) if self.machine.suffers("paused_gate") else (),
            hold_problem="its rules were replaced" if self.machine.suffers("old_firewall_rules") else "",
        )
        if self.machine.node in witnesses(self.machine.state):
            facts = replace(facts, is_witness=True, accepts_work=False, runtimes=(), pool=None)
        self.outbox.append((facts, tuple(self.containers.statuses.values())))
