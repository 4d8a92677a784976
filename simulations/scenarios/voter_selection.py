"""Test automatic voter selection: a cluster grows from one node while voters die permanently and others leave.

Each leader selects voters from its own view, with the real policy (`node.cluster.replication.voter_policy`,
`consensus.subgroup`). The first phase injects faults. After healing, the voter set must become correct within a bound
after each disturbance (`checkers.voters`), so a stable group repeatedly survives losing any minority of its voters.
Finally, all nodes but the leader leave, new ones join, and a newly promoted voter dies: a two-voter group must survive
losing its follower. The general properties are checked as in `raft`.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import ChangeKind, SubgroupConfig
from node.cluster.replication.voter_policy import VoterPolicy, membership_change_of
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.units import WallMs
from simulations.checker_base import CheckerSet
from simulations.checkers.voters import NAME as SEATS
from simulations.checkers.voters import HandOver, NodeInfo, find_voter_problems
from simulations.failure_detector_stub import LivenessModel
from simulations.fault_selection import FaultMix, draw_faults
from simulations.register_node import RegisterNode
from simulations.registers import Kind
from simulations.scenarios import raft_progress_checks
from simulations.scenarios.raft import RaftChaos
from simulations.scenarios.raft_fault_plans import Plan
from simulations.scenarios.report import Report
from simulations.world import RandomStream, World

NAME: Final = "subgroup"
INTERVAL_S: Final = 1.0
FOUND_AFTER_S: Final = 5.0
JOIN_S: Final = 2.0
LEAVE_S: Final = 25.0
"""Mean seconds between leaves. Other nodes join as replacements."""
NODES_MAX: Final = 16
WORKERS: Final = 0.1
ROUNDS: Final = 3
"""Number of disturbances applied to a stable group."""
FAST_TIMEOUTS: Final = SubgroupConfig(replace_after_s=6.0, settle_s=12.0, pair_wait_s=3.0)
"""A tenth of the real timeouts, so that a run includes many replacements."""
UNKNOWN_S: Final = 1.0
"""Time after a death during which voter changes are suspended while faults are active.

No node can know of the death yet, so a change could depend on the dead node. Only a surviving leader can revert it.
"""
NEWCOMERS: Final = 3
EARLY_S: Final = 1.5
"""A newly promoted voter dies within this time."""
VOTERS_SETTLED_WITHIN_S: Final = 45.0
"""The sum of the `FAST_TIMEOUTS`, plus failure detection and one second for each of a dozen changes."""


def subgroup_faults(chance: RandomStream) -> FaultMix:
    """Draw faults, except random membership changes."""
    mood = draw_faults(chance)
    return FaultMix(amounts={**mood.amounts, "change": 0.0})


class SubgroupChaos(RaftChaos):
    """One run of the voter selection scenario. Mutations of the policy are injected through `seating_type`."""

    def __init__(
        self,
        seed: int,
        trace: Callable[[str], None] | None = None,
        *,
        seating_type: type[VoterPolicy] = VoterPolicy,
    ) -> None:
        chance = World(seed).random_stream("subgroup mood")
        plan = Plan(name=NAME, voters=1, learners=0, clients=1, chaos_s=40.0, mood=subgroup_faults(chance))
        self._hand_over = HandOver()
        super().__init__(seed, plan, trace=trace)
        self._rng = self.world.random_stream("subgroup")
        self._seating_type = seating_type
        self._size = self._rng.pick((3, 3, 4, 5, 7, 8))
        self._zone_names = ("a", "b", "c", "d")[: self._rng.between(1, 4)]
        self._zones: dict[NodeId, str] = {}
        self._nodes: dict[NodeId, NodeRecord] = {}
        self._leaving: dict[NodeId, None] = {}
        self._policies: dict[NodeId, tuple[int, VoterPolicy]] = {}
        self._liveness = LivenessModel(self.world, self.network, self.processes, self._zones, FOUND_AFTER_S)
        self._is_chaos = True
        self._is_risky = False
        self._died_at = float("-inf")
        self.happened = {"joined": 0, "died": 0, "died early": 0, "left": 0, "membership changes": 0}
        self._admit(next(iter(self.processes.values())), NodeRole.MEMBER)

    def _make_checkers(self) -> CheckerSet:
        judge = super()._make_checkers()
        return CheckerSet(self.world, [*judge.checkers, self._hand_over])

    # Phases.

    def _run_phases(self) -> None:
        self._begin()
        self._liveness.start()
        self._run_policies()
        self._now_and_then(JOIN_S, self._join)
        self._now_and_then(LEAVE_S, lambda: self._leave(self._pick()))
        if self.faults.has("kill"):
            self._now_and_then(self.faults["kill"], lambda: self._kill(self._pick()))
        if not self._run(self.plan.chaos_s):
            return
        self.world.note("heal")
        self._is_chaos = False
        self._nemesis.stop()
        if not (self._run(2.0) and self._wait_until_stable()):  # let restarted nodes rejoin first
            return
        for _ in range(ROUNDS):
            if not (self._disturb() and self._wait_until_stable()):
                return
        if not (self._shrink_to_one() and self._grow_at_risk()):
            return
        for client in self.clients:
            client.stop()
        if self._require_progress() and self._read_everything():
            self._check_final_state()

    def _now_and_then(self, mean_s: float, action: Callable[[], None]) -> None:
        def again() -> None:
            if self._is_chaos:
                action()
                self._now_and_then(mean_s, action)

        self.world.after(self._rng.pause_s(mean_s), again)

    def _wait_until_stable(self) -> bool:
        """Wait until pending leaves complete and the voter set is correct."""
        deadline = self.world.now + VOTERS_SETTLED_WITHIN_S
        while wrong := self._describe_problems():
            if self.world.now >= deadline:
                where = raft_progress_checks.describe(self.processes)
                self.checkers.report(SEATS, f"after {VOTERS_SETTLED_WITHIN_S:g} s {wrong}: {where}")
                return False
            if not self._run(0.2):
                return False
        self._hand_over.voters = ()
        return True

    def _describe_problems(self) -> str:
        leader = self._leader()
        if leader is None:
            return "nobody leads"
        if self._leaving:
            return f"{', '.join(self._leaving)} cannot leave"
        if leader.machine.commit_index < leader.machine.last_index:
            return "something is not committed"
        places = {
            node: NodeInfo(
                zone=self._zones[node],
                is_alive=not self.processes[node].is_permanently_down,
                may_vote=record.role is NodeRole.MEMBER,
            )
            for node, record in self._nodes.items()
        }
        return "; ".join(find_voter_problems(leader.machine.membership, places))

    def _disturb(self) -> bool:
        """Apply a disturbance that a stable group must tolerate. Return False if there is a violation."""
        leader = self._leader()
        assert leader is not None, "it has just come to rest"
        voters = [self.processes[node] for node in leader.machine.membership.voters]
        living = [one for one in voters if not one.is_permanently_down]
        what = self._rng.random()
        if what < 0.5 and len(living) > len(voters) // 2 + 1:
            for _ in range(self._rng.between(1, len(living) - len(voters) // 2 - 1)):
                victim = leader if leader in living and self._rng.happens(0.4) else self._rng.pick(living)
                living.remove(victim)
                self._die(victim)
            if self._rng.happens(0.5):
                self._leave(self._pick())  # before the deaths are detected
        elif what < 0.8 and len(self._nodes) > 1:
            self._hand_over.voters = leader.machine.membership.voters
            self._leave(leader)
        else:
            self._join()
        return self._submit("write", Kind.WRITE, "last")

    def _shrink_to_one(self) -> bool:
        """Make every node but the leader leave."""
        leader = self._leader()
        assert leader is not None, "it has just come to rest"
        for node in self._living():
            if node != leader.node:
                self._leave(self.processes[node])
        return self._wait_until_stable()

    def _grow_at_risk(self) -> bool:
        """Add new nodes, and kill them just after they are promoted."""
        self._is_risky = True
        for _ in range(NEWCOMERS):
            self._admit(self._make_empty(), NodeRole.MEMBER)
        self._nemesis.stop()
        return self._run(EARLY_S) and self._wait_until_stable() and self._submit("write", Kind.WRITE, "last")

    def _risk(self, newcomer: RegisterNode) -> None:
        """Kill the new voter shortly, unless that would be the second death among three."""

        def die() -> None:
            leader = self._leader()
            voters = () if leader is None else leader.machine.membership.voters
            is_first = all(not self.processes[node].is_permanently_down for node in voters)
            if leader is not newcomer and newcomer.node in voters and is_first:
                self.happened["died early"] += 1
                self._die(newcomer)

        self.world.after(self._rng.uniform(0, EARLY_S), die)

    # Voter selection on the leader.

    def _leader(self) -> RegisterNode | None:
        leader = raft_progress_checks.current_leader(self.processes)
        return leader if leader is not None and leader.is_free else None

    def _run_policies(self) -> None:
        """Run the policy on every leader, including deposed ones that are unaware of it."""
        is_known = self.world.now - self._died_at > UNKNOWN_S or not self._is_chaos
        for process in self.processes.values():
            # A queued change could take effect after the set of live nodes has changed.
            if process.is_free and is_known:
                self._run_policy(process)
        self.world.after(INTERVAL_S, self._run_policies)

    def _policy_for(self, process: RegisterNode) -> VoterPolicy:
        """Return the policy state of the node's current incarnation."""
        life, seating = self._policies.get(process.node, (-1, None))
        if seating is None or life != process.counts.crashes:
            seating = self._seating_type(process.node, FAST_TIMEOUTS, self.world.now)
            self._policies[process.node] = (process.counts.crashes, seating)
        return seating

    def _run_policy(self, process: RegisterNode) -> None:
        seating, now = self._policy_for(process), self.world.now
        if not seating.track_leadership(is_leader=process.is_leader, now=now):
            return
        machine, seen = process.machine, self._liveness.seen_by(process.node)
        peers = seating.peers(self._nodes, seen, machine.membership, machine.progress(), {}, now)
        change = seating.next_change(peers)
        if change is None:
            return
        self.world.note(f"{process.node} wants {change}")
        asked = membership_change_of(change)
        if asked is None:
            process.transfer(change.node)
        else:
            self.happened["membership changes"] += 1
            process.change(asked)
            if self._is_risky and change.kind is ChangeKind.PROMOTE:
                self._risk(self.processes[change.node])
        seating.applied(change, now)

    # Joins, deaths and leaves.

    def _admit(self, process: RegisterNode, role: NodeRole) -> None:
        node = process.node
        self._zones[node] = self._rng.pick(self._zone_names)
        self._nodes[node] = NodeRecord(id=node, name=node, admitted_at_ms=WallMs(0), role=role)
        self.world.note(f"{node} is admitted as {role.value}, zone {self._zones[node]}")

    def _living(self) -> list[NodeId]:
        return [node for node in self._nodes if not self.processes[node].is_permanently_down]

    def _pick(self) -> RegisterNode:
        return self.processes[self._rng.pick(self._living())]

    def _join(self) -> None:
        if len(self._living()) < self._size and len(self.processes) < NODES_MAX:
            self.happened["joined"] += 1
            role = NodeRole.WORKER if self._rng.happens(WORKERS) else NodeRole.MEMBER
            self._admit(self._make_empty(), role)
            if not self._is_chaos:
                self._nemesis.stop()  # clear the new node's faults too

    def _kill(self, victim: RegisterNode) -> None:
        """Kill a node permanently, if the group can tolerate it."""
        if self._changer.can_lose(victim.node):
            self._die(victim)

    def _die(self, victim: RegisterNode) -> None:
        self.world.note(f"{victim.node} is gone for good")
        self.happened["died"] += 1
        self._died_at = self.world.now
        victim.is_permanently_down = True
        victim.crash()
        self._leaving.pop(victim.node, None)
        if self._rng.happens(0.5):  # an operator eventually removes it
            self.world.after(self._rng.uniform(0, 10), lambda: self._forget(victim.node))

    def _forget(self, node: NodeId) -> None:
        self._nodes.pop(node, None)

    def _leave(self, process: RegisterNode) -> None:
        """Start leaving. The node asks the leader every second until it is released."""
        if process.node not in self._leaving and self._has_successor(process.node):
            self.world.note(f"{process.node} wants to leave")
            self._leaving[process.node] = None
            self._request_removal(process)

    def _has_successor(self, leaver: NodeId) -> bool:
        """Return whether another member that can vote would remain."""
        staying = [node for node in self._living() if node not in self._leaving and node != leaver]
        return any(self._nodes[node].role is NodeRole.MEMBER for node in staying)

    def _request_removal(self, process: RegisterNode) -> None:
        leader = self._leader()
        if process.node not in self._leaving:
            return
        if not self._has_successor(process.node):
            self.world.note(f"{process.node} stays: nobody else could vote")
            del self._leaving[process.node]
            return
        if leader is not None:
            self._policy_for(leader).mark_leaving(process.node, self.world.now)
            is_known = leader.machine.commit_index == leader.machine.last_index
            if leader is not process and is_known and process.node not in leader.machine.membership.members:
                self._go(process)
                return
        self.world.after(INTERVAL_S, lambda: self._request_removal(process))

    def _go(self, process: RegisterNode) -> None:
        self.world.note(f"{process.node} leaves")
        self.happened["left"] += 1
        del self._leaving[process.node], self._nodes[process.node]
        process.is_permanently_down = True
        process.crash()

    def _report(self) -> Report:
        report = super()._report()
        died = self.happened["died"] if self.faults.has("kill") else 0
        return msgspec.structs.replace(
            report, effects={**report.effects, "kill": died}, figures=dict(self.happened.items())
        )


def run(seed: int, trace: Callable[[str], None] | None = None) -> Report:
    """Run one seed of this scenario."""
    return SubgroupChaos(seed, trace).run()
