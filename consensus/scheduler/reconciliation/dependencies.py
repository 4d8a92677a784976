"""Find what a service has to wait for before its replicas start."""

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.job_results import recorded_results
from consensus.scheduler.reconciliation.allocation_health import has_finished, is_ready
from consensus.scheduler.run_overlap import run_ahead_of
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import group_of_service
from orca.model.ids import ServiceId, ServiceName, display_name, service_id
from orca.model.replicas.allocation import DesiredStatus, Health, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB
from orca.model.spec.service import DependencyCondition, DependencySpec


class UnmetDependency(msgspec.Struct, frozen=True):
    """An unmet dependency and its description."""

    service: ServiceId
    reason: str


def pending_prerequisite(record: ServiceRecord) -> UnmetDependency | None:
    """Return the service that must complete before the latest revision can start, if any."""
    other = record.rollout.waits_for
    if other is None:
        return None
    is_over = record.rollout.state is RolloutState.FAILED
    return UnmetDependency(
        other, record.rollout.message if is_over else f"waiting for {display_name(other)} to be completed"
    )


def dependencies_of(state: ClusterState, record: ServiceRecord) -> tuple[DependencySpec, ...]:
    """Return what `record` depends on. A pre-deploy job needs the same as the service that waits for it."""
    name = record.spec.labels.get(DEPLOY_JOB)
    parent = None if name is None else state.services.get(service_id(record.spec.project, ServiceName(name)))
    return (parent if parent is not None and parent.rollout.waits_for == record.id else record).spec.depends_on


def unmet_dependency(situation: SchedulingContext, record: ServiceRecord) -> UnmetDependency | None:
    """Return the first unmet dependency. As in Compose, they order only the start, not later replacements."""
    if (ahead := run_ahead_of(situation.state, situation.statuses, record)) is not None:
        return UnmetDependency(ahead, f"waiting for {display_name(ahead)} to end, because runs may not overlap")
    if not record.spec.is_job and _has_started(situation, record):
        return None
    return awaited_dependency(situation, record)


def awaited_dependency(situation: SchedulingContext, record: ServiceRecord) -> UnmetDependency | None:
    """Return the first dependency of `record` that does not meet its condition now."""
    for dependency in _with_those_of_one_shots(situation, record):
        needed = type(record.id)(f"{record.spec.project}/{dependency.service}")
        other = situation.state.services.get(needed)
        if not dependency.is_required and (other is None or _will_not_come(situation, other)):
            continue
        if other is None:
            return UnmetDependency(needed, f"waiting for {dependency.service}, which does not exist")
        # A dependency that waits for this very job serves it with its old replicas.
        revision = other.base if other.base is not None and record.id in other.rollout.awaited else other.current
        seen = [
            (one.slot, status)
            for one in situation.allocations.get(needed, ())
            if one.template == revision.template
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
        if (group := group_of_service(situation.state, needed)) is not None:  # it works without some of its replicas
            is_up = any(status.node == group.owner and is_ready(status) for _, status in seen)
            is_writable = group.accepts_writes(situation.statuses.get, situation.places.sites)
            met[DependencyCondition.HEALTHY] = is_up and is_writable
        if not met[dependency.condition]:
            return UnmetDependency(needed, f"waiting for {display_name(needed)} to be {dependency.condition.value}")
    return None


def _with_those_of_one_shots(situation: SchedulingContext, record: ServiceRecord) -> list[DependencySpec]:
    """Return the dependencies of `record`, and those of its finished one-shots that are starting just now.

    A migration does not run again with its database, but an app that depends only on the migration still starts last.
    """
    services, project = situation.state.services, record.spec.project
    dependencies = list(dependencies_of(situation.state, record))
    pending = [dependency.service for dependency in dependencies]
    seen = {record.spec.name, *pending}
    while pending:
        one_shot = services.get(service_id(project, pending.pop()))
        if one_shot is None or not recorded_results(one_shot):
            continue
        for dependency in one_shot.spec.depends_on:
            other = services.get(service_id(project, dependency.service))
            if other is None or dependency.service in seen:
                continue
            seen.add(dependency.service)
            pending.append(dependency.service)
            if other.replicas and other.rollout.state is RolloutState.PROGRESSING:
                dependencies.append(dependency)
    return dependencies


def _has_started(situation: SchedulingContext, record: ServiceRecord) -> bool:
    """Return whether the current template has been rolled out, so that any new replica is a replacement."""
    rollout = record.rollout
    is_placed = any(one.desired is DesiredStatus.RUNNING for one in situation.allocations.get(record.id, ()))
    if rollout.state is RolloutState.COMPLETED:
        moves = situation.state.volume_moves.values()
        is_moved = any(service == record.id for one in moves for service, _ in one.restarts)
        may_have_slept = record.spec.scale is not None and record.spec.scale.may_sleep
        return is_placed or is_moved or (rollout.healthy > 0 and not may_have_slept and not record.results)
    return is_placed and rollout.base is not None and record.base is None and rollout.base != rollout.revision


def _will_not_come(situation: SchedulingContext, record: ServiceRecord) -> bool:
    statuses = (situation.statuses.get(one.id) for one in situation.allocations.get(record.id, ()))
    is_unhealthy = any(status is not None and status.health is Health.UNHEALTHY for status in statuses)
    return is_unhealthy or not record.replicas or record.rollout.state is RolloutState.FAILED
