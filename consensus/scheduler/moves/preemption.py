"""Evict lower-priority allocations for one that fits nowhere, if its service opts in (`preempts`).

On each node where the allocation could fit, the lowest-priority allocations are selected, and no more than necessary.
The node with the fewest victims wins, then the one whose victims have the lowest priority. A victim's priority must be
lower by at least `PREEMPTION_DISTANCE`, which rules out eviction cycles. Jobs that never restart are not evicted.

Victims stop normally. Meanwhile their capacity stays reserved for the preemptor; otherwise their own replacements or a
smaller allocation would take it and force more evictions. Only missing replicas preempt: a rollout's surge replica
waits, or the rollout proceeds without it (`max_unavailable`).
"""

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.job_results import Statuses
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import AllowedNodes, Usage, check_node
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import Eviction
from orca.model.ids import AllocationId, ServiceId, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.spec.service import PREEMPTION_DISTANCE, RestartPolicy, ServiceSpec

PREEMPTIONS_PER_PLAN_MAX: Final = 20
"""The number of allocations that one plan preempts for; the next plan continues."""
CANDIDATES_MAX: Final = 200
"""The number of candidate nodes compared; in a large cluster the rest are skipped."""


class Preemption(msgspec.Struct, frozen=True):
    """A node where an allocation fits once the `victims` and those already stopping (`leaving`) are gone."""

    site: NodeSnapshot
    victims: tuple[Allocation, ...]
    leaving: tuple[Allocation, ...]

    def describe(self) -> str:
        """List the allocations that free the capacity."""
        names = [f"{display_name(one.service)}.{one.slot + 1}" for one in (*self.victims, *self.leaving)]
        more = f" and {len(names) - 5} more" if len(names) > 5 else ""
        return ", ".join(names[:5]) + more


def find_preemption(
    state: ClusterState,
    statuses: Statuses,
    fleet: NodeTable,
    spec: ServiceSpec,
    bounds: AllowedNodes | None = None,
    *,
    gone: Collection[AllocationId] = (),
    spared: Collection[ServiceId] = (),
) -> Preemption | None:
    """Return the best preemption for one allocation of `spec`, or None if evicting cannot free enough.

    `gone` are already evicted by this plan. `spared` services are never evicted. `fleet` is left unchanged.
    """
    best: tuple[tuple[int, int, int], Preemption] | None = None
    compared = 0
    for site in fleet.sites:
        here = [
            one
            for one in state.allocation_table.of_node(site.id).values()
            if one.service not in spared
            and ((status := statuses.get(one.id)) is None or status.phase not in TERMINAL_PHASES)
        ]
        leaving = [one for one in here if one.desired is DesiredStatus.STOPPED or one.id in gone]
        way = _preemption_on(state, fleet, spec, site, bounds, here, leaving)
        if way is None:
            continue
        priorities = [state.services[one.service].spec.priority for one in way.victims]
        key = (len(priorities), max(priorities, default=0), sum(priorities))
        if best is None or key < best[0]:
            best = key, way
        compared += 1
        if compared >= CANDIDATES_MAX or not priorities:
            break
    return None if best is None else best[1]


def _preemption_on(
    state: ClusterState,
    fleet: NodeTable,
    spec: ServiceSpec,
    site: NodeSnapshot,
    bounds: AllowedNodes | None,
    here: Sequence[Allocation],
    leaving: Sequence[Allocation],
) -> Preemption | None:
    going = {one.id for one in leaving}
    lower = [one for one in here if one.id not in going and _is_preemptible(state, one, spec)]
    if not leaving and not lower:
        return None
    usage = fleet.usage(site.id)
    # Reprieve the highest priorities first, as long as they still fit.
    lower.sort(key=lambda one: (-state.services[one.service].spec.priority, one.service, one.slot, one.id))
    out = [*leaving, *lower]
    for one in out:
        _take_out(state, usage, one)
    victims: list[Allocation] = []
    if is_open := check_node(spec, site, usage, bounds) is None:
        for one in lower:
            _put_back(state, usage, one)
            if check_node(spec, site, usage, bounds) is not None:
                _take_out(state, usage, one)
                victims.append(one)
        out = [*leaving, *victims]
    for one in out:
        _put_back(state, usage, one)
    return Preemption(site, tuple(victims), tuple(leaving)) if is_open else None


def _take_out(state: ClusterState, usage: Usage, one: Allocation) -> None:
    usage.remove(state.spec_of(one))
    usage.gpus = usage.gpus.difference(one.gpus)


def _put_back(state: ClusterState, usage: Usage, one: Allocation) -> None:
    usage.add(state.spec_of(one))
    usage.gpus = usage.gpus.union(one.gpus)


def _is_preemptible(state: ClusterState, one: Allocation, spec: ServiceSpec) -> bool:
    record = state.services.get(one.service)
    if record is None or record.spec.priority + PREEMPTION_DISTANCE > spec.priority:
        return False
    return record.spec.restart.policy is not RestartPolicy.NEVER


def plan_evictions(
    situation: SchedulingContext,
    fleet: NodeTable,
    record: ServiceRecord,
    wants: Sequence[tuple[ServiceSpec, AllowedNodes | None]],
    placed: int,
) -> tuple[list[Eviction], str]:
    """Return the evictions for the unplaceable `wants` and a reason for the wait; this plan has `placed` others.

    Reserves the freed capacity in `fleet`.
    """
    evictions: list[Eviction] = []
    reason = ""
    for spec, bounds in _missing_replicas(situation, record, wants, placed)[:PREEMPTIONS_PER_PLAN_MAX]:
        gone = {one.allocation for one in evictions}
        way = find_preemption(situation.state, situation.statuses, fleet, spec, bounds, gone=gone)
        if way is None:
            break
        fleet.add(way.site.id, spec)
        evictions += [Eviction(allocation=one.id, service=record.id) for one in way.victims]
        reason = reason or f"waiting for {way.describe()} to free capacity on {way.site.facts.name}"
    return evictions, reason


def _missing_replicas(
    situation: SchedulingContext,
    record: ServiceRecord,
    wants: Sequence[tuple[ServiceSpec, AllowedNodes | None]],
    placed: int,
) -> Sequence[tuple[ServiceSpec, AllowedNodes | None]]:
    """Return the missing replicas among `wants`, excluding a rollout's surge."""
    there = [
        one.node
        for one in situation.allocations.get(record.id, ())
        if one.desired is DesiredStatus.RUNNING and not situation.places.is_lost(record, one)
    ]
    if record.spec.is_global:
        return [(spec, bounds) for spec, bounds in wants if bounds is None or bounds.nodes.isdisjoint(there)]
    return wants[: max(0, record.replicas - len(there) - placed)]
