"""Plan replicas of the old revision during an update, by the rules of `serving_revision` and `rollout_pacing`."""

from consensus.scheduler.context import SchedulingContext, earliest
from consensus.scheduler.reconciliation.allocation_classes import ClassifiedAllocations, usefulness
from consensus.scheduler.reconciliation.allocation_health import is_healthy, is_terminal, next_healthy_at
from consensus.scheduler.reconciliation.rollout_pacing import restore_replaced
from consensus.scheduler.reconciliation.update_order import (
    allowed_surge,
    effective_order,
    is_interchangeable,
    may_run_on_two_hosts,
)
from consensus.scheduler.serving_revision import Repair, duplicates, expected_slots, serving_revision
from consensus.state.cluster import ServiceRecord
from consensus.state.records.services import RevisionRecord
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.volumes.storage import written_volumes


def repair_serving(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: ClassifiedAllocations,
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
    placed = situation.allocations[record.id]
    is_whole = is_waiting and record.rollout.is_base_intact
    old = [one for one in replicas.outdated if one.template == base.template]
    evicted = {one.id for one in old if one.id in replicas.movers and situation.places.is_evicted(record, one)}
    may_overlap = not stop_first or may_run_on_two_hosts(base.spec)
    if is_held and may_overlap:
        evicted |= {one.id for one in old if one.id in replicas.movers and one.moves_to is not None}
        evicted |= {one.id for one in old if situation.colocation.return_target(base.spec, one) is not None}
    old.sort(key=lambda one: (one.id in evicted, usefulness(one, base.spec, situation)))
    stops = duplicates(
        old, lambda one: not may_overlap or is_healthy(statuses.get(one.id), base.spec, situation.now_ms)
    )
    if not stop_first:  # a duplicate keeps running while it covers for another slot
        serving = [one for one in old if (status := statuses.get(one.id)) is not None and status.is_ready]
        spare = [one for one in stops if one in serving][: max(0, len(serving) + healthy - record.replicas)]
        stops = [one for one in stops if one not in serving or one in spare]
    taken = {one.slot for one in old if one.id not in evicted} | {one.slot for one in stops}
    room = record.replicas - healthy - len(taken) - (0 if is_held else record.spec.deploy.max_unavailable)
    if stop_first:
        stops += [one for one in old if is_whole and not may_overlap and one.id in evicted and one not in stops]
        beside = [*replicas.current, *replicas.spent]
        beside += [one for one in replicas.outdated if not (may_overlap and one.id in evicted)]
        beside += [one for one in replicas.stopping if not is_terminal(statuses.get(one.id))]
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
        wake_at_ms=earliest(
            next_healthy_at(situation, record, old, base.spec),
            situation.colocation.next_stable_at_ms() if may_return else None,
        ),
    )


def restorable(record: ServiceRecord) -> RevisionRecord | None:
    """Return the revision that the update replaces, if a replica of it can be brought back once it has stopped."""
    if record.rollout.promoted_at_ms is not None or record.is_restarting:
        return None
    base = serving_revision(record)
    return base if base is not None and is_interchangeable(base.spec) and is_interchangeable(record.spec) else None


def undo_early_stops(
    situation: SchedulingContext,
    record: ServiceRecord,
    replicas: ClassifiedAllocations,
    kept: list[Allocation],
    healthy: int,
) -> Repair:
    """Bring back the old replicas that made way for one that then crashed; see `rollout_pacing`."""
    base, statuses = restorable(record), situation.statuses
    if base is None or any(one.template == base.template for one in record.results):
        return Repair()
    unhealthy = [one for one in kept if not is_healthy(statuses.get(one.id), record.spec, situation.now_ms)]
    return restore_replaced(
        record,
        base,
        statuses,
        unhealthy=unhealthy,
        old=replicas.outdated,
        healthy=healthy,
        surge=allowed_surge(record.spec),
    )
