"""Track where volumes are, mark them lost with their node, and resolve the loss."""

from collections.abc import Iterable, Mapping
from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    AcceptEmptyVolumes,
    ConfirmVolume,
    ReportMissingVolume,
    Reservation,
    ReserveVolumes,
    VolumeCommand,
)
from consensus.state.commands.volumes import KeepWrittenFile, RecordVolumeBackup, ReportFileConflict
from consensus.state.handlers.deploys.file_conflicts import undo_deploy
from consensus.state.handlers.deploys.revisions import base_of, new_rollout
from consensus.state.handlers.results_and_validation import NOTHING, CommandRejected, HandlerResult, touch_plans
from consensus.state.handlers.volumes.written_files import keep_written_file
from consensus.state.queries.ingress.open_ports import set_open_ports
from consensus.state.queries.replicated_data.lookup import transfer_conflict
from consensus.state.queries.volume_transfers import active_moves, barred_nodes, file_standbys_of
from consensus.state.queries.volumes.links import relink_conflict
from consensus.state.queries.volumes.locations import Loss, has_home_elsewhere, losses_of, slots_of
from consensus.state.records.failover import UNATTACHED
from consensus.state.records.volumes import VolumeHome, VolumeLocation, VolumeRecord, volume_ids
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, ServiceId, StateRevision, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes, pinned_volumes, volumes_of

VOLUMES_MAX: Final = 20_000
"""Above this limit, the oldest volumes of removed services are forgotten."""


def apply_volume(state: ClusterState, at: StateRevision, command: VolumeCommand) -> HandlerResult:
    """Apply a command about volumes."""
    match command:
        case ReserveVolumes():
            _reserve(state, command)
        case ConfirmVolume():
            _confirm(state, command)
        case ReportMissingVolume():
            _report_missing(state, command)
        case ReportFileConflict():
            undo_deploy(state, command)
        case KeepWrittenFile():
            keep_written_file(state, command)
        case RecordVolumeBackup():
            if command.volume in state.volumes:
                state.volumes[command.volume] = replace(state.volumes[command.volume], backup_at_ms=command.at_ms)
        case AcceptEmptyVolumes():
            _accept_empty(state, command)
        case _:
            assert_never(command)
    _forget_oldest(state)
    touch_plans(state, at)
    return NOTHING


def settle_volumes(state: ClusterState, placement: Allocation) -> None:
    """Record that the data of this replica is on its node from now on, unless another node has it."""
    spec = state.spec_of(placement)
    if state.schema >= SchemaChange.VOLUME_IDENTITY and has_home_elsewhere(state, placement, spec):
        return
    if state.schema < SchemaChange.STORAGE or spec.is_global:
        paths = dict.fromkeys(volume_ids(spec), "")
    else:
        paths = {one.id: one.path for one in pinned_volumes(spec, placement.slot)}
    for volume, path in paths.items():
        home = VolumeHome(service=placement.service, slot=placement.slot, node=placement.node)
        record = _record(state, volume, path)
        if home not in record.homes:
            others = (one for one in record.homes if (one.service, one.slot) != (home.service, home.slot))
            state.volumes[volume] = replace(record, homes=(*others, home))
    if paths or spec.mounts:
        _forget_oldest(state)
        replica = (placement.service, placement.slot)
        for move in [one for one in state.volume_moves.values() if replica in one.restarts]:
            state.volume_moves[move.id] = replace(move, restarts=tuple(one for one in move.restarts if one != replica))


def hand_over(
    state: ClusterState, fingerprints: Mapping[str, str], source: NodeId, target: NodeId, at_ms: WallMs
) -> None:
    """Make `target` the owner of what `source` had of these volumes, and resume the services that had lost it."""
    # A takeover calls this for every project, so it does not look at the services of the others.
    projects = {volume.partition("/")[0] for volume in fingerprints}
    specs = (record.spec for record in state.services.values())
    blocked = [spec.id for spec in specs if spec.project in projects and losses_of(state, spec)]

    for volume in sorted(fingerprints):
        location = replace(_new_location(state, target), fingerprint=fingerprints[volume])
        _put_location(state, _rehomed(state.volumes[volume], source, target), location)
    _resume(state, blocked, at_ms)


def forget_copy(state: ClusterState, record: VolumeRecord, node: NodeId, at_ms: WallMs) -> None:
    """Forget the copy on `node`, and resume the services that waited for it."""
    blocked = _blocked(state)
    _store(state, _without_node(record, node))
    _resume(state, blocked, at_ms)


def _rehomed(record: VolumeRecord, source: NodeId, target: NodeId) -> VolumeRecord:
    homes = (replace(one, node=target) if one.node == source else one for one in record.homes)
    return replace(_without_node(record, source), homes=tuple(homes))


def lose_volumes(state: ClusterState, node: NodeId, at_ms: WallMs = WallMs(0)) -> None:
    """Mark the data on a node that is being removed as lost. Schema 1 forgets it instead."""
    for record in list(state.volumes.values()):
        if state.schema >= SchemaChange.STORAGE and any(home.node == node for home in record.homes):
            location = record.location(node) or _new_location(state, node)
            _put_location(state, record, replace(location, lost_at_ms=at_ms))
        else:
            _store(state, _without_node(record, node))


def release_volumes(state: ClusterState, removed: ServiceSpec) -> None:
    """Stop expecting the volumes of a removed service to exist: deleting them is now up to the user.

    One that is being copied keeps its fingerprint, or an empty volume of its name could replace the standby.
    """
    unused = _volume_ids(removed)
    if not unused or state.schema < SchemaChange.STORAGE:
        return
    for volume in sorted(unused & state.volumes.keys()) if is_run(removed) else ():
        # A schedule would otherwise add a home with every run. One for each node is enough.
        record = state.volumes[volume]
        covered = {one.node for one in record.homes if one.service != removed.id}
        homes = (one for one in record.homes if one.service != removed.id or one.node not in covered)
        state.volumes[volume] = replace(record, homes=tuple(homes))
    for other in state.services.values():
        if other.spec.project == removed.project:
            unused -= _volume_ids(other.spec)
    for volume in sorted(unused & state.volumes.keys()):
        record = state.volumes[volume]
        if state.schema >= SchemaChange.VOLUME_IDENTITY and (
            file_standbys_of(state, (volume,)) or active_moves(state, (volume,))
        ):
            continue
        if transfer_conflict(state, (volume,)):
            continue
        kept = (_new_location(state, one.node) if one.node in state.nodes else one for one in record.locations)
        state.volumes[volume] = replace(record, locations=tuple(kept))


def _without_node(record: VolumeRecord, node: NodeId) -> VolumeRecord:
    """Return `record` with all references to `node` removed."""
    return replace(
        record,
        homes=tuple(one for one in record.homes if one.node != node),
        locations=tuple(one for one in record.locations if one.node != node),
    )


def _volume_ids(spec: ServiceSpec) -> set[str]:
    return {one.id for slot in slots_of(spec) for one in local_volumes(spec, slot)}


def reserve_volumes(state: ClusterState, reservations: Iterable[Reservation]) -> None:
    """Replace the reserved nodes of bind mounts that no replica has written to, and link Docker volumes."""
    for wanted in reservations:
        record = _record(state, wanted.volume, wanted.path)
        if wanted.engine_name is not None:
            nodes = [node for node in dict.fromkeys(wanted.nodes) if node in state.nodes]
            homes = tuple(one for one in record.homes if one.node in nodes)
            fresh = tuple(_new_location(state, node) for node in nodes)
            _store(state, replace(record, engine_name=wanted.engine_name, homes=homes, locations=fresh))
        elif not record.homes:
            locations = {node: _new_location(state, node) for node in wanted.nodes if node in state.nodes}
            locations |= {one.node: one for one in record.locations if one.fingerprint}
            _store(state, replace(record, locations=tuple(locations.values())))


def _reserve(state: ClusterState, command: ReserveVolumes) -> None:
    for wanted in command.reservations:
        if conflict := relink_conflict(state, wanted.volume, wanted.path, wanted.engine_name):
            raise CommandRejected("conflict", conflict)
    reserve_volumes(state, command.reservations)
    for volume in sorted(command.seeds.keys() & state.volumes.keys()):
        state.volumes[volume] = replace(state.volumes[volume], seed=command.seeds[volume])
    for service, numbers in sorted(command.open_ports.items()):
        set_open_ports(state, service, numbers)


def _confirm(state: ClusterState, command: ConfirmVolume) -> None:
    if command.node not in state.nodes:
        raise CommandRejected("not_found", f"node {command.node} is not in the cluster")
    record = _record(state, command.volume, command.path)
    blocked = []
    if command.replaces is not None:
        if command.replaces not in record.lost:
            raise CommandRejected(
                "conflict", f"volume {record.id} is no longer lost; it was restored or given up meanwhile"
            )
        if command.node != command.replaces and (reason := barred_nodes(state, record.id).get(command.node)):
            raise CommandRejected("conflict", f"{state.nodes[command.node].name} {reason}; use another node")
        blocked = _blocked(state)
        record = _rehomed(record, command.replaces, command.node)
    if command.node in record.lost:
        raise CommandRejected(
            "conflict", f"volume {record.id} is recorded as lost on this node; restore it there first"
        )
    _put_location(state, record, replace(_new_location(state, command.node), fingerprint=command.fingerprint))
    for standby in () if command.replaces is None else file_standbys_of(state, (record.id,), command.replaces):
        state.standbys[standby.id] = replace(standby, source=command.node, source_name=state.nodes[command.node].name)
    _resume(state, blocked, command.at_ms)


def _report_missing(state: ClusterState, command: ReportMissingVolume) -> None:
    allocation, record = state.allocations.get(command.allocation), state.volumes.get(command.volume)
    if allocation is None or record is None or allocation.desired is not DesiredStatus.RUNNING:
        return
    location = record.location(allocation.node)
    if location is not None and location.fingerprint not in {"", UNATTACHED}:
        _put_location(state, record, replace(location, lost_at_ms=command.at_ms))
        state.allocations[allocation.id] = replace(allocation, desired=DesiredStatus.STOPPED)
        for move in active_moves(state, (record.id,)) if state.schema >= SchemaChange.VOLUME_IDENTITY else ():
            if move.target == allocation.node:
                state.volume_moves[move.id] = replace(move, has_lost_copy=True)


def _accept_empty(state: ClusterState, command: AcceptEmptyVolumes) -> None:
    service = state.services.get(command.service)
    if service is None:
        raise CommandRejected("not_found", f"there is no service {display_name(command.service)}")
    blocked = _blocked(state)
    give_up_losses(state, service.spec)
    reserve_volumes(state, command.reservations)
    _resume(state, blocked, command.at_ms)


def give_up_losses(state: ClusterState, spec: ServiceSpec) -> None:
    """Forget the lost data of `spec`. A replica whose node still exists stays on it."""
    for loss in losses_of(state, spec):
        record, node = _record(state, loss.volume.id, loss.volume.path), loss.location.node
        _forget_results(state, spec, loss)
        for standby in file_standbys_of(state, (record.id,), node):
            if standby.main_volume == record.id:
                state.standbys[standby.id] = replace(standby, main_volume="")
        if node in state.nodes:
            _put_location(state, record, _new_location(state, node))
        else:
            _store(state, _without_node(record, node))


def _forget_results(state: ClusterState, spec: ServiceSpec, loss: Loss) -> None:
    """Let the jobs that prepared the lost data run again: those that mount it, and those that depend on `spec`."""
    for job in [one for one in state.services.values() if one.results and not is_run(one.spec)]:
        depends = job.spec.project == spec.project and any(one.service == spec.name for one in job.spec.depends_on)
        if depends or any(one.id == loss.volume.id for one in local_volumes(job.spec, loss.slot)):
            state.services[job.id] = replace(job, results=())


def _blocked(state: ClusterState) -> list[ServiceId]:
    return [service for service, record in state.services.items() if losses_of(state, record.spec)]


def _resume(state: ClusterState, blocked: list[ServiceId], at_ms: WallMs) -> None:
    """Start a rollout for each service that is no longer blocked, unless it is in the middle of an update."""
    for service in blocked:
        record = state.services[service]
        is_current = all(
            one.template == record.current.template for one in state.allocation_table.of_service(service).values()
        )
        if (
            is_current
            and not record.is_staged
            and record.rollout.waits_for is None
            and not losses_of(state, record.spec)
        ):
            rollout = new_rollout(record.spec, record.current.revision, at_ms, base_of(state, record))
            state.services[service] = replace(record, rollout=replace(rollout, promoted_at_ms=at_ms))


def _record(state: ClusterState, volume: str, path: str) -> VolumeRecord:
    return state.volumes.get(volume) or VolumeRecord(id=volume, homes=(), path=path)


def _new_location(state: ClusterState, node: NodeId) -> VolumeLocation:
    return VolumeLocation(node=node, node_name=state.nodes[node].name)


def _put_location(state: ClusterState, record: VolumeRecord, location: VolumeLocation) -> None:
    others = (one for one in record.locations if one.node != location.node)
    state.volumes[record.id] = replace(record, locations=(*others, location))


def _store(state: ClusterState, record: VolumeRecord) -> None:
    if record.homes or record.locations or record.engine_name:
        state.volumes[record.id] = record
    else:
        state.volumes.pop(record.id, None)


def _forget_oldest(state: ClusterState) -> None:
    if len(state.volumes) <= VOLUMES_MAX:
        return
    for volume, record in list(state.volumes.items()):
        is_used = any(home.service in state.services for home in record.homes)
        if len(state.volumes) > VOLUMES_MAX and not is_used and not (record.engine_name and _is_mounted(state, volume)):
            del state.volumes[volume]


def _is_mounted(state: ClusterState, volume: str) -> bool:
    return any(one.id == volume for record in state.services.values() for one in volumes_of(record.spec))
