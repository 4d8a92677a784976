"""Classify a service's allocations, and choose which of them to keep."""

from functools import partial

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.job_results import is_final
from consensus.scheduler.placement.relocation_policy import PlacementStatus
from consensus.scheduler.reconciliation.allocation_health import (
    has_finished,
    is_healthy,
    is_spent,
    is_terminal,
    was_ever_ready,
)
from consensus.scheduler.reconciliation.update_order import effective_order, may_run_on_two_hosts
from consensus.state.cluster import ClusterState, ServiceRecord
from orca.model.ids import AllocationId, service_id, singleton_lease
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.spec.connectivity import joined_namespaces
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import local_volumes


class ClassifiedAllocations(msgspec.Struct, kw_only=True):
    """A service's allocations, classified relative to its latest revision.

    `spent` ones finished as a job of what is now a service, or must stop regardless of replacement. `outdated` ones run
    an older revision or are leaving their node. Lost allocations are omitted.
    """

    current: list[Allocation]
    spent: list[Allocation]
    outdated: list[Allocation]
    stopping: list[Allocation]
    movers: set[AllocationId]
    is_moving: bool = False


def classify_allocations(situation: SchedulingContext, record: ServiceRecord) -> ClassifiedAllocations:
    """Sort the allocations of `record` by what has to happen to them."""
    replicas = ClassifiedAllocations(current=[], spent=[], outdated=[], stopping=[], movers=set())
    places = situation.places
    is_tied = effective_order(record.spec) is UpdateOrder.STOP_FIRST or bool(local_volumes(record.spec))
    is_calm = places.is_undisturbed(record)
    is_guest = bool(record.spec.placement.beside) and not record.spec.is_job
    for one in situation.allocations.get(record.id, ()):
        standing = PlacementStatus.THERE
        is_disturbed = not is_calm or one.moves_to is not None
        status = situation.statuses.get(one.id)
        if is_disturbed and not (status is not None and is_final(status.phase, record.spec)):  # a move would rerun it
            needs_taker = is_tied or places.is_stranded(record, one)
            may_go = partial(situation.may_go, record, one) if needs_taker else lambda: True
            standing = places.classify(record, one, may_go=may_go)
            replicas.is_moving |= standing is not PlacementStatus.THERE or bool(places.move_reason(record, one))
        if is_guest and standing is PlacementStatus.THERE and is_left_behind(situation.state, record, one):
            standing = PlacementStatus.THERE if is_terminal(situation.statuses.get(one.id)) else PlacementStatus.LEAVING
        if one.desired is DesiredStatus.STOPPED:
            if standing is not PlacementStatus.LOST or is_terminal(situation.statuses.get(one.id)):
                replicas.stopping.append(one)
        elif standing is PlacementStatus.LOST and not is_terminal(situation.statuses.get(one.id)):
            continue
        elif standing is PlacementStatus.OUSTED or _must_release_volume(situation, record, one):
            replicas.spent.append(one)
        elif standing is PlacementStatus.LEAVING or one.template != record.current.template:
            replicas.outdated.append(one)
            if standing is PlacementStatus.LEAVING:
                replicas.movers.add(one.id)
        elif is_spent(situation.statuses.get(one.id), record.spec):
            replicas.spent.append(one)
        else:
            replicas.current.append(one)
    return replicas


def _must_release_volume(situation: SchedulingContext, record: ServiceRecord, one: Allocation) -> bool:
    """Return whether `one` must stop for a volume move. Jobs run to completion, and what has finished is not rerun."""
    if not situation.switching or record.spec.is_job or has_finished(situation.statuses.get(one.id), record.spec):
        return False
    volumes = local_volumes(situation.state.spec_of(one), one.slot)
    return any((one.node, volume.id) in situation.switching for volume in volumes)


def most_useful(
    situation: SchedulingContext, record: ServiceRecord, current: list[Allocation], wanted: int
) -> tuple[list[Allocation], list[Allocation]]:
    """Split `current` into up to `wanted` allocations to keep, one per slot, and those that can stop.

    A duplicate in a slot keeps running while it covers for a missing or unhealthy allocation in another slot, so that a
    returning node never costs a working replica while another one is lost. In the same way, a replica that is back at
    its home or with its group takes over from its stand-in once it is healthy.
    """
    spec = record.spec
    may_return = len(current) > wanted == 1 and may_run_on_two_hosts(spec)
    may_return = may_return and spec.placement.rebalance and not record.results
    home = situation.colocation.anchor(spec) if may_return else None
    by_use = sorted(current, key=lambda one: (one.node != home, usefulness(one, spec, situation)))
    kept: dict[int, Allocation] = {}
    surplus: list[Allocation] = []
    for one in by_use:
        if len(kept) < wanted and one.slot not in kept:
            kept[one.slot] = one
        else:
            surplus.append(one)
    if (effective_order(spec) is UpdateOrder.STOP_FIRST and home is None) or spec.is_job:
        return list(kept.values()), surplus  # two in one slot would conflict
    statuses, now_ms = situation.statuses, situation.now_ms
    lacking = wanted - sum(is_healthy(statuses.get(one.id), record.spec, now_ms) for one in kept.values())
    spare = [one for one in surplus if (status := statuses.get(one.id)) is not None and status.is_ready][:lacking]
    return list(kept.values()), [one for one in surplus if one not in spare]


def usefulness(
    one: Allocation, spec: ServiceSpec, situation: SchedulingContext
) -> tuple[bool, bool, bool, bool, int, bool, int]:
    """Return a sort key: singleton lease holder first, then healthiest, lowest slot, reachable and newest.

    Of two that are not known to have been ready, the older one may be a healthy container that its restarted daemon is
    about to adopt.
    """
    status = situation.statuses.get(one.id)
    ready = status is not None and (status.is_ready or status.phase is Phase.COMPLETED)
    lease = None if spec.singleton is None else situation.state.leases.get(singleton_lease(one.service))
    return (
        lease is not None and lease.holder != one.id,
        not is_healthy(status, spec, situation.now_ms),
        not ready,
        not was_ever_ready(status),
        one.slot,
        one.node in situation.places.away,
        -one.created_at_ms if was_ever_ready(status) else one.created_at_ms,
    )


def is_left_behind(state: ClusterState, record: ServiceRecord, one: Allocation) -> bool:
    """Return whether a service that `one` joins now runs only on other nodes."""
    for name in joined_namespaces(record.spec).values():
        owners = state.allocation_table.of_service(service_id(record.spec.project, name)).values()
        nodes = {owner.node for owner in owners if owner.desired is DesiredStatus.RUNNING}
        if nodes and one.node not in nodes:
            return True
    return False
