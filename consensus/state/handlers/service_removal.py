"""Remove a service, and keep its revisions for as long as a restore may need them."""

from collections.abc import Set
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.deploys.automatic_rollback import settle_rollout
from consensus.state.handlers.deploys.jobs import jobs_of
from consensus.state.handlers.deploys.releases import forget_empty_project
from consensus.state.handlers.following import forget_unfollowed
from consensus.state.handlers.volumes.locations import release_volumes
from consensus.state.queries.backups import running_restore
from consensus.state.queries.restores.former_services import former_services_of, is_restorable
from consensus.state.queries.secrets.pins import pins_of
from consensus.state.queries.services.stop_order import needed_services
from consensus.state.records.restores import FormerService
from consensus.state.records.services import RemovedSpec, ServiceRecord
from consensus.state.records.volumes import DataSettings
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ProjectName, ServiceId
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.restores.views import UNDO_MS
from orca.model.spec.job_derivation import is_run
from orca.model.units import WallMs

FORMER_SERVICES_MAX: Final = 200
"""For each project."""
REMEMBERED_MS: Final = 366 * 86_400_000
"""How long a removal is known after its revisions are gone. Until then, a restore from a backup names what it lacks."""
UNUSED_DATA_SETTINGS_MAX: Final = 1000
"""How many data settings are kept for projects whose volumes are deleted. A backup may still bring those back."""


def remove_service(
    state: ClusterState, service: ServiceId, at_ms: WallMs, *, release: int = 0, needs: Set[ServiceId] | None = None
) -> ServiceChange:
    """Remove a service with its deploy jobs, and stop its replicas. `release` is the deploy that prunes it.

    To remove several, find what each `needs` first: a chain of dependencies may lead through one that is gone by then.
    """
    if needs is None:
        needs = needed_services(state, service)
    jobs_need = {job.id: needed_services(state, job.id) for job in jobs_of(state, state.services[service].spec)}
    record = state.services.pop(service)
    replicas = state.allocations_of(service)
    if not is_run(record.spec) and is_restorable(state, record.spec.project):
        _keep_for_restores(state, record, at_ms, release)
    _keep_data_settings(state, record)
    release_volumes(state, record.spec)
    forget_empty_project(state, record.spec.project)
    forget_unfollowed(state, record.spec.project)
    settle_rollout(state, record, at_ms, is_removed=True)
    for job in jobs_of(state, record.spec):
        remove_service(state, job.id, at_ms, needs=jobs_need.get(job.id))

    if not replicas:
        state.removed.pop(service, None)
    else:
        used = {replica.revision for replica in replicas}
        before = state.removed.get(service)
        all_revisions = (*(() if before is None else before.revisions), *record.revisions)
        kept = tuple(one for one in all_revisions if one.revision in used or one is record.current)
        removed = RemovedSpec(service=service, revisions=kept)
        if state.schema >= SchemaChange.STOP_ORDER:
            removed = replace(removed, created_at_ms=record.created_at_ms, needs=tuple(sorted(needs)))
        state.removed[service] = removed
    for replica in replicas:
        state.allocations[replica.id] = replace(replica, desired=DesiredStatus.STOPPED)
    return ServiceChange(service=service, action=ChangeAction.REMOVE, revision=record.current.revision)


def _keep_data_settings(state: ClusterState, record: ServiceRecord) -> None:
    settings = state.data_settings.pop(record.id, DataSettings())
    settings = replace(settings, has_append_only_file=record.spec.has_append_only_file, open_ports=())
    if settings == DataSettings():
        return
    state.data_settings[record.id] = settings  # the latest removal is last

    with_volumes = {volume.partition("/")[0] for volume in state.volumes}
    removed = [service for service in state.data_settings if service not in state.services]
    unused = [service for service in removed if service.partition("/")[0] not in with_volumes]
    for service in unused[:-UNUSED_DATA_SETTINGS_MAX]:
        del state.data_settings[service]


def _keep_for_restores(state: ClusterState, record: ServiceRecord, at_ms: WallMs, release: int) -> None:
    project = record.spec.project
    group = state.failover.get(project)
    history_ms = 0 if group is None else int(group.settings.history.keep_s * 1000)
    former = FormerService(
        id=record.id,
        created_at_ms=record.created_at_ms,
        removed_at_ms=at_ms,
        stopped_at_ms=record.updated_at_ms if record.is_stopped else None,
        kept_until_ms=WallMs(at_ms + max(history_ms, UNDO_MS)),
        revisions=tuple(replace(revision, secrets=pins_of(state, revision)) for revision in record.revisions),
        release=release,
        approved=record.approved,
        home=record.home,
        has_completed=any(result.phase is Phase.COMPLETED for result in record.results),
    )
    state.former_services[project] = (*former_services_of(state, project), former)[-FORMER_SERVICES_MAX:]


def expire_former_services(state: ClusterState, now_ms: WallMs) -> None:
    """Drop the revisions that have been kept long enough, which frees their images, files and secrets."""
    for project, known in list(state.former_services.items()):
        if running_restore(state, project) is not None:  # it may be about to bring them back
            continue
        remaining = tuple(
            replace(former, revisions=()) if former.revisions and former.kept_until_ms <= now_ms else former
            for former in known
            if now_ms < former.kept_until_ms + REMEMBERED_MS
        )
        if remaining != known:
            set_former_services(state, project, remaining)


def set_former_services(state: ClusterState, project: ProjectName, remaining: tuple[FormerService, ...]) -> None:
    """Replace what is known of the removed services of `project`."""
    if remaining:
        state.former_services[project] = remaining
    else:
        state.former_services.pop(project, None)
    forget_empty_project(state, project)
