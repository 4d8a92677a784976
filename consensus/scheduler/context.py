"""The scheduler's view of one moment."""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from consensus.scheduler.job_results import Statuses
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable, build_node_table
from consensus.scheduler.placement.colocation import Colocation
from consensus.scheduler.placement.relocation_policy import NodeAvailabilityView, ReachableStatuses, unreachable_nodes
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.volume_transfers import switching_volumes
from orca.model.ids import NodeId, ServiceId
from orca.model.replicas.allocation import Allocation
from orca.model.units import WallMs


class SchedulingContext(msgspec.Struct, frozen=True, kw_only=True):
    """The desired and observed state at one moment, with each service's allocations by slot.

    `leads_since_ms` is when this leader was elected. `may_go` returns whether another node could take an allocation
    that must stop before its replacement starts. `switching` holds the nodes and volumes whose users must stop.
    """

    state: ClusterState
    observed: ObservedState
    statuses: Statuses
    now_ms: WallMs
    leads_since_ms: WallMs
    places: NodeAvailabilityView
    colocation: Colocation
    may_go: Callable[[ServiceRecord, Allocation], bool] = lambda _record, _allocation: True
    allocations: Mapping[ServiceId, list[Allocation]]
    switching: frozenset[tuple[NodeId, str]] = frozenset()


class _AllocationsByService(dict[ServiceId, list[Allocation]]):
    """Each service's allocations by slot, computed on first access."""

    def __init__(self, state: ClusterState) -> None:
        super().__init__()
        self._state = state

    def get(self, key: ServiceId, default: Any = None) -> Any:
        """Return the service's allocations, possibly none."""
        return self[key]

    def __missing__(self, service: ServiceId) -> list[Allocation]:
        found = self[service] = self._state.allocations_of(service)
        return found


def build_context(
    state: ClusterState,
    beliefs: ObservedState,
    now_ms: WallMs,
    leads_since_ms: WallMs = WallMs(0),
    fleet: NodeTable | None = None,
    may_go: Callable[[ServiceRecord, Allocation], bool] = lambda _record, _allocation: True,
) -> SchedulingContext:
    """Build the scheduler's view of the current moment."""
    away = unreachable_nodes(state, beliefs, leads_since_ms)
    fleet = fleet or build_node_table(state, beliefs)
    return SchedulingContext(
        state=state,
        observed=beliefs,
        statuses=ReachableStatuses(beliefs.statuses, away) if away else beliefs.statuses,
        now_ms=now_ms,
        leads_since_ms=leads_since_ms,
        places=NodeAvailabilityView(
            now_ms=now_ms,
            fleet=fleet,
            away=away,
            host_responses=beliefs.host_responses,
            hosts_up=beliefs.hosts_up,
            runtime_outages=beliefs.runtime_outages,
        ),
        colocation=Colocation(state, fleet, beliefs.stable_since, now_ms),
        may_go=may_go,
        allocations=_AllocationsByService(state),
        switching=switching_volumes(state),
    )


def earliest(*times: WallMs | None) -> WallMs | None:
    """Return the first of the times that are set."""
    return min((at for at in times if at is not None), default=None)


def next_change(situation: SchedulingContext, record: ServiceRecord) -> WallMs | None:
    """Return when an allocation next becomes lost or reaches a drain deadline."""
    places = situation.places
    if not (places.away or places.runtime_outages or places.fleet.is_draining):
        return None
    return min(places.wake_times(record, iter(situation.allocations.get(record.id, ()))), default=None)
