"""Restore a whole project: stop it, keep its data, replace that, and start it again.

The first entry stops the services, and nothing of the project is placed until the last. In between, the nodes that have
the data do each phase's work and report it. All work can be repeated, so another node goes on after a failure. No data
is replaced until all of it is kept. If replacing fails, the kept data is put back before anything starts.

The services return to their earlier revisions in the last entry. The code that damaged the data never runs on the
restored data, and a restore that fails changes no revision. That entry also brings back the services that were
removed since, and removes those that took their place.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import Change
from consensus.state.commands.restores import (
    CancelRestore,
    ForgetReplacedData,
    ReportRestore,
    RestoreCommand,
    RestoreProject,
)
from consensus.state.handlers.deploys.jobs import end_jobs, set_waits
from consensus.state.handlers.deploys.order import set_marks, subjects_of
from consensus.state.handlers.deploys.revisions import deadline_of, set_stopped
from consensus.state.handlers.deploys.variables import return_variables
from consensus.state.handlers.restores.goals import return_stopped, revisions_for_goals
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_text,
    touch_plans,
)
from consensus.state.handlers.secret_versions import restore_present_versions
from consensus.state.handlers.service_removal import remove_service, set_former_services
from consensus.state.queries.backups import cluster_restore_hold, is_restore_in_phase, running_restore
from consensus.state.queries.restores.former_services import find_revision, former_services_of
from consensus.state.queries.restores.returning_volumes import may_return_to_pool
from consensus.state.queries.services.releases import has_been_placed, services_of
from consensus.state.queries.volume_transfers import active_moves
from consensus.state.records.restores import ProjectRestore, ReplacedData, ServiceGoal
from consensus.state.records.services import JobResult, RevisionRecord, ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import AllocationId, ProjectName, RequestId, ServiceId, StateRevision
from orca.model.replicas.allocation import Phase
from orca.model.restores.views import RestorePhase, SourceKind, VolumeSource, split_failure
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_healthy_on_completion, is_run
from orca.model.spec.service import DependencyCondition
from orca.model.units import WallMs

REPLACED_MAX: Final = 100
FAILURE_MAX: Final = 1_000
_MIXTURE: Final = "only a part of the data may be replaced, so the services stay stopped; `--undo` puts it all back"


def apply_restore(state: ClusterState, at: StateRevision, command: RestoreCommand) -> HandlerResult:
    """Apply a command about the restore of a project."""
    check_text("the project", command.project)
    match command:
        case RestoreProject():
            _begin(state, at, command)
        case ReportRestore():
            _report(state, command)
        case CancelRestore():
            _cancel(state, command)
        case ForgetReplacedData() if command.with_history:
            _erase_history(state, command.project)
        case ForgetReplacedData():
            if not (restore := state.restores.get(command.project)) or not restore.replaced:
                raise CommandRejected("not_found", f"no replaced data of {command.project} is kept")
            state.restores[command.project] = replace(restore, replaced=())
        case _:
            assert_never(command)
    touch_plans(state, at)
    return NOTHING


def _erase_history(state: ClusterState, project: ProjectName) -> None:
    """Let the group of a removed project end. Its members then delete their snapshots."""
    if services_of(state, project) or running_restore(state, project) is not None:
        raise CommandRejected("conflict", f"{project} is deployed or being restored; its history was not erased")
    if (group := state.failover.get(project)) is not None:
        if remaining := [volume.id for volume in group.volumes if not (volume.path or volume.engine_name)]:
            raise CommandRejected("conflict", f"volume {remaining[0]} still exists; the history was not erased")
        state.failover[project] = group.revised(deletion=None)
    state.restores.pop(project, None)
    set_former_services(state, project, ())


def begin_preview(state: ClusterState, project: ProjectName, sources: Sequence[VolumeSource], command: Change) -> None:
    """Hold the services of a new project until its volumes have `sources`. If that fails, they are stopped."""
    state.restores[project] = ProjectRestore(
        id=command.request_id,
        phase=RestorePhase.REPLACING if sources else RestorePhase.DONE,
        began_at_ms=command.at_ms,
        actor=command.actor,
        sources=tuple(sources),
        is_copy=True,
    )


def abandon_restores(state: ClusterState, at_ms: WallMs) -> None:
    """In a restored cluster, no pool is left, and a backup that was made during a restore may have a part of it."""
    for project, restore in list(state.restores.items()):
        if not restore.phase.has_ended:
            failure = "the cluster was restored from a backup that was made meanwhile"
            goals = restore.before if restore.phase is RestorePhase.KEEPING and not restore.is_on_mixture else None
            _end(state, project, replace(restore, phase=RestorePhase.FAILED, failure=failure), goals, at_ms)
        state.restores[project] = replace(state.restores[project], replaced=())


def restore_conflict(state: ClusterState, project: ProjectName, volumes: Sequence[str]) -> str:
    """Return why `volumes` of `project` cannot be restored at the moment; empty if they can."""
    services, group = services_of(state, project), state.failover.get(project)
    if (running := running_restore(state, project)) is not None and not running.is_stuck:
        return f"{project} is being restored already; wait for that, or run `orca restore {project} --cancel`"
    if hold := next(filter(None, (cluster_restore_hold(state, record.id) for record in services)), ""):
        return hold
    if active_moves(state, volumes) or (group is not None and group.change is not None):
        return f"volumes of {project} are being moved; try again when `orca status` no longer says so"
    return ""


def _begin(state: ClusterState, at: StateRevision, command: RestoreProject) -> None:
    project, earlier = command.project, state.restores.get(command.project)
    _check_request(state, command)
    is_on_mixture = earlier is not None and not earlier.phase.has_ended
    if earlier is not None and is_on_mixture:
        before, replaced = earlier.before, _replaced_by(earlier, earlier.before)
    else:
        before = {record.id: _present_goal(state, record) for record in services_of(state, project)}
        replaced = () if earlier is None else earlier.replaced
    replaced = tuple(data for data in replaced if command.earliest_ms < data.until_ms)
    if len(replaced) >= REPLACED_MAX:
        raise CommandRejected(
            "conflict", f"{project} keeps the data of {REPLACED_MAX} restores; see `orca restore {project} --forget`"
        )
    revisions_for_goals(state, before | command.goals)
    set_marks(state, at, subjects_of((), (project,)), "restore", command)
    stop_project(state, project, command.at_ms)
    state.restores[project] = ProjectRestore(
        id=command.request_id,
        phase=RestorePhase.KEEPING,
        began_at_ms=command.at_ms,
        actor=command.actor,
        sources=command.sources,
        before=before,
        goals=command.goals,
        is_on_mixture=is_on_mixture,
        replaced=replaced,
        volume=command.only_volume,
        is_undo=command.is_undo and state.schema >= SchemaChange.UNDO_MARKS,
    )


def _check_request(state: ClusterState, command: RestoreProject) -> None:
    project, sources = command.project, command.sources
    services = {record.id for record in services_of(state, project)}
    if not services and not command.goals:
        raise CommandRejected("not_found", f"there is no project {project}")
    services.update(former.id for former in former_services_of(state, project))
    if reason := restore_conflict(state, project, [source.volume for source in sources]):
        raise CommandRejected("conflict", reason)
    release = state.releases[project].number if project in state.releases else 0
    if release != command.release or not services.issuperset(command.goals):
        raise CommandRejected("conflict", f"{project} was deployed or rolled back meanwhile; nothing was changed")
    if not sources or len({source.key for source in sources}) != len(sources):
        raise CommandRejected("invalid_request", "a restore needs exactly one source for each of its volumes")
    group = state.failover.get(project)
    for source in sources:
        is_returning = (
            group is not None and group.id == source.group and may_return_to_pool(state, group, source.volume)
        )
        if not (source.volume in state.volumes or is_returning) or not source.volume.startswith(f"{project}/"):
            raise CommandRejected("not_found", f"{project} has no volume {source.volume[:120]!r}")
        is_pooled = group is not None and group.id == source.group and source.volume in group.volume_ids
        if source.kind is SourceKind.SNAPSHOT and not (is_pooled or is_returning):
            raise CommandRejected("conflict", f"volume {source.volume} has left the pool that has its snapshots")


def _present_goal(state: ClusterState, record: ServiceRecord) -> ServiceGoal:
    """Return the goal that keeps a service as it is.

    A revision that has failed, or still waits for a migration, must not start in place of the one that serves.
    Nor is a migration repeated that has failed, or that the restore interrupts.
    """
    rollout, is_running = record.rollout, not record.is_stopped
    is_cut_short = _is_one_shot(state, record) and not _has_completed(record)
    is_held = rollout.waits_for is not None or is_cut_short
    is_unplaced = rollout.state is RolloutState.PROGRESSING and not has_been_placed(state, record)
    if record.base is not None and (is_held or is_unplaced or rollout.state is RolloutState.FAILED):
        return ServiceGoal(revision=record.base.revision, is_running=is_running)
    return ServiceGoal(revision=record.current.revision, is_running=is_running and not is_held)


def _has_completed(record: ServiceRecord) -> bool:
    return any(one.phase is Phase.COMPLETED and one.template == record.current.template for one in record.results)


def _is_one_shot(state: ClusterState, record: ServiceRecord) -> bool:
    """Compose does not say so, but a service that has completed is one, and so is one that others wait for."""
    spec = record.spec
    dependencies = (one for other in services_of(state, spec.project) for one in other.spec.depends_on)
    is_awaited = any((one.service, one.condition) == (spec.name, DependencyCondition.COMPLETED) for one in dependencies)
    return spec.schedule is None and (is_awaited or is_healthy_on_completion(spec) or _has_completed(record))


def _was_one_shot(state: ClusterState, revision: RevisionRecord) -> bool:
    """Return whether a service that has just been brought back with `revision` is a one-shot."""
    kept = find_revision(state, revision.spec.id, revision.revision)
    had_completed = kept is not None and kept.former is not None and kept.former.has_completed
    return had_completed or _is_one_shot(state, state.services[revision.spec.id])


def _mark_completed(state: ClusterState, service: ServiceId, restore: str, at_ms: WallMs) -> None:
    """The data has the effect of this revision's run already."""
    record = state.services[service]
    result = JobResult(
        allocation=AllocationId(restore),
        slot=0,
        template=record.current.template,
        phase=Phase.COMPLETED,
        at_ms=at_ms,
        exit_code=0,
    )
    state.services[service] = replace(record, results=tuple(replace(result, slot=n) for n in range(record.replicas)))


def stop_project(state: ClusterState, project: ProjectName, at_ms: WallMs, spared: Collection[ServiceId] = ()) -> None:
    """Stop all services but the `spared`. What has finished does not run again, nor does a run that is interrupted."""
    for record in services_of(state, project):
        end_jobs(state, record)
        set_waits(state, record.id, ())
    for record in [record for record in state.services.values() if record.spec.project == project]:
        results = sum(result.template == record.current.template for result in record.results)
        if not record.is_stopped and not 0 < record.replicas <= results and record.id not in spared:
            set_stopped(state, record.id, at_ms, is_stopped=True)


def _report(state: ClusterState, command: ReportRestore) -> None:
    project, group = command.project, state.failover.get(command.project)
    if not is_restore_in_phase(state, project, command.restore, command.phase):
        raise CommandRejected("conflict", "the restore has ended or advanced meanwhile")
    if command.epoch is not None and (group is None or group.epoch != command.epoch):
        raise CommandRejected("conflict", "the volumes have another owner by now")
    restore = state.restores[project]
    pending = {source.key for source in restore.pending}.intersection(command.finished)
    if not pending:
        return
    if command.failure:
        _fail(state, project, restore, command.failure[:FAILURE_MAX], command.at_ms)
        return
    if restore.phase is RestorePhase.REVERTING and restore.is_checkpoint and command.kept:
        # The earlier data has yet to be put back, so no source is finished. The report may arrive twice.
        state.restores[project] = replace(restore, left_by_update=restore.left_by_update or command.kept)
        return
    kept = [source for source in command.kept if source.key in pending and restore.phase is RestorePhase.KEEPING]
    advanced = replace(restore, finished=(*restore.finished, *sorted(pending)), kept=(*restore.kept, *kept))
    _advance(state, project, advanced, command.at_ms)


def _advance(state: ClusterState, project: ProjectName, restore: ProjectRestore, at_ms: WallMs) -> None:
    if restore.pending:
        state.restores[project] = restore
    elif restore.phase is RestorePhase.KEEPING and restore.is_checkpoint:
        _end(state, project, replace(restore, phase=RestorePhase.DONE), restore.before, at_ms)
    elif restore.phase is RestorePhase.KEEPING:
        state.restores[project] = replace(restore, phase=RestorePhase.REPLACING, finished=(), kept_at_ms=at_ms)
    elif restore.phase is RestorePhase.REVERTING:
        kept = {source.key for source in restore.kept}
        if written := ", ".join(source.key for source in restore.sources if source.key not in kept):
            note = f"what was empty or lost may have the restored data now: {written}"
            restore = replace(restore, failure=f"{restore.failure}\n{note}")
        _end_unchanged(state, project, restore, at_ms)
    else:
        replaced = () if restore.is_copy else _replaced_by(restore, restore.goals)
        done = replace(restore, phase=RestorePhase.DONE, replaced=replaced)
        _end(state, project, done, restore.before | restore.goals, at_ms)


def _replaced_by(restore: ProjectRestore, changed: Collection[ServiceId]) -> tuple[ReplacedData, ...]:
    """Add what `restore` has kept to the earlier data. A mixture is no state to return to."""
    services = {service: goal for service, goal in restore.before.items() if service in changed}
    for service, goal in restore.goals.items():
        if service in changed and service not in services:  # the restore has brought it back
            services[service] = ServiceGoal(revision=goal.revision, is_running=False, is_removed=True)
    own = ReplacedData(at_ms=restore.began_at_ms, sources=restore.kept, services=services, volume=restore.volume)
    return restore.replaced if restore.is_on_mixture else (*restore.replaced, own)


def _end_unchanged(state: ClusterState, project: ProjectName, restore: ProjectRestore, at_ms: WallMs) -> None:
    failed = replace(restore, phase=RestorePhase.FAILED, is_stuck=False)
    if restore.is_on_mixture:
        _end(state, project, replace(failed, failure=f"{restore.failure}\n{_MIXTURE}"), None, at_ms)
    else:
        _end(state, project, failed, restore.before, at_ms)


def _fail(state: ClusterState, project: ProjectName, restore: ProjectRestore, failure: str, at_ms: WallMs) -> None:
    if restore.phase is RestorePhase.REVERTING:
        cause, _ = split_failure(restore.failure)
        failure = f"{cause}\nthe earlier data cannot be put back: {failure}"
        state.restores[project] = replace(restore, failure=failure, is_stuck=True)
    elif restore.is_copy:
        _end(state, project, replace(restore, phase=RestorePhase.FAILED, failure=failure), None, at_ms)
    elif restore.phase is RestorePhase.KEEPING or restore.is_on_mixture:
        _end_unchanged(state, project, replace(restore, failure=failure), at_ms)
    else:
        _advance(state, project, replace(restore, phase=RestorePhase.REVERTING, failure=failure, finished=()), at_ms)


def _cancel(state: ClusterState, command: CancelRestore) -> None:
    project = command.project
    if (restore := running_restore(state, project)) is None:
        raise CommandRejected("not_found", f"{project} is not being restored")
    if restore.phase is not RestorePhase.REVERTING:
        _fail(state, project, restore, f"it was cancelled by {command.actor or 'a user'}", command.at_ms)
        return
    if command.gives_up:
        failure, replaced = f"{restore.failure}\n{_MIXTURE}", _replaced_by(restore, restore.before)
        ended = replace(restore, phase=RestorePhase.FAILED, failure=failure, is_stuck=False, replaced=replaced)
        _end(state, project, ended, None, command.at_ms)


def _end(
    state: ClusterState,
    project: ProjectName,
    restore: ProjectRestore,
    goals: Mapping[ServiceId, ServiceGoal] | None,
    at_ms: WallMs,
) -> None:
    """Give the services `goals`, or stop them all for None."""
    known = {former.id for former in former_services_of(state, project)} | state.services.keys()
    present = {service: goal for service, goal in (goals or {}).items() if service in known}
    try:
        revisions = revisions_for_goals(state, present)
    except CommandRejected as refusal:  # another project has taken a route meanwhile, for example
        failure = f"{restore.failure}\nthe services stay stopped: {refusal.message}".strip()
        restore, goals, present, revisions = replace(restore, failure=failure), None, {}, []
    if goals is None:
        stop_project(state, project, at_ms)
    # The code counts as changed when the data began to, so that a later restore pairs each snapshot with its own code.
    change = Change(request_id=RequestId(restore.id), at_ms=restore.kept_at_ms or at_ms, actor=restore.actor)
    revived = [revision for revision in revisions if revision.spec.id not in state.services]
    one_shots = [
        one.spec.id for one in revisions if one not in revived and _is_one_shot(state, state.services[one.spec.id])
    ]
    return_stopped(state, revisions, change)
    one_shots += (revision.spec.id for revision in revived if _was_one_shot(state, revision))

    for service, goal in present.items():
        if goal.is_removed:
            if service in state.services:
                remove_service(state, service, change.at_ms)
        elif state.services[service].is_stopped == goal.is_running and (goal.is_running or service in restore.goals):
            set_stopped(state, service, at_ms, is_stopped=not goal.is_running)
    if revisions and restore.phase is RestorePhase.DONE and state.schema >= SchemaChange.FORMER_SERVICES:
        _record_in_release(state, project, restore)
        return_variables(state, project, is_restore=True)
        if any(goal.has_earlier_secrets for goal in present.values()):
            running = [record for record in services_of(state, project) if not record.is_stopped]
            restore_present_versions(state, [record for record in running if not is_run(record.spec)])
    for service in one_shots:
        _mark_completed(state, service, restore.id, at_ms)
    for record in [record for record in state.services.values() if record.spec.project == project]:
        if record.rollout.state is RolloutState.PROGRESSING:  # the time that it was held does not count
            rollout = replace(record.rollout, deadline_at_ms=deadline_of(record.spec, at_ms))
            state.services[record.id] = replace(record, rollout=rollout)
    state.restores[project] = replace(restore, finished=())


def _record_in_release(state: ClusterState, project: ProjectName, restore: ProjectRestore) -> None:
    """Note the services that the restore has removed or stopped, or a rollback would leave the site without them."""
    removed = tuple(service for service, goal in restore.goals.items() if goal.is_removed)
    idle = [service for service, goal in restore.goals.items() if not (goal.is_running or goal.is_removed)]
    stopped = tuple(service for service in idle if service in restore.before and restore.before[service].is_running)
    state.releases[project] = replace(state.releases[project], removed=removed, stopped=stopped)
