"""Reconcile one service: find the allocations to place, stop and forget."""

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from consensus.scheduler.capacity import NodeTable, build_node_table
from consensus.scheduler.colocation import Colocation
from consensus.scheduler.job_results import Statuses, is_final, recorded_results
from consensus.scheduler.linux_namespace_colocation import is_left_behind
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.relocation_policy import (
    NodeAvailabilityView,
    PlacementStatus,
    ReachableStatuses,
    unreachable_nodes,
)
from consensus.scheduler.rollout_pacing import (
    PROBATION_S,
    early_replacements,
    is_probed,
    is_promising,
    restore_replaced,
)
from consensus.scheduler.run_overlap import run_ahead_of
from consensus.scheduler.serving_revision import Repair, duplicates, expected_slots, is_untouched, serving_revision
from consensus.scheduler.staged_rollout import Stage, desired_new_replicas, keeps_old_until_ms, stage_of
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.records import RevisionRecord
from consensus.state.transfer_queries import switching_volumes
from orca.model.allocation import TERMINAL_PHASES, Allocation, AllocationStatus, DesiredStatus, Health, Phase
from orca.model.connectivity import definition_of, holds_host_resource, network_of, options_of
from orca.model.core_api_view import RolloutState
from orca.model.ids import AllocationId, NodeId, ServiceId, display_name, singleton_lease
from orca.model.job_derivation import is_healthy_on_completion
from orca.model.rollout_settings import UpdateOrder
from orca.model.spec import DependencyCondition, ServiceSpec
from orca.model.storage import local_volumes, needs_exclusive_data, written_volumes
from orca.model.units import WallMs


class SchedulingContext(msgspec.Struct, frozen=True, kw_only=True):
    """The desired and observed state at one moment, with each service's allocations by slot.

    `leads_since_ms` is when this leader was elected. `may_go` returns whether another node could take an allocation
    that must stop before its replacement starts. `switching` holds the nodes and volumes whose users must stop.
    """

    state: ClusterState
    statuses: Statuses
    now_ms: WallMs
    leads_since_ms: WallMs
    places: NodeAvailabilityView
    colocation: Colocation
    may_go: Callable[[ServiceRecord, Allocation], bool] = lambda _record, _copy: True
    copies: Mapping[ServiceId, list[Allocation]]
    switching: frozenset[tuple[NodeId, str]] = frozenset()


class ReconcileResult(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that one service needs now.

    `slots` each need an allocation. `blocked` is why some are not placed although a node might take them, and `awaits`
    the service being waited for, if any. `matures_at_ms` is when the next ready allocation becomes healthy, and
    `changes_at_ms` when one becomes lost or is evicted by a drain. `pinned` slots must go to a given node; `better`
    slots should. `is_moving` means that allocations must leave their nodes. `base_slots` need an allocation of `base`,
    the revision that still serves. `is_awaiting` means that the staged allocations are healthy and await
    promotion.
    """

    slots: tuple[int, ...] = ()
    base: RevisionRecord | None = None
    base_slots: tuple[int, ...] = ()
    is_awaiting: bool = False
    stops: tuple[AllocationId, ...] = ()
    forgets: tuple[AllocationId, ...] = ()
    healthy: int = 0
    is_settled: bool = False
    blocked: str = ""
    awaits: ServiceId | None = None
    matures_at_ms: WallMs | None = None
    changes_at_ms: WallMs | None = None
    pinned: dict[int, NodeId] = {}
    is_moving: bool = False
    better: dict[int, NodeId] = {}
    is_between_steps: bool = False
    """Another plan follows within a second, so bookkeeping is not worth a commit of its own."""


class _ClassifiedAllocations(msgspec.Struct, kw_only=True):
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


class UnmetDependency(msgspec.Struct, frozen=True):
    """An unmet dependency and its description."""

    service: ServiceId
    reason: str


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
    may_go: Callable[[ServiceRecord, Allocation], bool] = lambda _record, _copy: True,
) -> SchedulingContext:
    """Build the scheduler's view of the current moment."""
    away = unreachable_nodes(state, beliefs, leads_since_ms)
    fleet = fleet or build_node_table(state, beliefs)
    return SchedulingContext(
        state=state,
        statuses=ReachableStatuses(beliefs.statuses, away) if away else beliefs.statuses,
        now_ms=now_ms,
        leads_since_ms=leads_since_ms,
        places=NodeAvailabilityView(
            now_ms=now_ms,
            fleet=fleet,
            away=away,
            host_responses=beliefs.host_responses,
            runtime_outages=beliefs.runtime_outages,
        ),
        colocation=Colocation(state, fleet, beliefs.stable_since, now_ms),
        may_go=may_go,
        copies=_AllocationsByService(state),
        switching=switching_volumes(state),
    )


def effective_order(spec: ServiceSpec) -> UpdateOrder:
    """Return the configured update order, or stop-first if old and new cannot run side by side."""
    publishes = any(port.host_port is not None for port in spec.ports)
    is_alone = publishes or needs_exclusive_data(spec) or spec.singleton is not None or holds_host_resource(spec)
    return UpdateOrder.STOP_FIRST if is_alone else spec.deploy.order


def is_interchangeable(spec: ServiceSpec) -> bool:
    """Return whether a replica can start at any time beside those of other revisions, without touching their data."""
    is_tied = spec.is_job or spec.is_global or local_volumes(spec) or written_volumes(spec)
    return not is_tied and effective_order(spec) is UpdateOrder.START_FIRST


def healthy_after_ms(spec: ServiceSpec) -> int:
    """Return how long an allocation must be ready before it counts as healthy."""
    seconds = max(spec.deploy.min_healthy_time_s, 0.0 if is_probed(spec) else PROBATION_S)
    return math.ceil(seconds * 1000)


def is_healthy(status: AllocationStatus | None, spec: ServiceSpec, now_ms: WallMs) -> bool:
    """Return whether an allocation has been ready for long enough or, for a job, has completed."""
    if status is None:
        return False
    if status.phase is Phase.COMPLETED:
        return spec.may_complete
    if is_healthy_on_completion(spec) or not is_ready(status) or status.ready_since_ms is None:
        return False
    return not status.is_on_probation and now_ms - status.ready_since_ms >= healthy_after_ms(spec)


def has_finished(status: AllocationStatus | None, spec: ServiceSpec) -> bool:
    """Return whether a replica of a service that may finish has exited for good, so that nothing replaces it."""
    return status is not None and spec.restart.may_finish and is_final(status.phase, spec)


def is_spent(status: AllocationStatus | None, spec: ServiceSpec) -> bool:
    """Return whether an allocation has ended although `spec` wants it to run."""
    return not spec.is_job and _is_terminal(status) and not has_finished(status, spec)


def is_ready(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known to accept requests."""
    return status is not None and status.is_ready and not status.is_unknown


def was_ever_ready(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known to have been ready."""
    return status is not None and (status.ready_since_ms is not None or status.phase is Phase.COMPLETED)


def never_served(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known never to have been ready.

    An unknown or `pending` status does not qualify: serving allocations look like that just after their node restarts.
    """
    return status is not None and status.phase is not Phase.PENDING and not was_ever_ready(status)


def reconcile(situation: SchedulingContext, record: ServiceRecord) -> ReconcileResult:
    """Return the changes that `record` needs, following the rules in the package docstring."""
    statuses, now_ms = situation.statuses, situation.now_ms
    replicas = _classify_allocations(situation, record)
    forgets = tuple(one.id for one in replicas.stopping if _is_terminal(statuses.get(one.id)))
    wanted = desired_new_replicas(record)
    ended = {} if record.is_staged else {one.slot: one.phase for one in recorded_results(record)}
    present = {one.slot for one in replicas.current}
    vacant = [slot for slot in ended if slot not in present]  # their allocations are gone, but are not replaced
    kept, surplus = _most_useful(situation, record, replicas.current, wanted - len(vacant))
    healthy = sum(ended[slot] is Phase.COMPLETED for slot in vacant) + sum(
        ended.get(one.slot) is Phase.COMPLETED or is_healthy(statuses.get(one.id), record.spec, now_ms) for one in kept
    )
    is_unplaced = not kept and wanted > len(vacant)
    wait = pending_prerequisite(record) or (unmet_dependency(situation, record) if is_unplaced else None)
    stage = stage_of(
        record, replicas.outdated, frozenset(replicas.movers), lambda one: _is_terminal(statuses.get(one.id))
    )
    if stage is not None:
        return _reconcile_staged(situation, record, replicas, stage, kept, surplus, wait)
    keeps_old = _keeps_old(situation, record)
    repair = _repair_serving(situation, record, replicas, healthy, is_waiting=wait is not None)
    if not (repair.slots or repair.stops):
        undone = _undo_early_stops(situation, record, replicas, kept, healthy)
        repair = msgspec.structs.replace(repair, slots=undone.slots, stops=undone.stops)
    outdated_stops = list(repair.stops)
    if not keeps_old and not outdated_stops and not repair.is_moving:
        early = early_replacements(record, kept, statuses, healthy, can_restore=_restorable(record) is not None)
        outdated_stops = _outdated_stops(situation, record, replicas, healthy, early, is_waiting=wait is not None)
    filled = {*vacant, *(one.slot for one in kept)}
    slots, blocked = _missing_slots(situation, record, replicas, filled, outdated_stops, len(repair.slots))
    if slots and wait is not None:
        slots, blocked = (), wait.reason
    is_between_steps = not (slots or outdated_stops) and any(is_promising(statuses.get(one.id)) for one in kept)
    return ReconcileResult(
        slots=slots,
        base=record.base if repair.slots else None,
        base_slots=repair.slots,
        stops=tuple(one.id for one in (*replicas.spent, *surplus, *outdated_stops)),
        forgets=() if is_between_steps else forgets,
        is_between_steps=is_between_steps,
        healthy=healthy,
        is_settled=len(kept) + len(vacant) == healthy == wanted and (keeps_old or not replicas.outdated),
        blocked=blocked,
        awaits=wait.service if wait is not None else None,
        matures_at_ms=next_healthy_at(situation, record, kept),
        changes_at_ms=_earliest(next_change(situation, record), _old_kept_until(situation, record), repair.wake_at_ms),
        is_moving=replicas.is_moving,
        better={one.slot: one.node for one in record.rollout.upcoming}
        | {one.slot: one.moves_to for one in replicas.outdated if one.moves_to is not None},
    )


def _repair_serving(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: _ClassifiedAllocations,
    healthy: int,
    *,
    is_waiting: bool,
) -> Repair:
    """Replace the lost and evicted replicas of the serving revision; see `serving_revision`."""
    base, statuses = serving_revision(record), situation.statuses
    if base is None:
        return Repair()
    is_held = is_waiting or record.rollout.state is RolloutState.FAILED
    stop_first = UpdateOrder.STOP_FIRST in {effective_order(record.spec), effective_order(base.spec)}
    if not is_held and (healthy or stop_first):
        return Repair()  # the new revision takes their place
    placed = situation.copies[record.id]
    is_whole = is_waiting and is_untouched(record, base, placed)
    old = [one for one in replicas.outdated if one.template == base.template]
    evicted = {one.id for one in old if one.id in replicas.movers and situation.places.is_evicted(record, one)}
    may_overlap = not stop_first or _may_run_on_two_hosts(base.spec)
    if is_held and may_overlap:
        evicted |= {one.id for one in old if situation.colocation.return_target(base.spec, one) is not None}
    old.sort(key=lambda one: (one.id in evicted, _usefulness(one, base.spec, situation)))
    stops = duplicates(
        old, lambda one: not may_overlap or is_healthy(statuses.get(one.id), base.spec, situation.now_ms)
    )
    taken = {one.slot for one in old if one.id not in evicted} | {one.slot for one in stops}
    room = record.replicas - healthy - len(taken) - (0 if is_held else record.spec.deploy.max_unavailable)
    if stop_first:
        stops += [one for one in old if is_whole and not may_overlap and one.id in evicted and one not in stops]
        beside = [*replicas.current, *replicas.spent]
        beside += [one for one in replicas.outdated if not (may_overlap and one.id in evicted)]
        beside += [one for one in replicas.stopping if not _is_terminal(statuses.get(one.id))]
        taken |= {one.slot for one in beside}
        room = record.replicas - len(beside)
    if written_volumes(base.spec):
        taken |= {one.slot for one in placed if one.template != base.template}
    slots = [slot for slot in expected_slots(record, base, placed, is_whole=is_whole) if slot not in taken]
    may_return = is_held and situation.colocation.applies_to(base.spec)
    return Repair(
        slots=tuple(slots[: max(0, room)]),
        stops=tuple(stops),
        is_moving=is_held and bool(evicted),
        wake_at_ms=_earliest(
            next_healthy_at(situation, record, old, base.spec),
            situation.colocation.next_stable_at_ms() if may_return else None,
        ),
    )


def _may_run_on_two_hosts(spec: ServiceSpec) -> bool:
    """Return whether two replicas of one slot conflict only if they are on the same host."""
    is_on_lan = options_of(spec).mac_address or any(
        one.is_static and definition_of(spec, name).driver not in {"", "bridge"}
        for name, one in network_of(spec).attachments.items()
    )
    is_alone = spec.is_job or spec.singleton or spec.deploy.order is UpdateOrder.STOP_FIRST
    return not (is_alone or is_on_lan or written_volumes(spec))


def _restorable(record: ServiceRecord) -> RevisionRecord | None:
    """Return the revision that the update replaces, if a replica of it can be brought back once it has stopped."""
    base = serving_revision(record) if record.rollout.promoted_at_ms is None else None
    return base if base is not None and is_interchangeable(base.spec) and is_interchangeable(record.spec) else None


def _undo_early_stops(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: _ClassifiedAllocations,
    kept: list[Allocation],
    healthy: int,
) -> Repair:
    base, statuses = _restorable(record), situation.statuses
    if base is None or any(one.template == base.template for one in record.results):
        return Repair()
    unhealthy = [one for one in kept if not is_healthy(statuses.get(one.id), record.spec, situation.now_ms)]
    return restore_replaced(
        record, base, statuses, unhealthy=unhealthy, old=replicas.outdated, healthy=healthy, surge=_surge(record.spec)
    )


def _is_frozen(record: ServiceRecord, replicas: _ClassifiedAllocations) -> bool:
    """Return whether a failed revision would replace another one if the rollout went on."""
    return record.rollout.state is RolloutState.FAILED and any(
        one.template != record.current.template for one in replicas.outdated
    )


def _reconcile_staged(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: _ClassifiedAllocations,
    stage: Stage,
    kept: list[Allocation],
    surplus: list[Allocation],
    wait: UnmetDependency | None,
) -> ReconcileResult:
    """Reconcile a staged rollout: place the new revision's share and keep the base at full count."""
    statuses, now_ms = situation.statuses, situation.now_ms
    wanted = desired_new_replicas(record)
    well = {one.id for one in kept if is_healthy(statuses.get(one.id), record.spec, now_ms)}
    base = sorted(stage.staying, key=lambda one: _usefulness(one, stage.base.spec, situation))
    serving = sum(is_healthy(statuses.get(one.id), stage.base.spec, now_ms) for one in base[: record.replicas])
    stays = max(0, record.replicas - serving)
    useful = [one for one in stage.others if not _is_useless(statuses.get(one.id))]
    useful.sort(key=lambda one: _usefulness(one, stage.base.spec, situation))
    useless = [one for one in stage.others if _is_useless(statuses.get(one.id))]
    stops = [*replicas.spent, *surplus, *useless, *useful[stays:], *base[record.replicas :]]
    # Allocations that serve in place of the base count towards the surge limit.
    room = record.replicas + max(1, record.spec.deploy.max_surge) - len(stage.staying) - len(useful[:stays])
    missing = stage.free_slots(record.replicas)
    if UpdateOrder.STOP_FIRST in {effective_order(record.spec), effective_order(stage.base.spec)}:
        # Only while waiting for a pre-deploy job: the base starts only in slots where nothing runs or is stopping.
        beside = [one for one in (*replicas.stopping, *stops) if not _is_terminal(statuses.get(one.id))]
        beside += useful[:stays]
        room = record.replicas - len(stage.staying) - len(beside)
        missing = tuple(slot for slot in missing if all(one.slot != slot for one in beside))
    missing = missing[: max(0, room)]
    is_frozen = record.rollout.is_paused or record.rollout.state is RolloutState.FAILED
    taken = {one.slot for one in kept}
    slots = tuple(slot for slot in range(wanted + len(taken)) if slot not in taken)[: wanted - len(kept)]
    return ReconcileResult(
        slots=() if is_frozen or wait is not None or useful[:stays] else slots,
        base=stage.base,
        base_slots=missing,
        stops=tuple(one.id for one in stops),
        forgets=tuple(one.id for one in replicas.stopping if _is_terminal(statuses.get(one.id))),
        healthy=len(well),
        is_awaiting=len(kept) == len(well) == wanted,
        blocked="" if wait is None else wait.reason,
        awaits=None if wait is None else wait.service,
        matures_at_ms=_earliest(
            next_healthy_at(situation, record, kept), next_healthy_at(situation, record, stage.staying, stage.base.spec)
        ),
        changes_at_ms=next_change(situation, record),
        is_moving=replicas.is_moving,
    )


def _keeps_old(situation: SchedulingContext, record: ServiceRecord) -> bool:
    until_ms = keeps_old_until_ms(record)
    return until_ms is not None and situation.now_ms < until_ms and record.base is not None


def _old_kept_until(situation: SchedulingContext, record: ServiceRecord) -> WallMs | None:
    return keeps_old_until_ms(record) if _keeps_old(situation, record) else None


def _earliest(*times: WallMs | None) -> WallMs | None:
    return min((at for at in times if at is not None), default=None)


def next_change(situation: SchedulingContext, record: ServiceRecord) -> WallMs | None:
    """Return when an allocation next becomes lost or reaches a drain deadline."""
    places = situation.places
    if not (places.away or places.runtime_outages or places.fleet.is_draining):
        return None
    return min(places.wake_times(record, iter(situation.copies.get(record.id, ()))), default=None)


def leftovers(state: ClusterState, statuses: Statuses) -> tuple[AllocationId, ...]:
    """Return the terminated allocations of removed services."""
    gone = [service for service in state.allocation_table.services() if service not in state.services]
    return tuple(
        one.id
        for service in sorted(gone)
        for one in state.allocation_table.of_service(service).values()
        if _is_terminal(statuses.get(one.id))
    )


def _is_terminal(status: AllocationStatus | None) -> bool:
    return status is not None and status.phase in TERMINAL_PHASES


def _is_useless(status: AllocationStatus | None) -> bool:
    return _is_terminal(status) or never_served(status)


def _classify_allocations(situation: SchedulingContext, record: ServiceRecord) -> _ClassifiedAllocations:
    replicas = _ClassifiedAllocations(current=[], spent=[], outdated=[], stopping=[], movers=set())
    places = situation.places
    is_tied = effective_order(record.spec) is UpdateOrder.STOP_FIRST or bool(local_volumes(record.spec))
    is_calm = places.is_undisturbed(record)
    is_guest = bool(record.spec.placement.beside) and not record.spec.is_job
    for one in situation.copies.get(record.id, ()):
        standing = PlacementStatus.THERE
        is_disturbed = not is_calm or one.moves_to is not None
        status = situation.statuses.get(one.id)
        if is_disturbed and not (status is not None and is_final(status.phase, record.spec)):  # a move would rerun it
            needs_taker = is_tied or places.is_stranded(record, one)
            may_go = partial(situation.may_go, record, one) if needs_taker else lambda: True
            standing = places.classify(record, one, may_go=may_go)
            replicas.is_moving |= standing is not PlacementStatus.THERE or bool(places.move_reason(record, one))
        if is_guest and standing is PlacementStatus.THERE and is_left_behind(situation.state, record, one):
            standing = (
                PlacementStatus.THERE if _is_terminal(situation.statuses.get(one.id)) else PlacementStatus.LEAVING
            )
        if one.desired is DesiredStatus.STOPPED:
            if standing is not PlacementStatus.LOST or _is_terminal(situation.statuses.get(one.id)):
                replicas.stopping.append(one)
        elif standing is PlacementStatus.LOST and not _is_terminal(situation.statuses.get(one.id)):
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


def _most_useful(
    situation: SchedulingContext, record: ServiceRecord, current: list[Allocation], wanted: int
) -> tuple[list[Allocation], list[Allocation]]:
    """Split `current` into up to `wanted` allocations to keep, one per slot, and those that can stop.

    A duplicate in a slot keeps running while it covers for a missing or unhealthy allocation in another slot, so that a
    returning node never costs a working replica while another one is lost. In the same way, a replica that is back at
    its home or with its group takes over from its stand-in once it is healthy.
    """
    spec = record.spec
    may_return = len(current) > wanted == 1 and _may_run_on_two_hosts(spec)
    may_return = may_return and spec.placement.rebalance and not record.results
    home = situation.colocation.anchor(spec) if may_return else None
    by_use = sorted(current, key=lambda one: (one.node != home, _usefulness(one, spec, situation)))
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
    spare = [one for one in surplus if is_ready(statuses.get(one.id))][:lacking]
    return list(kept.values()), [one for one in surplus if one not in spare]


def _usefulness(
    one: Allocation, spec: ServiceSpec, situation: SchedulingContext
) -> tuple[bool, bool, bool, bool, int, bool, int]:
    """Return a sort key: singleton lease holder first, then healthiest, lowest slot, reachable and newest.

    Of two that are not known to have been ready, the older one may be a healthy container that its restarted daemon is
    about to adopt.
    """
    status = situation.statuses.get(one.id)
    ready = status is not None and (is_ready(status) or status.phase is Phase.COMPLETED)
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


def _outdated_stops(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: _ClassifiedAllocations,
    healthy: int,
    early: int,
    *,
    is_waiting: bool,
) -> list[Allocation]:
    """Return the outdated allocations that can stop now, choosing the least useful. See `early_replacements`."""
    if _is_frozen(record, replicas):
        return []
    outdated = replicas.outdated
    if record.rollout.is_paused:  # stop only those that must leave their node
        outdated = [one for one in outdated if one.id in replicas.movers]
    if record.spec.is_job and not is_waiting:
        return outdated
    useless = [one for one in outdated if never_served(situation.statuses.get(one.id))]
    if (base := serving_revision(record)) is not None:  # its replacements may still be starting
        began_ms = record.rollout.started_at_ms
        useless = [one for one in useless if one.template != base.template or one.created_at_ms < began_ms]
    serving = [one for one in outdated if one not in useless]
    unavailable = record.spec.deploy.max_unavailable
    if effective_order(record.spec) is UpdateOrder.STOP_FIRST:
        unavailable = max(1, unavailable)
    elif record.spec.deploy.max_surge and all(one.moves_to is not None for one in outdated):
        unavailable = 0  # a move that nobody waits for costs no capacity
    if is_waiting:
        # No replacement can start yet, so stopping an old allocation would only reduce capacity.
        unavailable = 0
    keep = max(0, record.replicas - unavailable - healthy - (len(replicas.outdated) - len(outdated)))
    keep = max(keep - early, 0 if healthy else min(keep, 1))
    serving.sort(key=lambda one: _usefulness(one, record.spec, situation))
    return useless + serving[keep:]


def _missing_slots(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: _ClassifiedAllocations,
    filled: set[int],
    outdated_stops: list[Allocation],
    repairs: int,
) -> tuple[tuple[int, ...], str]:
    """Return the slots that need an allocation now, and why any others must wait. `repairs` count as old ones."""
    wanted = record.replicas
    lacking = wanted - len(filled)
    if lacking <= 0:
        return (), ""
    if _is_frozen(record, replicas) or (repairs and record.rollout.state is RolloutState.FAILED):
        return (), record.rollout.message
    stop_first = effective_order(record.spec) is UpdateOrder.STOP_FIRST
    if record.rollout.is_paused:  # only replace what is lost
        lacking -= repairs + sum(one.id not in replicas.movers for one in replicas.outdated)
    if replicas.outdated or repairs or stop_first:
        leaving = [*replicas.stopping, *outdated_stops] if stop_first else []
        still_there = sum(not _is_terminal(situation.statuses.get(one.id)) for one in leaving)
        occupied = len(filled) + len(replicas.outdated) - len(outdated_stops) + still_there + repairs
        limit = wanted if stop_first else wanted + _surge(record.spec)
        lacking = min(lacking, limit - occupied)
    taken = set(filled)
    if stop_first and written_volumes(record.spec):
        # Two allocations in one slot would share a volume, and a slot beyond `wanted` has a different one.
        leaving = [one for one in replicas.stopping if not _is_terminal(situation.statuses.get(one.id))]
        taken |= {one.slot for one in (*replicas.outdated, *leaving)}
        free = (slot for slot in range(wanted) if slot not in taken)
        return tuple(slot for slot, _ in zip(free, range(max(0, lacking)), strict=False)), ""
    free = (slot for slot in range(wanted + len(taken)) if slot not in taken)
    return tuple(slot for slot, _ in zip(free, range(max(0, lacking)), strict=False)), ""


def _surge(spec: ServiceSpec) -> int:
    """Return the allowed surge, or one if the rollout could otherwise make no progress."""
    return spec.deploy.max_surge if spec.deploy.max_surge or spec.deploy.max_unavailable else 1


def pending_prerequisite(record: ServiceRecord) -> UnmetDependency | None:
    """Return the service that must complete before the latest revision can start, if any."""
    other = record.rollout.waits_for
    if other is None:
        return None
    is_over = record.rollout.state is RolloutState.FAILED
    return UnmetDependency(
        other, record.rollout.message if is_over else f"waiting for {display_name(other)} to be completed"
    )


def unmet_dependency(situation: SchedulingContext, record: ServiceRecord) -> UnmetDependency | None:
    """Return the first unmet dependency. As in Compose, they order only the start, not later replacements."""
    if (ahead := run_ahead_of(situation.state, situation.statuses, record)) is not None:
        return UnmetDependency(ahead, f"waiting for {display_name(ahead)} to end, because runs may not overlap")
    if not record.spec.is_job and _has_started(situation, record):
        return None
    for dependency in record.spec.depends_on:
        needed = type(record.id)(f"{record.spec.project}/{dependency.service}")
        other = situation.state.services.get(needed)
        if not dependency.is_required and (other is None or _will_not_come(situation, other)):
            continue
        if other is None:
            return UnmetDependency(needed, f"waiting for {dependency.service}, which does not exist")
        seen = [
            (one.slot, status)
            for one in situation.copies.get(needed, ())
            if one.template == other.current.template
            and one.desired is DesiredStatus.RUNNING
            and (status := situation.statuses.get(one.id)) is not None
        ]
        results = recorded_results(other)
        completed = {one.slot for one in results if one.phase is Phase.COMPLETED}
        completed |= {slot for slot, one in seen if one.phase is Phase.COMPLETED}
        ready = len(completed) + sum(is_ready(one) and slot not in completed for slot, one in seen)
        has_started = any(one.phase is Phase.RUNNING or has_finished(one, other.spec) for _, one in seen)
        has_started |= bool(results) and other.spec.restart.may_finish
        met = {
            DependencyCondition.STARTED: has_started or bool(completed),
            DependencyCondition.HEALTHY: ready >= max(1, other.replicas),
            DependencyCondition.COMPLETED: len(completed) >= max(1, other.replicas),
        }
        if not met[dependency.condition]:
            return UnmetDependency(needed, f"waiting for {display_name(needed)} to be {dependency.condition.value}")
    return None


def _has_started(situation: SchedulingContext, record: ServiceRecord) -> bool:
    """Return whether the current template has been rolled out, so that any new replica is a replacement."""
    rollout = record.rollout
    is_placed = any(one.desired is DesiredStatus.RUNNING for one in situation.copies.get(record.id, ()))
    if rollout.state is RolloutState.COMPLETED:
        moves = situation.state.volume_moves.values()
        is_moved = any(service == record.id for one in moves for service, _ in one.restarts)
        may_have_slept = record.spec.scale is not None and record.spec.scale.may_sleep
        return is_placed or is_moved or (rollout.healthy > 0 and not may_have_slept and not record.results)
    return is_placed and rollout.base is not None and record.base is None and rollout.base != rollout.revision


def _will_not_come(situation: SchedulingContext, record: ServiceRecord) -> bool:
    statuses = (situation.statuses.get(one.id) for one in situation.copies.get(record.id, ()))
    is_unhealthy = any(status is not None and status.health is Health.UNHEALTHY for status in statuses)
    return is_unhealthy or not record.replicas or record.rollout.state is RolloutState.FAILED


def next_healthy_at(
    situation: SchedulingContext, record: ServiceRecord, kept: list[Allocation], spec: ServiceSpec | None = None
) -> WallMs | None:
    """Return when the next ready allocation becomes healthy. `spec` is that of `kept`, by default the latest."""
    spec = spec or record.spec
    if is_healthy_on_completion(spec):
        return None
    needed_ms = healthy_after_ms(spec)
    pending = [
        WallMs(status.ready_since_ms + needed_ms)
        for one in kept
        if (status := situation.statuses.get(one.id)) is not None
        and status.is_ready
        and status.ready_since_ms is not None
    ]
    return min((at for at in pending if at > situation.now_ms), default=None)
