"""Inject faults into complete nodes that run services, heal them, then require the desired state.

Nodes run gossip, Raft, the scheduler, the reconciler, probes and routing; only sockets, engines and files are
simulated. Finally, without faults, services are deployed, scaled and drained under traffic, and no request may fail.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from orca.model.nodes.facts import NodeAvailability
from orca.model.spec.rollout import DeployStrategy
from simulations.checker_base import CheckerSet
from simulations.checkers import operator_change_durability
from simulations.checkers.capacity import Capacity
from simulations.checkers.node_base import NodeChecker, connect
from simulations.checkers.preemption import Preemption
from simulations.checkers.quotas import Quotas
from simulations.checkers.raft import ElectionSafety, LeaderCompleteness, LogMatching, StateMachineSafety
from simulations.checkers.replace_before_stop import Replacement
from simulations.checkers.routes_reach_live_replicas import Routes
from simulations.checkers.scaling_stability import ScalingStability
from simulations.checkers.service_convergence import SETTLED_WITHIN_S, ServiceConvergence, can_converge
from simulations.checkers.singletons import Singletons
from simulations.fault_selection import FaultMix, draw_faults
from simulations.nodes.cluster import CPU_MILLI, Cluster
from simulations.nodes.container_engine import Image
from simulations.nodes.fault_settings import FAULTS
from simulations.nodes.nemesis import NodeNemesis
from simulations.nodes.node import Host
from simulations.nodes.operator import REPLICAS_MAX, Operator
from simulations.nodes.raft_replica import NodeTuning, ReplicaHost
from simulations.nodes.scaling import MAX_REPLICAS, Scaling
from simulations.nodes.traffic import Traffic
from simulations.scenarios.node_scenario import NodeScenario
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "services"
LOAD: Final = 0.5
"""Share of the cluster's CPU that is reserved when every service has its maximum replica count."""
BATCH: Final = 25
BATCH_S: Final = 1.0
"""Size of the initial deploy batches, and the seconds between them."""
PLAN_S: Final = 0.0001
"""Planning time per service, during which the leader starts no other plan."""

GROWN_WITHIN_S: Final = 240.0
"""Time allowed to scale from one replica to the maximum: three or four steps, each after 30 s of high load."""


class ServicesPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a run. Fields left as None are drawn from the seed."""

    name: str = NAME
    nodes: int | None = None
    services: int | None = None
    chaos_s: float = 45.0
    requests_per_s: float = 20.0
    mood: FaultMix | None = None


LARGE: Final = ServicesPlan(name="services-large", nodes=50, services=1000, chaos_s=60.0, requests_per_s=50.0)
"""The target cluster size. It must simulate faster than real time."""


class Services(NodeScenario):
    """One run of the services scenario. Mutations can be injected through the type arguments."""

    def __init__(
        self,
        seed: int,
        plan: ServicesPlan,
        trace: Callable[[str], None] | None = None,
        *,
        host_type: type[Host] = Host,
        replica_type: type[ReplicaHost] = ReplicaHost,
    ) -> None:
        self.world = World(seed, trace)
        self.plan = plan
        self.faults = plan.mood or draw_faults(self.world.random_stream("mood"), FAULTS)
        chance = self._rng = self.world.random_stream("scenario")
        nodes = plan.nodes or chance.pick((1, 2, 3, 3, 4, 5, 5, 7))
        services = plan.services or chance.between(1, 10)
        self.routes, self.settled = Routes(), ServiceConvergence()
        self.singletons, self.precedence, self.swings = Singletons(), Preemption(), ScalingStability()
        self.checkers: tuple[NodeChecker, ...] = (
            *(Capacity(), Replacement(), self.routes, self.settled, self.singletons, self.precedence, self.swings),
            *((Quotas(),) if self.faults.has("quota") else ()),
        )
        raft = (ElectionSafety(), LogMatching(), LeaderCompleteness(), StateMachineSafety())
        self.checker_set = CheckerSet(self.world, [*raft, *self.checkers])
        tuning = NodeTuning(
            log_entries_kept=int(self.faults["compaction"]) or 1000,
            plan_s=max(0.02 + services * PLAN_S, 2 * services * PLAN_S),
        )
        self.cluster = Cluster(
            self.world, nodes, self.checker_set, tuning, host_type=host_type, replica_type=replica_type
        )
        connect(self.cluster, self.checkers)
        self.scaling = self.swings.scaling = Scaling(self.world, self.cluster, 2 if self.faults.has("surge") else 0)
        cpu_milli = max(1, min(1000, int(nodes * CPU_MILLI * LOAD / (services * REPLICAS_MAX))))
        self.operator = Operator(self.world, self.cluster, self.faults, services, cpu_milli)
        self.nemesis = NodeNemesis(self.cluster, self.faults)
        self.traffic = Traffic(self.world, self.cluster, self.operator.services, plan.requests_per_s, self._requested)
        self.healed_s = 0.0

    def _requested(self, *request: object) -> None:
        for checker in self.checkers:
            checker.requested(*request)  # type: ignore[arg-type]

    # Phases.

    def _run_phases(self) -> None:
        self.cluster.start_all()
        if not (self._wait_for("leader", lambda: self.cluster.leader is not None) and self._begin()):
            return
        self.traffic.start()
        self.operator.start()
        self.scaling.start(self.faults["surge"])
        self.nemesis.start()
        if not self._run(self.plan.chaos_s):
            return
        self.world.note("heal")
        self.nemesis.stop()
        self.operator.stop()
        self.scaling.stop()
        began = self.world.now
        if not (self._open_nodes() and self.settled.require("the last repair", self._run)):
            return
        self.healed_s = self.world.now - began
        if (
            self._repair()
            and self.settled.require("good versions of everything", self._run)
            and self._check_preemption()
            and self._surge()
        ):
            self._operate_without_faults()
        if not self.checker_set.violations:
            self._check_final_state()

    def _begin(self) -> bool:
        """Deploy the first version of every service."""
        services = self.operator.services
        for first in range(0, len(services), BATCH):
            self.operator.deploy(services[first : first + BATCH], Image.GOOD)
            if len(services) > BATCH and not self._run(BATCH_S):
                return False
        if self.operator.singletons:
            self.operator.deploy_singletons(*self.operator.singletons)
        if self.scaling.specs:
            self.operator.put(self.scaling.specs)
        return self._wait_for("answer to the first deploys", lambda: self.operator.is_idle)

    def _open_nodes(self) -> bool:
        """Undrain all nodes and remove the quotas."""
        if not self._wait_for("answer to what was begun", lambda: self.operator.is_idle):
            return False
        for node, record in self._leader().replica.state.nodes.items():
            if record.availability is not NodeAvailability.ACTIVE:
                self.operator.undrain(node)
        if self._leader().replica.state.quotas:
            self.operator.lift_quotas()
        return self._wait_for("answer to an undrain", lambda: self.operator.is_idle)

    def _repair(self) -> bool:
        """Redeploy every service that is stopped, has no replicas or cannot converge, with a working image."""
        for service, record in self._records().items():
            if can_converge(record) and not record.is_stopped and record.replicas:
                continue
            if service in self.operator.services:
                self.operator.deploy([service], Image.GOOD, strategy=DeployStrategy.ROLLING)
            else:
                self.operator.renew(record.spec)
        return self._wait_for("answer to a repair", lambda: self.operator.is_idle)

    def _check_preemption(self) -> bool:
        """Oversubscribe the cluster with preempting services, then remove them."""
        if not self.faults.has("crowd"):
            return True
        cpu_milli = int(CPU_MILLI * self._rng.uniform(0.7, 0.95))
        self.operator.deploy_preempting(round(self.faults["crowd"]), len(self.cluster.hosts), cpu_milli)
        if not self._wait_for("answer", lambda: self.operator.is_idle):
            return False
        began = self.world.now
        while (found := self.precedence.unmet()) and self._run(1.0):
            if self.world.now - began >= SETTLED_WITHIN_S:
                self.precedence.fail(f"{SETTLED_WITHIN_S:g} s after they came: {found}")
        self.operator.remove_preempting()
        return self._wait_for("answer", lambda: self.operator.is_idle) and self.settled.require("a crowd", self._run)

    def _surge(self) -> bool:
        """Put one autoscaled service under high load and require it to scale up."""
        for service in list(self.scaling.work)[:1]:
            self.scaling.set_load(service, MAX_REPLICAS)
            what = f"more replicas of {service}"
            if not self._wait_for(what, lambda: self._records()[service].replicas == MAX_REPLICAS, GROWN_WITHIN_S):  # noqa: B023
                return False
        return not self.scaling.work or self.settled.require("a surge", self._run)

    def _operate_without_faults(self) -> None:
        """Deploy, scale and drain without faults. No request may fail."""
        self._set_quiet(is_quiet=True)
        services = self.operator.services
        for service in services[: max(1, len(services) // 2)][:10]:
            if self._records()[service].replicas:
                self.operator.deploy([service], Image.GOOD, strategy=DeployStrategy.ROLLING, max_unavailable=0)
        self.operator.scale(services[-1], REPLICAS_MAX)
        if not (self._wait_for("answer", lambda: self.operator.is_idle) and self.settled.require("deploys", self._run)):
            return
        if len(self.cluster.hosts) > 2:
            victim = self._rng.pick(list(self.cluster.hosts))
            self.operator.drain(victim)
            if self._wait_for("answer", lambda: self.operator.is_idle):
                self._wait_for(f"end of all on {victim}", lambda: not self._has_replicas(victim))
        self._set_quiet(is_quiet=False)

    def _has_replicas(self, node: str) -> bool:
        return any(one.is_running for one in self.cluster.hosts[node].engine.containers.values())  # type: ignore[index]

    def _set_quiet(self, *, is_quiet: bool) -> None:
        for checker in self.checkers:
            checker.is_quiet = is_quiet

    def _check_final_state(self) -> None:
        for host in self.cluster.hosts.values():
            host.replica.replica.check_invariants()
        for line in list(
            operator_change_durability.find_lost_changes(self.operator.commands, self._leader().replica.state)
        )[:3]:
            self.checker_set.report(operator_change_durability.NAME, line)

    # Reporting.

    def _report(self) -> Report:
        effects = {
            "singleton": self.singletons.starts,
            "crowd": self.precedence.evictions,
            "surge": self.swings.changes,
        }
        figures = {
            "requests": self.traffic.request_count,
            "responses": self.traffic.response_count,
            "plans": sum(one.replica.plans for one in self.cluster.hosts.values()),
            "seconds to converge": self.healed_s,
        }
        return self._summarize(self.plan.name, self.operator, effects, figures)


def run(seed: int, trace: Callable[[str], None] | None = None, plan: ServicesPlan | None = None) -> Report:
    """Run one seed of this scenario."""
    return Services(seed, plan or ServicesPlan(), trace).run()
