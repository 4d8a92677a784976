"""Queries about backups: how well a volume is protected, and which services wait for a restore."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of, group_of_volumes
from consensus.state.queries.updates.status import is_shut
from consensus.state.records.backup_repository import Verification
from consensus.state.records.restores import ProjectRestore
from consensus.state.records.volumes import VolumeRecord
from orca.model.ids import NodeId, ProjectName, ServiceId, split_service_id
from orca.model.restores.views import RESTORE_STEPS, RestorePhase, VolumeSource
from orca.model.units import WallMs


class VolumeBackup(msgspec.Struct, frozen=True, kw_only=True):
    """A scheduled backup. `held_by` is the node on whose disk it may be; None if it has left the hosts."""

    at_ms: WallMs
    place: str
    held_by: NodeId | None
    verification: Verification | None = None


def primary_of(state: ClusterState, volume: str) -> NodeId | None:
    """Return the node whose copy counts if a service replicates the volume itself."""
    group = group_of_volumes(state, (volume,))
    return None if group is None else group.owner


def is_standby_copy(state: ClusterState, volume: str, node: NodeId) -> bool:
    """Return whether `node` only follows the primary's copy of the volume, and is therefore not backed up."""
    return primary_of(state, volume) not in {None, node}


def item_name(state: ClusterState, record: VolumeRecord, node: NodeId) -> str:
    """Name the backup item of a volume on `node` such that a move keeps the name: by replica number, else by node."""
    if primary_of(state, record.id) is not None:
        return "1"
    numbers = {home.node: str(home.slot + 1) for home in sorted(record.homes, key=lambda one: -one.slot)}
    number, known = numbers.get(node, ""), state.nodes.get(node) or state.revoked.get(node)
    is_unique = list(numbers.values()).count(number) == 1  # replicas of several services may have that number
    return number if is_unique else f"{number}@{node if known is None else known.name}"


def volume_backups(state: ClusterState, volume: str, node: NodeId) -> list[VolumeBackup]:
    """Return the latest backup in each destination of the data that `node` has of `volume`, newest first."""
    known, found = state.known_backups, []
    saved = known.volumes.get(f"{volume}@{node}")
    if saved is not None and (made := saved.made) is not None:
        held_by = made.node if made.place.startswith("/") and ": orca-" not in made.place else None
        found.append(VolumeBackup(at_ms=made.at_ms, place=made.place, held_by=held_by))
    if (repository := known.repository) is not None and volume in state.volumes:
        status, item = repository.status, item_name(state, state.volumes[volume], node)
        trials = [one for one in status.verifications if volume in one.volumes]
        found += [
            VolumeBackup(
                at_ms=one.at_ms,
                place=repository.settings.url,
                held_by=None if repository.settings.is_off_hosts else repository.runner,
                verification=max(trials, key=lambda trial: (bool(trial.failure), trial.is_healthy), default=None),
            )
            for one in status.copies
            if (one.volume, one.copy) == (volume, item) and one.at_ms is not None
        ]
    return sorted(found, key=lambda one: -one.at_ms)


def is_in_repository(state: ClusterState, volume: str) -> bool:
    """Return whether the repository is known to have a backup of `volume`."""
    repository = state.known_backups.repository
    copies = () if repository is None else repository.status.copies
    return any(one.volume == volume and one.at_ms is not None for one in copies)


def history_command(state: ClusterState, volume: str) -> str:
    """Return the command that restores `volume` from its project's history; empty if no node has one."""
    group = failover_group_of(state, (volume,))
    if group is None or not group.keeps_history or volume not in group.volume_ids or group.owner not in state.nodes:
        return ""
    return f"orca restore {group.project} --at TIME"


def lost_volume_command(state: ClusterState, volume: str) -> str:
    """Return the command that restores a lost volume. Unlike `orca restore`, it lets the user choose the node."""
    source = f"--volume {volume}" if is_in_repository(state, volume) else "FILE"
    return f"orca backup restore {source} --on NODE"


def restore_hold(state: ClusterState, service: ServiceId) -> str:
    """Return why a restore keeps `service` from being placed; empty if none does. A stopped one still has to stop."""
    if state.restores and running_restore(state, split_service_id(service)[0]) is not None:
        record = state.services.get(service)
        if record is None or not record.is_stopped:
            return "the data of its project is being restored"
    preview = state.project_copies.get(split_service_id(service)[0]) if state.project_copies else None
    if preview is not None and not preview.has_data and service in state.services:
        return f"its project is a preview that lacks the data of {preview.source}"
    return cluster_restore_hold(state, service)


def cluster_restore_hold(state: ClusterState, service: ServiceId) -> str:
    """Return why a restore of the cluster keeps `service` from being placed; empty if it does not."""
    repository = None if state.backups is None else state.backups.repository
    restore = None if repository is None else repository.restore
    if restore is None or not (restore.holds_all or any(service in one.holds for one in restore.pending)):
        return ""
    return "the cluster is being restored; `orca backup ls` shows the progress"


def running_restore(state: ClusterState, project: ProjectName) -> ProjectRestore | None:
    """Return the restore of `project`, unless it has ended."""
    restore = state.restores.get(project)
    return None if restore is None or restore.phase.has_ended else restore


def is_restore_in_phase(state: ClusterState, project: ProjectName, restore: str, phase: RestorePhase) -> bool:
    """Return whether work for that phase of the restore with the ID `restore` is still wanted."""
    present = running_restore(state, project)
    return present is not None and (present.id, present.phase) == (restore, phase)


def needed_sources(state: ClusterState, now_ms: WallMs) -> list[VolumeSource]:
    """Return the snapshots and backups that a restore of a project, or its undoing, needs."""
    needed = []
    for project, restore in state.restores.items():
        needed += restore.needed(now_ms)
        if is_shut(state, project):  # its update may yet return to the checkpoint
            needed += restore.kept
    return needed


def is_being_restored(state: ClusterState, volume: str, node: NodeId) -> bool:
    """Return whether a restore of the cluster may have written only a part of `volume` to `node`."""
    repository = state.known_backups.repository
    restore = None if repository is None else repository.restore
    return restore is not None and any((one.name, one.target) == (volume, node) for one in restore.pending)


def describe_restore(state: ClusterState, project: ProjectName) -> str:
    """Say what the running restore of `project` is doing; empty if there is none. A new preview has its own status."""
    restore = running_restore(state, project)
    if restore is None or restore.is_copy:
        return ""
    if restore.is_checkpoint and not restore.is_stuck:
        return f"{project} is being updated: {RESTORE_STEPS[restore.phase]}; see `orca updates`"
    step = "it has failed and cannot put the earlier data back" if restore.is_stuck else RESTORE_STEPS[restore.phase]
    return f"{project} is being restored: {step}; see `orca restore {project} --list`"
