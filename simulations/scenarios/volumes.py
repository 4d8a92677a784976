"""Move and promote the volumes of databases on complete nodes under faults, heal them, then require a clean end.

After healing, every move ends, every standby is refreshed and every database runs. Then, without faults, an owner is
drained with its volumes, and removing the standbys and the set-aside data must leave nothing but the volumes.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from consensus.state.queries.volumes.groups import owners
from orca.model.nodes.facts import NodeAvailability
from simulations.checker_base import CheckerSet
from simulations.checkers.node_base import connect
from simulations.checkers.raft import ElectionSafety, StateMachineSafety
from simulations.checkers.service_convergence import SETTLED_WITHIN_S, ServiceConvergence, can_converge, unsettled
from simulations.checkers.volume_ownership import VolumeOwnership
from simulations.fault_selection import FaultMix, draw_faults
from simulations.nodes.cluster import Cluster
from simulations.nodes.fault_settings import VOLUME_FAULTS
from simulations.nodes.raft_replica import NodeTuning
from simulations.nodes.volumes.host import VolumeHost, volume_hosts
from simulations.nodes.volumes.nemesis import VolumeNemesis
from simulations.nodes.volumes.operator import VolumeOperator
from simulations.scenarios.node_scenario import NodeScenario
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "volumes"


class VolumesPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a run. Fields left as None are drawn from the seed."""

    name: str = NAME
    nodes: int | None = None
    services: int | None = None
    chaos_s: float = 60.0
    mood: FaultMix | None = None


class Volumes(NodeScenario):
    """One run of the volumes scenario."""

    def __init__(self, seed: int, plan: VolumesPlan, trace: Callable[[str], None] | None = None) -> None:
        self.world = World(seed, trace)
        self.plan = plan
        self.faults = plan.mood or draw_faults(self.world.random_stream("mood"), VOLUME_FAULTS)
        chance = self._rng = self.world.random_stream("scenario")
        nodes, services = plan.nodes or chance.pick((3, 3, 4, 5)), plan.services or chance.between(1, 3)
        self.ownership = VolumeOwnership()
        self.checker_set = CheckerSet(self.world, [ElectionSafety(), StateMachineSafety(), self.ownership])
        tuning = NodeTuning(log_entries_kept=int(self.faults["compaction"]) or 1000)
        self.cluster = Cluster(self.world, nodes, self.checker_set, tuning, host_type=VolumeHost)
        connect(self.cluster, (self.ownership,))
        self.operator = VolumeOperator(self.world, self.cluster, self.faults, services)
        self.nemesis = VolumeNemesis(self.cluster, self.faults, lambda: self.ownership.state, self.ownership.destroyed)

    def _run_phases(self) -> None:
        self.cluster.start_all()
        self.ownership.begin()
        for service in self.operator.services:
            self.operator.deploy(service)
        if not self._settle("the first deploys"):
            return
        self.operator.start()
        self.nemesis.start()
        if not self._run(self.plan.chaos_s):
            return
        self.world.note("heal")
        self.nemesis.stop()
        self.operator.stop()
        if self._open_nodes() and self._settle("healing") and self._drain_owner():
            self._remove_copies()

    def _open_nodes(self) -> bool:
        if not self._wait_for("answer to what was begun", lambda: self.operator.is_idle):
            return False
        for node, record in self.ownership.state.nodes.items():
            if record.availability is not NodeAvailability.ACTIVE:
                self.operator.undrain(node)
        return True

    def _drain_owner(self) -> bool:
        volumes = self.ownership.state.volumes
        (victim,) = owners(volumes[self._rng.pick(sorted(volumes))])
        self.operator.drain(victim)
        is_drained = self._wait_for(
            f"drain of {victim}", lambda: all(victim not in owners(one) for one in volumes.values())
        )
        self.operator.undrain(victim)
        return is_drained and self._settle("a drain")

    def _remove_copies(self) -> None:
        state = self.ownership.state
        for standby in state.standbys.values():
            self.operator.remove_standby(standby.id, standby.volumes[0].id)
        for volume in dict.fromkeys(one.volume.id for one in state.leftovers.values()):
            self.operator.remove_set_aside(volume)
        if self._settle("removing all copies") and (state.standbys or state.leftovers):
            self.ownership.fail(f"copies remain: {[*state.standbys, *state.leftovers]}")

    def _settle(self, after: str) -> bool:
        """Run until nothing is left to do. A rollout that has failed is the operator's to repeat, once."""
        deadline, repeated = self.world.now + SETTLED_WITHIN_S, set()
        while True:
            state = self.ownership.state
            if self.operator.is_idle:
                self.operator.resolve_losses(state)
            failed = [one.id for one in state.services.values() if not can_converge(one)]
            for service in (one for one in failed if one not in repeated):
                repeated.add(service)
                self.operator.deploy(service)
            found = "" if self.operator.is_idle else "a command has no answer"
            found = found or (f"the rollout of {failed[0]} has failed" if failed else "")
            if not (found := found or self.ownership.unfinished() or unsettled(self.cluster)):
                return True
            if self.world.now >= deadline:
                self.checker_set.report(ServiceConvergence.name, f"{SETTLED_WITHIN_S:g} s after {after}: {found}")
            if not self._run(0.5):
                return False

    def _report(self) -> Report:
        crashes = sum(one.transfer_crashes for one in volume_hosts(self.cluster).values())
        figures: dict[str, float] = dict(self.ownership.counts)
        return self._summarize(self.plan.name, self.operator, {"transfer_crash": crashes}, figures)


def run(seed: int, trace: Callable[[str], None] | None = None, plan: VolumesPlan | None = None) -> Report:
    """Run one seed of this scenario."""
    return Volumes(seed, plan or VolumesPlan(), trace).run()
