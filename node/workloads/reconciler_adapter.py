"""Translate between the cluster state, probes and the reconciler. No I/O; shared by `runner` and the simulator."""

import operator
from collections.abc import Mapping
from types import MappingProxyType
from typing import assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.kept_containers import kept_on_node
from node.core.services.permit import NO_PERMIT, Permit
from node.workloads.health.machine import (
    BecameReady,
    BecameUnready,
    HealthTransition,
    LivenessFailed,
    StartupFailed,
    StillStarting,
)
from node.workloads.reconciler.events_and_effects import Assignment, AssignmentsChanged, HealthChanged, HealthVerdict
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation, AllocationStatus, Phase
from orca.model.spec.service import RestartSpec, ServiceSpec


class AssignmentTracker:
    """Detects changes to the allocations assigned to `node`."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._known: list[Allocation] | None = None
        self._permits: Mapping[AllocationId, Permit] = {}
        self._kept: frozenset[AllocationId] = frozenset()
        self._was_trusted = False

    def changed(
        self,
        state: ClusterState,
        permits: Mapping[AllocationId, Permit] = MappingProxyType({}),
        *,
        is_evicted: bool = False,
    ) -> AssignmentsChanged | None:
        """Return this node's assignments with their permits; None if nothing changed since the last call.

        An empty state (revision 0) is not trusted. An allocation's spec is immutable. A node that `is_evicted` from its
        cluster keeps no containers.
        """
        mine, is_trusted = list(state.allocation_table.of_node(self._node).values()), state.revision > 0
        kept = frozenset() if is_evicted else kept_on_node(state, self._node)
        known = self._known
        is_alike = known is not None and is_trusted is self._was_trusted and len(known) == len(mine)
        if (
            known is not None
            and is_alike
            and permits == self._permits
            and kept == self._kept
            and all(map(operator.is_, known, mine, strict=True))
        ):
            return None
        self._known, self._permits, self._was_trusted = mine, permits, is_trusted
        self._kept = kept
        assignments = tuple(
            Assignment(allocation=one, spec=_spec_of(state, one), permit=permits.get(one.id, NO_PERMIT)) for one in mine
        )
        return AssignmentsChanged(assignments=assignments, is_trusted=is_trusted, kept=kept)


def _spec_of(state: ClusterState, allocation: Allocation) -> ServiceSpec:
    """A member of a replicated database is always restarted, or a crash would cost the group a member."""
    spec = state.spec_of(allocation)
    return spec if spec.postgres is None else replace(spec, restart=RestartSpec())


def verdict_of(allocation: AllocationId, transition: HealthTransition) -> HealthChanged:
    """Convert a health transition to a reconciler event."""
    match transition:
        case BecameReady():
            return HealthChanged(allocation=allocation, verdict=HealthVerdict.READY)
        case StillStarting(reason=reason):
            return HealthChanged(allocation=allocation, verdict=HealthVerdict.STARTING, reason=reason)
        case BecameUnready(reason=reason, is_unhealthy=is_unhealthy):
            verdict = HealthVerdict.UNHEALTHY if is_unhealthy else HealthVerdict.UNREADY
            return HealthChanged(allocation=allocation, verdict=verdict, reason=reason)
        case LivenessFailed(reason=reason):
            return HealthChanged(
                allocation=allocation, verdict=HealthVerdict.DEAD, reason=f"liveness probe failed: {reason}"
            )
        case StartupFailed(reason=reason):
            return HealthChanged(
                allocation=allocation, verdict=HealthVerdict.DEAD, reason=f"startup probe failed: {reason}"
            )
        case _:
            assert_never(transition)


def is_final(status: AllocationStatus) -> bool:
    """Return whether an allocation completed or failed, and so must not run again after a node restart."""
    return status.phase in {Phase.COMPLETED, Phase.FAILED}


def affects_routes(before: AllocationStatus | None, status: AllocationStatus) -> bool:
    """Return whether a status change affects routing."""
    return before is None or before.is_ready != status.is_ready or before.endpoints != status.endpoints
