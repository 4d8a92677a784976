"""Queries about updates."""

from consensus.state.cluster import ClusterState
from consensus.state.records.restores import ProjectRestore
from consensus.state.records.updates import UpdateRecord
from orca.model.ids import ProjectName, ServiceId
from orca.model.updates.progress import UpdatePhase


def running_update(state: ClusterState, project: ProjectName) -> UpdateRecord | None:
    """Return the update of `project`, unless it has ended."""
    update = state.updates.get(project)
    return None if update is None or update.phase.has_ended else update


def running_updates(state: ClusterState) -> list[UpdateRecord]:
    """Return the updates that have not ended. The first one has the turn, and the others wait."""
    return [update for update in state.updates.values() if not update.phase.has_ended]


def checkpoint_of(state: ClusterState, update: UpdateRecord) -> ProjectRestore | None:
    """Return the restore that keeps the data for `update`, if that has begun and is the project's latest."""
    restore = state.restores.get(update.project)
    return restore if restore is not None and restore.is_checkpoint and restore.id == update.id else None


def is_shut(state: ClusterState, project: ProjectName) -> bool:
    """Return whether an update keeps all clients from `project`, because its data may still be put back."""
    update = state.updates.get(project)
    return update is not None and update.is_shut


def suspended_services(state: ClusterState) -> set[ServiceId]:
    """Return the services whose replicas an update keeps from running, in production or in its rehearsal."""
    suspended: set[ServiceId] = set()
    for update in state.updates.values():
        for service in update.suspended:
            record = state.services.get(service)
            # A failed undo leaves the services stopped. Their replicas must not start before they are removed.
            if not update.phase.has_ended or (record is not None and record.is_stopped):
                suspended.add(service)
    return suspended


def is_rehearsal(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` is a preview in which an update is or was rehearsed."""
    preview = state.project_copies.get(project)
    return preview is not None and preview.is_rehearsal


def rehearsed_project(state: ClusterState, project: ProjectName) -> ProjectName:
    """Return the project that a rehearsal stands for. Any other project stands for itself."""
    return state.project_copies[project].source if is_rehearsal(state, project) else project


def is_timed_by_update(state: ClusterState, project: ProjectName) -> bool:
    """Return whether an update limits how long the project's replicas may take to start, in place of their specs.

    A migration often takes longer than a rollout's deadline.
    """
    update = running_update(state, rehearsed_project(state, project))
    if update is None:
        return False
    return update.phase is UpdatePhase.REHEARSING if project == update.preview else update.is_shut
