"""Record the release that a deploy creates, and hold its services until its pre-deploy jobs have succeeded."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import PutServices
from consensus.state.handlers.deploys.jobs import BEFORE, is_job_awaited, job_id, set_waits
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.services.releases import followers_of, next_release, reachable, services_of
from consensus.state.records.services import ReleaseRecord, ReleaseStamp, ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ProjectName, ServiceId, service_id
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import DependencyCondition
from orca.model.units import WallMs

_REMOVED_KEPT: Final = 10


def begin_releases(
    state: ClusterState,
    command: PutServices,
    before: Mapping[ServiceId, ServiceRecord | None],
    changes: Sequence[ServiceChange],
) -> None:
    """Start a release in each project that a deploy has changed. `before` has the earlier records of its services."""
    if state.schema < SchemaChange.RELEASES:
        return
    changed = {change.service for change in changes if change.action in {ChangeAction.CREATE, ChangeAction.UPDATE}}
    removed = [change.service for change in changes if change.action is ChangeAction.REMOVE]
    named = (entry.spec.project for entry in command.entries if not is_run(entry.spec))
    for project in dict.fromkeys((*named, *command.prune_projects)):
        services = services_of(state, project)
        own = [record.id for record in services if record.id in changed]
        pruned = tuple(service for service in removed if service.startswith(f"{project}/"))
        if services and (own or pruned):
            number = next_release(state, project)
            state.releases[project] = ReleaseRecord(number=number, removed=pruned[:_REMOVED_KEPT])
            idle = [service for service in own if _was_idle(before.get(service))]
            stamp_revisions(state, own, number, command.build_contexts, idle)
            _hold_followers(state, project, own, before)


def _was_idle(record: ServiceRecord | None) -> bool:
    """Return whether a service was stopped, or had only a revision that was still held."""
    return record is not None and (record.is_stopped or (record.rollout.waits_for is not None and record.base is None))


def stamp_revisions(
    state: ClusterState,
    services: Iterable[ServiceId],
    number: int,
    contexts: Mapping[ServiceId, tuple[str, ...]],
    idle: Collection[ServiceId] = (),
) -> None:
    """Assign the current revisions of `services` to release `number`. Undoing it stops those that were `idle`."""
    for service in services:
        record = state.services[service]
        *earlier, current = record.revisions
        inherited = () if current.release is None else current.release.contexts
        previous = None if service in idle or not earlier else record.rollout.base or earlier[-1].revision
        stamp = ReleaseStamp(number=number, previous=previous, contexts=contexts.get(service, inherited))
        state.services[service] = replace(record, revisions=(*earlier, replace(current, release=stamp)))


def with_completed_release(record: ServiceRecord, at_ms: WallMs) -> ServiceRecord:
    """Return `record` once its rollout has completed. Scaling or a restart may have continued that of a deploy."""
    stamp = record.current.release
    if stamp is None or stamp.completed_at_ms is not None or record.is_stopped:
        return record
    completed = replace(stamp, completed_at_ms=at_ms)
    revisions = (replace(one, release=completed) if one.release == stamp else one for one in record.revisions)
    return replace(record, revisions=tuple(revisions))


def forget_empty_project(state: ClusterState, project: ProjectName) -> None:
    """Drop the release of a project that has no service left. The numbers go on while earlier ones can be restored."""
    if former_revisions(state, project):
        return
    if project in state.releases and all(record.spec.project != project for record in state.services.values()):
        del state.releases[project]


def _hold_followers(
    state: ClusterState,
    project: ProjectName,
    changed: Collection[ServiceId],
    before: Mapping[ServiceId, ServiceRecord | None],
) -> None:
    services = services_of(state, project)
    owners = [record for record in services if is_job_awaited(state, job_id(record.spec, BEFORE))]
    if not owners:
        return
    starting = {service for service in changed if _has_new_workload(state, service, before.get(service))}
    waits = _wait_graph(services, owners)
    for owner in owners:
        pending = [record.id for record in followers_of(owner, services) if record.id in starting]
        # Holding one of the job's dependencies may allow holding another, behind it.
        while held := {service for service in pending if _hold(state, waits, owner, state.services[service])}:
            pending = [service for service in pending if service not in held]


def _has_new_workload(state: ClusterState, service: ServiceId, before: ServiceRecord | None) -> bool:
    template = state.services[service].current.template
    if before is not None and before.current.template == template and before.rollout.waits_for is None:
        return before.is_stopped
    replicas = state.allocations_of(service)
    return not any(replica.template == template and replica.desired is DesiredStatus.RUNNING for replica in replicas)


def _wait_graph(services: Iterable[ServiceRecord], owners: Iterable[ServiceRecord]) -> dict[ServiceId, set[ServiceId]]:
    """Return what each service, and the pre-deploy job of each of `owners`, needs before it can start."""

    def prerequisites(record: ServiceRecord) -> set[ServiceId]:
        names = (*(dependency.service for dependency in record.spec.depends_on), *record.spec.placement.beside)
        return {service_id(record.spec.project, name) for name in names}

    waits = {record.id: prerequisites(record) | set(record.rollout.awaited) for record in services}
    for owner in owners:
        job = job_id(owner.spec, BEFORE)
        waits[job] = {service for service in prerequisites(owner) if job not in waits.get(service, ())}
    return waits


def _hold(
    state: ClusterState, waits: dict[ServiceId, set[ServiceId]], owner: ServiceRecord, follower: ServiceRecord
) -> bool:
    """Make `follower` wait for the job of `owner`, unless that job needs it first. Return whether it waits."""
    job = job_id(owner.spec, BEFORE)
    needed = waits[job] - {follower.id} if _old_revision_suffices(owner, follower) else waits[job]
    if follower.id in reachable(waits, needed):
        return False
    waits[job] = needed
    waits[follower.id].add(job)
    set_waits(state, follower.id, (*follower.rollout.awaited, job))
    return True


def _old_revision_suffices(owner: ServiceRecord, dependency: ServiceRecord) -> bool:
    """Return whether the job of `owner` can use the replicas that `dependency` has now. Migrations keep their order."""
    must_complete = any(
        wanted.service == dependency.spec.name and wanted.condition is DependencyCondition.COMPLETED
        for wanted in owner.spec.depends_on
    )
    base = dependency.base
    is_serving = base is not None and base.spec.replicas > 0 and dependency.rollout.is_base_intact
    must_run_first = must_complete or dependency.spec.is_job or dependency.spec.deploy.before is not None
    return is_serving and not must_run_first
