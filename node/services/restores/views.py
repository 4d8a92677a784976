"""Describe the restores and the snapshots of a project. No I/O."""

from consensus.state.cluster import ClusterState
from node.app_data.pool.history_record import History
from orca.model._restore import RestorePoint, RestoreReply, RestoreStatus, VolumeSource
from orca.model.ids import ProjectName
from orca.model.storage import volume_label
from orca.model.units import WallMs


def restore_reply(state: ClusterState, project: ProjectName, now_ms: WallMs) -> RestoreReply:
    """Return the project's latest restore."""
    if (restore := state.restores.get(project)) is None:
        return RestoreReply(project=project)
    status = RestoreStatus(
        id=restore.id,
        phase=restore.phase,
        began_at_ms=restore.began_at_ms,
        actor=restore.actor,
        sources=restore.sources,
        services=tuple(name for name, goal in sorted((restore.before | restore.goals).items()) if goal.is_running),
        failure=restore.failure,
        is_stuck=restore.is_stuck,
    )
    until_ms = next((data.until_ms for data in restore.replaced[-1:] if data.sources and now_ms < data.until_ms), None)
    return RestoreReply(project=project, restore=status, undo_until_ms=until_ms)


def restore_points(
    state: ClusterState, project: ProjectName, history: History | None, now_ms: WallMs
) -> tuple[RestorePoint, ...]:
    """Return the snapshots, and the data that restores have replaced outside the pool, newest first."""
    restore, last = state.restores.get(project), state.releases.get(project)
    replaced = [] if restore is None else [data for data in restore.replaced if now_ms < data.until_ms]
    kept = {source.snapshot for data in replaced for source in data.sources}
    points = [
        RestorePoint(at_ms=max(source.at_ms for source in data.sources), is_before_restore=True)
        for data in replaced
        if any(source.snapshot is None for source in data.sources)
    ]
    group = state.failover.get(project)
    deletion = None if group is None else group.recent_deletion(now_ms)
    before_deletion = None if history is None or deletion is None else history.at(deletion.at_ms)
    for entry in () if history is None else history.entries:
        pins = (pin for pin in history.pins if pin.snapshot == entry.snapshot) if history else ()
        releases = sorted(pin.release for pin in pins if last is not None and 0 < pin.release <= last.number)
        points.append(
            RestorePoint(
                at_ms=entry.at_ms,
                before_releases=tuple(releases),
                is_before_restore=entry.snapshot in kept,
                is_before_deletion=entry == before_deletion,
            )
        )
    return tuple(sorted(points, key=lambda point: -point.at_ms))


def label_of(state: ClusterState, source: VolumeSource) -> str:
    """Return the display name of the data that `source` replaces."""
    record, node = state.volumes.get(source.volume), None if source.node is None else state.nodes.get(source.node)
    label = volume_label(source.volume, "" if record is None else record.path)
    return label if node is None else f"{label} on {node.name}"
