"""Queries about updates."""

from consensus.state.cluster import ClusterState
from consensus.state.update_records import UpdateRecord
from orca.model.ids import ProjectName


def running_update(state: ClusterState, project: ProjectName) -> UpdateRecord | None:
    """Return the update of `project`, unless it has ended."""
    update = state.updates.get(project)
    return None if update is None or update.phase.has_ended else update


def is_shut(state: ClusterState, project: ProjectName) -> bool:
    """Return whether an update keeps all clients from `project`, because its data may still be put back."""
    update = state.updates.get(project)
    return update is not None and update.is_shut


def is_rehearsal(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` is a preview in which an update is or was rehearsed."""
    preview = state.project_copies.get(project)
    return preview is not None and preview.is_rehearsal
