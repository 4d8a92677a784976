"""Reconcile one service: find the allocations to place, stop and forget."""

import msgspec

from consensus.scheduler.context import SchedulingContext, earliest, next_change
from consensus.scheduler.job_results import Statuses, recorded_results
from consensus.scheduler.reconciliation.allocation_classes import (
    ClassifiedAllocations,
    classify_allocations,
    most_useful,
    usefulness,
)
from consensus.scheduler.reconciliation.allocation_health import is_healthy, is_terminal, never_served, next_healthy_at
from consensus.scheduler.reconciliation.dependencies import UnmetDependency, pending_prerequisite, unmet_dependency
from consensus.scheduler.reconciliation.restarts import Restarts, find_restarts
from consensus.scheduler.reconciliation.rollout_pacing import early_replacements, is_promising
from consensus.scheduler.reconciliation.serving_repair import repair_serving, restorable, undo_early_stops
from consensus.scheduler.reconciliation.staged_rollout import Stage, desired_new_replicas, keeps_old_until_ms, stage_of
from consensus.scheduler.reconciliation.update_order import allowed_surge, effective_order
from consensus.scheduler.serving_revision import expected_slots, serving_revision
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import GroupRecord
from consensus.state.records.services import RevisionRecord
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation, AllocationStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.units import WallMs
from orca.model.volumes.storage import written_volumes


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
    base_targets: dict[int, NodeId] = {}
    """Like `better`, for `base_slots`."""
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
    group: GroupRecord | None = None
    """The changed group of a replicated database."""


def reconcile(situation: SchedulingContext, record: ServiceRecord) -> ReconcileResult:
    """Return the changes that `record` needs, following the rules in the package docstring."""
    statuses, now_ms = situation.statuses, situation.now_ms
    replicas = classify_allocations(situation, record)
    forgets = tuple(one.id for one in replicas.stopping if is_terminal(statuses.get(one.id)))
    wanted = desired_new_replicas(record)
    ended = {} if record.is_staged else {one.slot: one.phase for one in recorded_results(record)}
    present = {one.slot for one in replicas.current}
    vacant = [slot for slot in ended if slot not in present]  # their allocations are gone, but are not replaced
    kept, surplus = most_useful(situation, record, replicas.current, wanted - len(vacant))
    healthy = sum(ended[slot] is Phase.COMPLETED for slot in vacant) + sum(
        ended.get(one.slot) is Phase.COMPLETED or is_healthy(statuses.get(one.id), record.spec, now_ms) for one in kept
    )
    is_unplaced = not kept and wanted > len(vacant)
    wait = pending_prerequisite(record) or (unmet_dependency(situation, record) if is_unplaced else None)
    replaced = (replica for replica in (*replicas.stopping, *replicas.outdated) if replica.id not in replicas.movers)
    restarts = find_restarts(situation, record, replaced)
    stage = stage_of(
        record, replicas.outdated, frozenset(replicas.movers), lambda one: is_terminal(statuses.get(one.id))
    )
    if stage is not None:
        staged = _reconcile_staged(situation, record, replicas, stage, kept, surplus, wait)
        return msgspec.structs.replace(
            staged,
            slots=_without_slots(staged.slots, restarts.slots),
            changes_at_ms=earliest(staged.changes_at_ms, restarts.wake_at_ms),
        )
    keeps_old = _keeps_old(situation, record)
    repair = repair_serving(situation, record, replicas, healthy, is_waiting=wait is not None)
    if not (repair.slots or repair.stops):
        undone = undo_early_stops(situation, record, replicas, kept, healthy)
        repair = msgspec.structs.replace(repair, slots=undone.slots, stops=undone.stops)
    if record.is_restarting:  # the earlier revision would need the same containers
        repair = msgspec.structs.replace(repair, slots=_without_slots(repair.slots, restarts.slots))
    outdated_stops = list(repair.stops)
    if not keeps_old and not outdated_stops and not repair.is_moving:
        early = early_replacements(record, kept, statuses, healthy, can_restore=restorable(record) is not None)
        is_waiting = wait is not None or bool(restarts.blocked)
        outdated_stops = _outdated_stops(situation, record, replicas, restarts, healthy, early, is_waiting=is_waiting)
    filled = {*vacant, *(one.slot for one in kept)}
    slots, blocked = _missing_slots(situation, record, replicas, restarts, filled, outdated_stops, len(repair.slots))
    if wait is not None and not blocked:
        slots, blocked = (), wait.reason
    moves = {one.slot: one.moves_to for one in replicas.outdated if one.moves_to is not None}
    is_between_steps = not (slots or outdated_stops) and any(is_promising(statuses.get(one.id)) for one in kept)
    return ReconcileResult(
        slots=slots,
        base=record.base if repair.slots else None,
        base_slots=repair.slots,
        base_targets=moves,
        stops=tuple(one.id for one in (*replicas.spent, *surplus, *outdated_stops)),
        forgets=() if is_between_steps else forgets,
        is_between_steps=is_between_steps,
        healthy=healthy,
        is_settled=len(kept) + len(vacant) == healthy == wanted and (keeps_old or not replicas.outdated),
        blocked=blocked or restarts.blocked,
        awaits=wait.service if wait is not None else None,
        matures_at_ms=next_healthy_at(situation, record, kept),
        changes_at_ms=earliest(
            next_change(situation, record), _old_kept_until(situation, record), repair.wake_at_ms, restarts.wake_at_ms
        ),
        is_moving=replicas.is_moving,
        better={one.slot: one.node for one in record.rollout.upcoming} | moves,
    )


def _without_slots(slots: tuple[int, ...], taken: set[int]) -> tuple[int, ...]:
    return tuple(slot for slot in slots if slot not in taken)


def _is_frozen(record: ServiceRecord, replicas: ClassifiedAllocations) -> bool:
    """Return whether a failed revision would replace another one if the rollout went on."""
    return record.rollout.state is RolloutState.FAILED and any(
        one.template != record.current.template for one in replicas.outdated
    )


def _reconcile_staged(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: ClassifiedAllocations,
    stage: Stage,
    kept: list[Allocation],
    surplus: list[Allocation],
    wait: UnmetDependency | None,
) -> ReconcileResult:
    """Reconcile a staged rollout: place the new revision's share and keep the base at full count."""
    statuses, now_ms = situation.statuses, situation.now_ms
    wanted = desired_new_replicas(record)
    well = {one.id for one in kept if is_healthy(statuses.get(one.id), record.spec, now_ms)}
    base = sorted(stage.staying, key=lambda one: usefulness(one, stage.base.spec, situation))
    serving = sum(is_healthy(statuses.get(one.id), stage.base.spec, now_ms) for one in base[: record.replicas])
    stays = max(0, record.replicas - serving)
    useful = [one for one in stage.others if not _is_useless(statuses.get(one.id))]
    useful.sort(key=lambda one: usefulness(one, stage.base.spec, situation))
    useless = [one for one in stage.others if _is_useless(statuses.get(one.id))]
    stops = [*replicas.spent, *surplus, *useless, *useful[stays:], *base[record.replicas :]]
    # Allocations that serve in place of the base count towards the surge limit.
    room = record.replicas + max(1, record.spec.deploy.max_surge) - len(stage.staying) - len(useful[:stays])
    missing = stage.free_slots(record.replicas)
    if UpdateOrder.STOP_FIRST in {effective_order(record.spec), effective_order(stage.base.spec)}:
        # Only while waiting for a pre-deploy job: the base starts only in slots where nothing runs or is stopping.
        beside = [one for one in (*replicas.stopping, *stops) if not is_terminal(statuses.get(one.id))]
        beside += useful[:stays]
        room = record.replicas - len(stage.staying) - len(beside)
        missing = tuple(slot for slot in missing if all(one.slot != slot for one in beside))
        if written_volumes(stage.base.spec):
            placed, is_whole = situation.allocations[record.id], record.rollout.is_base_intact
            expected = expected_slots(record, stage.base, placed, is_whole=False)
            missing = tuple(slot for slot in missing if is_whole or slot in expected)
    missing = missing[: max(0, room)]
    is_frozen = record.rollout.is_paused or record.rollout.state is RolloutState.FAILED
    taken = {one.slot for one in kept}
    slots = tuple(slot for slot in range(wanted + len(taken)) if slot not in taken)[: wanted - len(kept)]
    return ReconcileResult(
        slots=() if is_frozen or wait is not None or useful[:stays] else slots,
        base=stage.base,
        base_slots=missing,
        stops=tuple(one.id for one in stops),
        forgets=tuple(one.id for one in replicas.stopping if is_terminal(statuses.get(one.id))),
        healthy=len(well),
        is_awaiting=len(kept) == len(well) == wanted,
        blocked="" if wait is None else wait.reason,
        awaits=None if wait is None else wait.service,
        matures_at_ms=earliest(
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


def leftovers(state: ClusterState, statuses: Statuses) -> tuple[AllocationId, ...]:
    """Return the terminated allocations of removed services."""
    gone = [service for service in state.removed if service not in state.services]
    return tuple(
        one.id
        for service in sorted(gone)
        for one in state.allocation_table.of_service(service).values()
        if is_terminal(statuses.get(one.id))
    )


def _is_useless(status: AllocationStatus | None) -> bool:
    return is_terminal(status) or never_served(status)


def _outdated_stops(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: ClassifiedAllocations,
    restarts: Restarts,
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
    if (base := serving_revision(record)) is not None:
        # This revision has worked. Its replica may only be starting, as after a reboot, and would not be brought back.
        useless = [one for one in useless if one.template != base.template]
    serving = [one for one in outdated if one not in useless]
    unavailable = record.spec.deploy.max_unavailable
    restarting = {replica.id for replica in restarts.running}
    is_restart = bool(restarting) and all(replica.id in restarting for replica in serving)
    if is_restart or effective_order(record.spec) is UpdateOrder.STOP_FIRST:
        unavailable = max(1, unavailable)
    elif record.spec.deploy.max_surge and all(one.moves_to is not None for one in outdated):
        unavailable = 0  # a move that nobody waits for costs no capacity
    if is_waiting:
        # No replacement can start yet, so stopping an old allocation would only reduce capacity.
        unavailable = 0
    keep = max(0, record.replicas - unavailable - healthy - (len(replicas.outdated) - len(outdated)))
    keep = max(keep - early, 0 if healthy else min(keep, 1))
    serving.sort(key=lambda one: usefulness(one, record.spec, situation))
    return useless + serving[keep:]


def _missing_slots(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: ClassifiedAllocations,
    restarts: Restarts,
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
        still_there = sum(not is_terminal(situation.statuses.get(one.id)) for one in leaving)
        occupied = len(filled) + len(replicas.outdated) - len(outdated_stops) + still_there + repairs
        limit = wanted if stop_first else wanted + allowed_surge(record.spec)
        lacking = min(lacking, limit - occupied)
    taken = set(filled)
    if stop_first:
        # Two allocations in one slot would share a volume or their own files, and a slot beyond `wanted` has others.
        leaving = [one for one in replicas.stopping if not is_terminal(situation.statuses.get(one.id))]
        taken |= {one.slot for one in (*replicas.outdated, *leaving)} | restarts.slots
        free = (slot for slot in range(wanted) if slot not in taken)
        return tuple(slot for slot, _ in zip(free, range(max(0, lacking)), strict=False)), ""
    empty = tuple(slot for slot in range(wanted) if slot not in taken)[: wanted - len(filled)]
    return _without_slots(empty, restarts.slots)[: max(0, lacking)], ""
