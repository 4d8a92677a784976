"""Store the groups of projects that fail over, and keep their volumes' records in step with the owner."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.failover import FailoverCommand, RecordSetAside, SwitchProject
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_text,
    touch_plans,
)
from consensus.state.handlers.volumes.cleanup import PATH_MAX, check_transfer_id
from consensus.state.handlers.volumes.locations import hand_over
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.services.releases import services_of
from consensus.state.records.failover import EMPTIED, UNATTACHED, Deletion, FailoverGroup, FailoverPhase
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord
from consensus.state.records.volumes import VolumeLocation, VolumeRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, StateRevision
from orca.model.restores.views import UNDO_MS
from orca.model.units import WallMs


def apply_failover(state: ClusterState, at: StateRevision, command: FailoverCommand) -> HandlerResult:
    """Apply a switchover, or a node's report of data that it has set aside."""
    if isinstance(command, SwitchProject):
        _switch(state, command)
    else:
        _record_set_aside(state, command)
    touch_plans(state, at)
    return NOTHING


def _switch(state: ClusterState, command: SwitchProject) -> None:
    project, node = command.project, command.node
    group = state.failover.get(project)
    if group is None:
        raise CommandRejected("not_found", f"project {project} does not fail over; deploy it with `failover: true`")
    is_other_node = node in state.nodes and node != group.owner
    is_move = group.has_standby_only_to_move and is_other_node and not command.accepts_loss
    if not is_move and node not in (group.standbys if command.accepts_loss else group.synchronous):
        raise CommandRejected("conflict", f"that node has no current standby of {project}; see `orca status`")
    if command.accepts_loss:
        state.failover[project] = group.revised(
            phase=FailoverPhase.ELECTING, successor=node, accepts_loss=True, since_ms=command.at_ms
        )
    elif group.phase is FailoverPhase.SERVING:
        group = group if node in group.members else group.revised(members=(*group.members, node))
        state.failover[project] = replace(group, successor=node, failure="", retry_at_ms=None)
    else:
        raise CommandRejected("conflict", f"the owner of {project} is changing already; see `orca status`")


def _record_set_aside(state: ClusterState, command: RecordSetAside) -> None:
    check_transfer_id(state, command.transfer)
    check_text("the path", command.place, length_max=PATH_MAX)
    if command.node not in state.nodes:
        raise CommandRejected("not_found", f"node {command.node} is not in the cluster")
    kept = LeftoverRecord(
        transfer=command.transfer,
        volume=command.volume,
        node=command.node,
        action=Cleanup.KEEP,
        since_ms=command.at_ms,
        place=command.place,
    )
    state.leftovers.setdefault(kept.key, kept)
    group = state.failover.get(ProjectName(command.volume.id.partition("/")[0]))
    if group is not None and group.takeover is not None and command.lost_span is not None:
        data_at_ms, last_write_at_ms = command.lost_span
        if group.takeover.data_at_ms == data_at_ms:  # an owner that was only cut off has gone on writing
            until_ms = max(last_write_at_ms, group.takeover.failed_at_ms or last_write_at_ms)
            state.failover[group.project] = replace(group, takeover=replace(group.takeover, failed_at_ms=until_ms))


def put_failover_group(state: ClusterState, group: FailoverGroup, at_ms: WallMs) -> None:
    """Store a group. A volume that enters or leaves the pool, or changes its owner, gets a new identity."""
    before = state.failover.get(group.project, group)
    if before.volumes and not group.volumes and not group.recent_deletion(at_ms) and _is_removed(state, group.project):
        # The host paths of a removed project leave the pool. Without this, their history would end with the group.
        until_ms = WallMs(at_ms + int(group.settings.history.keep_s * 1000))
        group = replace(group, deletion=Deletion(at_ms=at_ms, recorded_at_ms=at_ms, until_ms=until_ms))
    elif before.volume_ids - group.volume_ids and (expiry_ms := _snapshot_expiry(state, group, at_ms)):
        group = replace(group, deletion=Deletion(at_ms=at_ms, recorded_at_ms=at_ms, until_ms=expiry_ms))
    state.failover[group.project] = group
    added = [volume for volume in group.volumes if volume.id not in before.volume_ids]
    for volume in added:
        state.volumes.setdefault(volume.id, VolumeRecord(id=volume.id, homes=(), path=volume.path))
    renewed = group.volume_ids if group.epoch != before.epoch else {volume.id for volume in added}
    fingerprints = dict.fromkeys(sorted(before.volume_ids - group.volume_ids), "")
    for name in sorted(renewed & state.volumes.keys()):
        fingerprints[name] = EMPTIED if state.volumes[name].fingerprint(before.owner) == EMPTIED else UNATTACHED
    recorded = {name: fingerprint for name, fingerprint in fingerprints.items() if name in state.volumes}
    if recorded and group.owner in state.nodes:
        hand_over(state, recorded, before.owner, group.owner, at_ms)


def _snapshot_expiry(state: ClusterState, group: FailoverGroup, now_ms: WallMs) -> WallMs | None:
    """Return when the last snapshot of volumes that a deploy takes out of the pool expires; None if none is kept."""
    project = group.project
    if state.schema < SchemaChange.HISTORY_AFTER_DEPLOYS or project in state.project_copies:
        return None
    if not services_of(state, project):
        return None

    # The snapshots from before a deploy or a restore are kept for longer than the others.
    restore = state.restores.get(project)
    expiries = [] if restore is None else [data.until_ms for data in restore.replaced]
    if group.keeps_history:
        expiries.append(WallMs(now_ms + max(UNDO_MS, int(group.settings.history.keep_s * 1000))))
    return max((expiry for expiry in expiries if expiry > now_ms), default=None)


def _is_removed(state: ClusterState, project: ProjectName) -> bool:
    return bool(former_revisions(state, project)) and not services_of(state, project)


def end_failover_group(state: ClusterState, project: ProjectName, at_ms: WallMs) -> None:
    """Remove a group. Volumes that are still in its pool are lost, and can be restored like any others."""
    group = state.failover.pop(project)
    for name in sorted(group.volume_ids & state.volumes.keys()) if group.owner in state.nodes else ():
        record = state.volumes[name]
        lost = VolumeLocation(
            node=group.owner, node_name=state.nodes[group.owner].name, fingerprint=UNATTACHED, lost_at_ms=at_ms
        )
        others = (location for location in record.locations if location.node != group.owner)
        state.volumes[name] = replace(record, locations=(*others, lost))
