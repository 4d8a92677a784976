"""Mutations of complete nodes: decision-making components with one rule broken.

A mutation replaces the correct component in the module that uses it.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

import msgspec

from consensus.pending_requests import PendingRequests
from consensus.raft import Accepted
from consensus.scheduler import planner as planning
from consensus.scheduler.autoscaling import Load, Recommendation, Scaler
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.preemption import plan_evictions
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.reconciliation.reconcile import ReconcileResult, reconcile
from consensus.state.cluster import ClusterState, Outcome, ServiceRecord
from consensus.state.commands import Eviction
from consensus.state.handlers import leases
from consensus.state.handlers import services as putting
from consensus.state.records.leases import LeaseRecord
from node.proxy.routing.drain_messages import DrainRequest
from node.workloads.health.machine import BecameReady, HealthMonitor, HealthTransition
from node.workloads.reconciler.machine import Reconciler
from node.workloads.reconciler.replica_state import AllocationState
from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId, StateRevision
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import ServiceSpec
from orca.model.units import Instant
from simulations.fault_selection import only_faults
from simulations.nodes import ingress, prober, raft_replica, scaling
from simulations.nodes.container_engine import POOLS, Engine
from simulations.nodes.fault_settings import FAULTS
from simulations.nodes.node import Host
from simulations.scenarios.services import ServicesPlan


class StopsOldFirst:
    """Stops all replicas of older revisions immediately."""

    @staticmethod
    def put(situation: SchedulingContext, record: ServiceRecord) -> ReconcileResult:
        """Add every old replica to the stops."""
        need = reconcile(situation, record)
        replicas = situation.allocations.get(record.id, ())
        old = tuple(one.id for one in replicas if one.template != record.current.template)
        return msgspec.structs.replace(need, stops=(*need.stops, *(one for one in old if one not in need.stops)))


class LeavesTheLost:
    """Never replaces a lost replica."""

    @staticmethod
    def put(situation: SchedulingContext, record: ServiceRecord) -> ReconcileResult:
        """Drop the slots to fill once the rollout is healthy."""
        need = reconcile(situation, record)
        is_new = record.rollout.healthy < record.replicas
        return need if is_new else msgspec.structs.replace(need, slots=())


class FillsOneNode:
    """Places everything on the first node, regardless of capacity."""

    @staticmethod
    def put(spec: ServiceSpec, fleet: NodeTable, count: int, *_rest: object) -> list[NodeId]:
        """Choose the first node."""
        chosen = [fleet.sites[0].id] * count if fleet.sites else []
        for node in chosen:
            fleet.add(node, spec)
        return chosen


class BelievesInHealth(HealthMonitor):
    """Marks a replica ready as soon as it starts."""

    def on_started(self) -> list[HealthTransition]:
        """Report ready without probing."""
        super().on_started()
        self.is_ready = True
        return [BecameReady()]


class StopsWithoutGoodbye(Reconciler):
    """Stops a replica without draining its requests."""

    def _advance_to_end(self, replica: AllocationState) -> None:
        replica.is_drained = True
        super()._advance_to_end(replica)


class KeepsWhatItHas(Reconciler):
    """Never stops replicas."""

    def _advance_to_end(self, replica: AllocationState) -> None:
        pass


class AnswersTooSoon(PendingRequests):
    """Acknowledges a change as soon as it is appended to the log."""

    def accept(self, effect: Accepted, applied_index: LogIndex) -> None:
        """Report success before the commit."""
        super().accept(effect, applied_index)
        promise = self._promises.get(effect.proposal_id)
        if promise is not None and effect.index > applied_index:
            promise.outcome, promise.is_committed = Outcome(revision=StateRevision(effect.index)), True
            promise.settle()


class SaysGoodbyeAtOnce:
    """Acknowledges a drain immediately, while still routing to the replica."""

    @staticmethod
    def put(_self: ingress.Ingress, _request: DrainRequest) -> bool:
        """Never wait."""
        return False


class TakesLeasesAway:
    """Expires a lease as soon as its holder is unreachable, though it may still be running."""

    @staticmethod
    def put(_lease: LeaseRecord, _clock_ms: int) -> bool:
        """Report every lease as expired."""
        return True


class ForgetsQuotas:
    """Lets a project exceed its quota."""

    @staticmethod
    def put(_state: ClusterState, _arriving: Mapping[ServiceId, ServiceSpec | None], _preview: object = None) -> None:
        """Accept everything."""


class PutsNobodyOut:
    """Never preempts for a service of higher priority."""

    @staticmethod
    def put(*_situation: object) -> tuple[list[Eviction], str]:
        """Evict nothing."""
        return [], ""


class FollowsEveryFigure(Scaler):
    """Scales to the latest metrics, ignoring earlier samples."""

    def step(
        self, service: ServiceId, scale: ScaleSpec, present: int, loads: Sequence[Load], now: Instant
    ) -> Recommendation:
        """Return the replica count for the current load, within the limits."""
        needed = max((math.ceil(one.total) for one in loads), default=present)
        replicas = max(scale.copies_min, min(scale.copies_max, needed))
        return Recommendation(replicas=replicas, wanted=needed, peak=needed, reason="it has that to do")


class ReusesAddresses:
    """Gives a starting container the lowest free address, as Docker does."""

    @staticmethod
    def put(engine: Engine, _allocation: AllocationId) -> str:
        """Ignore which service had it."""
        return next(one for one in POOLS[0] if engine.container_at(one) is None)


class NodeBug(msgspec.Struct, frozen=True, kw_only=True):
    """A mutation (`part`), the attribute that it replaces (`name` of `place`), and the replacement (`put`)."""

    part: type
    place: Any
    name: str
    put: Any


BUGS: Final = (
    NodeBug(part=StopsOldFirst, place=planning, name="reconcile", put=StopsOldFirst.put),
    NodeBug(part=LeavesTheLost, place=planning, name="reconcile", put=LeavesTheLost.put),
    NodeBug(part=FillsOneNode, place=planning, name="choose_nodes", put=FillsOneNode.put),
    NodeBug(part=BelievesInHealth, place=prober, name="HealthMonitor", put=BelievesInHealth),
    NodeBug(part=StopsWithoutGoodbye, place=Host, name="reconciler_type", put=StopsWithoutGoodbye),
    NodeBug(part=KeepsWhatItHas, place=Host, name="reconciler_type", put=KeepsWhatItHas),
    NodeBug(part=SaysGoodbyeAtOnce, place=ingress.Ingress, name="_must_wait", put=SaysGoodbyeAtOnce.put),
    NodeBug(part=AnswersTooSoon, place=raft_replica, name=PendingRequests.__name__, put=AnswersTooSoon),
    NodeBug(part=TakesLeasesAway, place=leases, name=leases._is_expired.__name__, put=TakesLeasesAway.put),  # noqa: SLF001
    NodeBug(part=ForgetsQuotas, place=putting, name="check_quotas", put=ForgetsQuotas.put),
    NodeBug(part=PutsNobodyOut, place=planning, name=plan_evictions.__name__, put=PutsNobodyOut.put),
    NodeBug(part=FollowsEveryFigure, place=scaling, name="Scaler", put=FollowsEveryFigure),
    NodeBug(part=ReusesAddresses, place=Engine, name="_choose_address", put=ReusesAddresses.put),
)
PLANS: Final = (
    ServicesPlan(),
    ServicesPlan(
        name="rollouts", nodes=4, services=6, chaos_s=30.0, mood=only_faults(FAULTS, deploy=1.0, scale=4.0, restart=4.0)
    ),
    ServicesPlan(
        name="rights",
        nodes=4,
        services=4,
        chaos_s=40.0,
        mood=only_faults(FAULTS, deploy=4.0, scale=2.0, quota=4.0, singleton=3.0, crowd=2.0, crash=5.0, partition=8.0),
    ),
    ServicesPlan(
        name="surges",
        nodes=3,
        services=1,
        chaos_s=300.0,
        requests_per_s=1.0,
        mood=only_faults(FAULTS, surge=100.0, crash=60.0),
    ),
    ServicesPlan(
        name="slow",
        nodes=5,
        services=6,
        chaos_s=40.0,
        requests_per_s=200.0,
        mood=only_faults(FAULTS, deploy=0.7, scale=2.0, crash=4.0, partition=8.0, slow_network=0.05, slow_disk=0.1),
    ),
)
"""Plans tried for each mutation: random faults, rollouts only, placement constraints (singletons, quotas, priorities),
varying load, and slow changes.
"""


@contextmanager
def injected(bug: NodeBug) -> Iterator[None]:
    """Inject the bug into every node created within the context."""
    sound = bug.place.__dict__[bug.name]
    setattr(bug.place, bug.name, bug.put)
    try:
        yield
    finally:
        setattr(bug.place, bug.name, sound)
