"""Keep a project's data for an update, and put it back.

A checkpoint is a restore that ends once it has kept the data. If the update fails, it resumes as a restore whose
replacement has failed: it puts the kept data back, on whichever node owns the pool, and returns the services.
Before that, the owner keeps what the failed update has left.

The services that the update does not change are not stopped here, because it suspends them instead.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import Change
from consensus.state.handlers.restores.phases import restore_conflict, stop_project
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.backups import running_restore
from consensus.state.queries.volumes.groups import outermost
from consensus.state.records.restores import ProjectRestore, ReplacedData, ServiceGoal
from orca.model.ids import ProjectName, ServiceId
from orca.model.restores.views import RestorePhase, SourceKind, VolumeSource
from orca.model.units import WallMs


def begin_checkpoint(
    state: ClusterState, project: ProjectName, goals: Mapping[ServiceId, ServiceGoal], change: Change
) -> None:
    """Have the owner keep all volumes of the pool, and then give the services `goals`. Raises CommandRejected."""
    group = state.failover.get(project)
    if group is None or not group.volumes or running_restore(state, project) is not None:
        raise CommandRejected("conflict", f"the data of {project} has left its pool, or is being restored")
    if reason := restore_conflict(state, project, sorted(group.volume_ids)):
        raise CommandRejected("conflict", reason)

    sources = tuple(
        VolumeSource(volume=volume.id, origin=volume.id, kind=SourceKind.SNAPSHOT, at_ms=change.at_ms, group=group.id)
        for volume in outermost(group.volumes)
    )
    earlier = state.restores.get(project)
    stop_project(state, project, change.at_ms, spared=state.updates[project].unchanged)
    state.restores[project] = ProjectRestore(
        id=change.request_id,
        phase=RestorePhase.KEEPING,
        began_at_ms=change.at_ms,
        actor=change.actor,
        sources=sources,
        before=dict(goals),
        replaced=() if earlier is None else earlier.replaced,
        is_checkpoint=True,
    )


def return_to_checkpoint(
    state: ClusterState, project: ProjectName, goals: Mapping[ServiceId, ServiceGoal], at_ms: WallMs
) -> None:
    """Stop the project, put the kept data back, and then give the services `goals`."""
    stop_project(state, project, at_ms, spared=state.updates[project].unchanged)
    state.restores[project] = replace(
        state.restores[project],
        phase=RestorePhase.REVERTING,
        began_at_ms=at_ms,
        before=dict(goals),
        failure="the update has failed",
    )


def keep_checkpoint(state: ClusterState, project: ProjectName, goals: Mapping[ServiceId, ServiceGoal]) -> None:
    """After an update has succeeded, let `orca restore --undo` return to its checkpoint and to `goals`."""
    checkpoint = state.restores[project]
    data = ReplacedData(at_ms=checkpoint.began_at_ms, sources=checkpoint.kept, services=dict(goals), is_checkpoint=True)

    # Replaced data never gives way to a full pool, so a week of frequent updates must not pile up.
    of_restores = (earlier for earlier in checkpoint.replaced if not earlier.is_checkpoint)
    state.restores[project] = replace(checkpoint, replaced=(*of_restores, data))
