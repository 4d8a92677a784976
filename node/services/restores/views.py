"""Describe the restores and the snapshots of a project. Never blocks."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import next_release
from consensus.state.records.restores import ReplacedData
from node.app_data.pool.history_record import History
from orca.messages.restores import restore_point_note, restore_status_text
from orca.messages.times import format_time
from orca.model.failover.reports import SnapshotId
from orca.model.ids import ProjectName
from orca.model.restores.views import RestorePoint, RestoreReply, RestoreStatus, VolumeSource
from orca.model.units import WallMs
from orca.model.volumes.storage import volume_label


def restore_reply(state: ClusterState, project: ProjectName, now_ms: WallMs) -> RestoreReply:
    """Return the project's latest restore."""
    restore = state.restores.get(project)
    if restore is None:
        return RestoreReply(project=project)

    last = restore.replaced[-1] if restore.replaced else None
    undo_until_ms = None
    if last is not None and last.sources and now_ms < last.until_ms:
        undo_until_ms = last.until_ms

    goals = restore.before | restore.goals
    status = RestoreStatus(
        id=restore.id,
        phase=restore.phase,
        began_at_ms=restore.began_at_ms,
        actor=restore.actor,
        sources=restore.sources,
        services=tuple(service for service in sorted(goals) if goals[service].is_running),
        failure=restore.failure,
        is_stuck=restore.is_stuck,
        is_undo=restore.is_undo,
        is_update=restore.is_checkpoint,
        can_undo=undo_until_ms is not None and restore.phase.has_ended and restore.is_last_to_replace,
    )
    if restore.is_checkpoint and not restore.is_stuck:
        text = f"the update of {format_time(restore.began_at_ms)} by {restore.actor}; see `orca updates`"
    else:
        text = restore_status_text(status)
    return RestoreReply(project=project, restore=replace(status, text=text), undo_until_ms=undo_until_ms)


def replaced_data(state: ClusterState, project: ProjectName, now_ms: WallMs) -> list[ReplacedData]:
    """Return the data that the project's restores have replaced and that is still kept, oldest first."""
    restore = state.restores.get(project)
    return [] if restore is None else [data for data in restore.replaced if now_ms < data.until_ms]


def restore_points(
    state: ClusterState, project: ProjectName, history: History | None, now_ms: WallMs
) -> tuple[RestorePoint, ...]:
    """Return the snapshots, and the data that restores have replaced outside the pool, newest first."""
    points = []
    before_restores: set[SnapshotId | None] = set()
    before_updates: set[SnapshotId | None] = set()
    for data in replaced_data(state, project, now_ms):
        snapshots = before_updates if data.is_checkpoint else before_restores
        snapshots.update(source.snapshot for source in data.sources)
        if any(source.snapshot is None for source in data.sources):
            points.append(RestorePoint(at_ms=max(source.at_ms for source in data.sources), is_before_restore=True))

    latest = state.restores.get(project)
    left_by_update = set() if latest is None else {source.snapshot for source in latest.left_by_update}

    if history is not None:
        group = state.failover.get(project)
        deletion = None if group is None else group.recent_deletion(now_ms)
        before_deletion = None if deletion is None else history.at(deletion.at_ms)
        # A snapshot is pinned before its deploy is committed, so a pin may name a release that never came.
        pins = [pin for pin in history.pins if 0 < pin.release < next_release(state, project)]
        for entry in history.entries:
            point = RestorePoint(
                at_ms=entry.at_ms,
                before_releases=tuple(sorted(pin.release for pin in pins if pin.snapshot == entry.snapshot)),
                is_before_restore=entry.snapshot in before_restores,
                is_before_update=entry.snapshot in before_updates,
                is_left_by_update=entry.snapshot in left_by_update,
                is_before_deletion=entry == before_deletion,
            )
            points.append(point)

    points.sort(key=lambda point: -point.at_ms)
    return tuple(replace(point, note=restore_point_note(point)) for point in points)


def label_of(state: ClusterState, source: VolumeSource) -> str:
    """Return the display name of the data that `source` replaces."""
    record = state.volumes.get(source.volume)
    label = volume_label(source.volume, "" if record is None else record.path)
    node = None if source.node is None else state.nodes.get(source.node)
    return label if node is None else f"{label} on {node.name}"
