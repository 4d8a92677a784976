"""Apply the scheduler's plans, or reject stale ones."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import CommitPlan, RolloutUpdate
from consensus.state.handlers.deploys.automatic_rollback import auto_rollback, settle_rollout
from consensus.state.handlers.deploys.releases import with_completed_release
from consensus.state.handlers.failover import end_failover_group, put_failover_group
from consensus.state.handlers.postgres import dissolve_group, put_group
from consensus.state.handlers.results_and_validation import NOTHING, CommandRejected, HandlerResult, touch_plans
from consensus.state.handlers.services import promote
from consensus.state.handlers.volumes.locations import settle_volumes
from consensus.state.queries.kept_containers import record_kept_containers
from consensus.state.queries.services.host_ties import settle_home
from consensus.state.queries.services.succession import remember_nodes
from consensus.state.queries.volume_transfers import barred_nodes
from consensus.state.queries.volumes.locations import has_home_elsewhere
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import StateRevision
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.units import WallMs, is_in_future
from orca.model.volumes.storage import local_volumes


def apply_plan(state: ClusterState, at: StateRevision, plan: CommitPlan) -> HandlerResult:
    """Apply a plan atomically; reject it if it is stale or inconsistent with the state."""
    _check(state, plan)
    forgotten = [state.allocations[allocation] for allocation in plan.forgets]
    remember_nodes(state, forgotten)
    for placement in plan.placements:
        state.allocations[placement.id] = placement
        settle_volumes(state, placement)
        settle_home(state, placement)
        _retire_base(state, placement)
    for allocation in (*plan.stops, *(one.allocation for one in plan.evictions)):
        one = state.allocations[allocation]
        state.allocations[allocation] = msgspec.structs.replace(one, desired=DesiredStatus.STOPPED)
    for move in plan.moves:
        one = state.allocations[move.allocation]
        state.allocations[one.id] = msgspec.structs.replace(one, moves_to=move.node)
    is_repair = state.schema >= SchemaChange.HOST_HOMES and state.settings.rebalancing is Rebalancing.NEVER
    if (plan.moves and not is_repair) or plan.is_balanced:
        settings = msgspec.structs.replace(state.settings, is_moving=not plan.is_balanced, moved_at_ms=plan.at_ms)
        if plan.is_balanced and settings.rebalancing is Rebalancing.ONCE:
            settings = msgspec.structs.replace(settings, rebalancing=Rebalancing.NEVER)
        state.settings = settings
    for allocation in dict.fromkeys(plan.forgets):
        del state.allocations[allocation]
    record_kept_containers(state, forgotten, plan.placements, plan.at_ms)
    for service, results in plan.results.items():
        if service in state.services:
            state.services[service] = msgspec.structs.replace(state.services[service], results=results)
    _update_hostnames(state, plan)
    _update_groups(state, plan)
    _update_upcoming(state, plan)
    for update in plan.rollouts:
        _update_rollout(state, update, plan.at_ms)
    forget_removed(state)
    touch_plans(state, at)
    return NOTHING


def _check(state: ClusterState, plan: CommitPlan) -> None:
    if not state.plan_revision <= plan.base <= state.revision:
        raise CommandRejected(
            "conflict",
            f"stale plan: based on revision {plan.base}, but its inputs changed at {state.plan_revision} and the "
            f"state is at {state.revision}",
        )
    if len({placement.id for placement in plan.placements}) != len(plan.placements):
        raise CommandRejected("conflict", "the plan places two allocations with the same ID")
    for placement in plan.placements:
        record = state.services.get(placement.service)
        revision = None if record is None else record.find(placement.revision)
        if revision is None or revision.template != placement.template or placement.id in state.allocations:
            raise CommandRejected(
                "conflict", f"the plan places an invalid allocation {placement.id} of {placement.service}"
            )
        if placement.node in state.revoked:
            raise CommandRejected("conflict", f"the plan places {placement.id} on {placement.node}, which was removed")
        for volume in local_volumes(revision.spec, placement.slot):
            if reason := barred_nodes(state, volume.id).get(placement.node):
                raise CommandRejected(
                    "conflict", f"the plan places {placement.id} on {placement.node}, which {reason} ({volume.label})"
                )
        if state.schema >= SchemaChange.VOLUME_IDENTITY and has_home_elsewhere(state, placement, revision.spec):
            raise CommandRejected("conflict", f"the plan places {placement.id} on {placement.node}, away from its data")
    for allocation in (
        *plan.stops,
        *plan.forgets,
        *(one.allocation for one in plan.evictions),
        *(one.allocation for one in plan.moves),
    ):
        if allocation not in state.allocations:
            raise CommandRejected("conflict", f"the plan refers to {allocation}, which does not exist")


def _retire_base(state: ClusterState, placement: Allocation) -> None:
    record = state.services[placement.service]
    if record.rollout.is_base_intact and record.base is not None and placement.template != record.base.template:
        rollout = msgspec.structs.replace(record.rollout, is_base_intact=False)
        state.services[record.id] = msgspec.structs.replace(record, rollout=rollout)


def _update_hostnames(state: ClusterState, plan: CommitPlan) -> None:
    for service, hostnames in plan.hostnames.items():
        if service in state.services:
            state.data_settings[service] = msgspec.structs.replace(state.data_settings_of(service), hostnames=hostnames)


def _update_groups(state: ClusterState, plan: CommitPlan) -> None:
    for service, group in plan.postgres.items():
        if group is not None:
            put_group(state, service, group, plan.at_ms)
        elif service in state.postgres:
            dissolve_group(state, service, state.postgres[service].primary, plan.at_ms)
    for project, pool in plan.failover.items():
        if pool is not None:
            put_failover_group(state, pool, plan.at_ms)
        elif project in state.failover:
            end_failover_group(state, project, plan.at_ms)


def _update_upcoming(state: ClusterState, plan: CommitPlan) -> None:
    """Add the plan's upcoming replicas to their rollouts, and drop those whose slot it fills."""
    for service in dict.fromkeys(one.service for one in plan.placements):
        record = state.services[service]
        if not (record.rollout.upcoming or plan.upcoming):
            continue
        current = (service, record.current.revision)
        filled = {one.slot for one in plan.placements if (one.service, one.revision) == current}
        added = (one for one in plan.upcoming if (one.service, one.revision) == current)
        upcoming = tuple(one for one in (*record.rollout.upcoming, *added) if one.slot not in filled)
        rollout = msgspec.structs.replace(record.rollout, upcoming=upcoming)
        state.services[service] = msgspec.structs.replace(record, rollout=rollout)


def _update_rollout(state: ClusterState, update: RolloutUpdate, at_ms: WallMs) -> None:
    record = state.services.get(update.service)
    if record is None or record.current.revision != update.revision:
        return
    if update.promotes:
        promote(state, record, at_ms)
        return
    is_complete = update.state is RolloutState.COMPLETED
    rollout = msgspec.structs.replace(
        record.rollout,
        state=update.state,
        healthy=update.healthy,
        deadline_at_ms=update.deadline_at_ms,
        message=update.message or (record.rollout.message if record.rollout.is_way_back else ""),
        ended_at_ms=None if update.state is RolloutState.PROGRESSING else at_ms,
        is_paused=record.rollout.is_paused and not is_complete,
        upcoming=record.rollout.upcoming if update.state is RolloutState.PROGRESSING else (),
    )
    if state.schema >= SchemaChange.FUTURE_TIMES and is_in_future(rollout.started_at_ms, at_ms):
        rollout = msgspec.structs.replace(rollout, started_at_ms=at_ms)
    changed = msgspec.structs.replace(record, rollout=rollout)
    changed = state.services[record.id] = with_completed_release(changed, at_ms) if is_complete else changed
    settle_rollout(state, changed, at_ms)
    is_later_exit = record.spec.restart.may_finish and record.rollout.state is RolloutState.COMPLETED
    if update.state is RolloutState.FAILED and not is_later_exit:
        auto_rollback(state, changed, update.message, at_ms)


def forget_removed(state: ClusterState) -> None:
    """Drop the revisions of removed services that no allocation needs any more."""
    if not state.removed:
        return
    for service, removed in list(state.removed.items()):
        used = {one.revision for one in state.allocation_table.of_service(service).values()}
        record = state.services.get(service)
        # Keep the latest, so that a recreated service continues its numbering.
        last = removed.revisions[-1] if record is None else None
        kept = tuple(one for one in removed.revisions if one.revision in used or one is last)
        if used and kept:
            state.removed[service] = msgspec.structs.replace(removed, revisions=kept)
        else:
            del state.removed[service]
