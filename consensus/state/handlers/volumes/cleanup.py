"""Remove volumes, and track the data that nodes have yet to delete or set aside."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import CleanupCommand, RemoveVolume, ReportCleanup
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch_plans,
)
from consensus.state.handlers.volumes.locations import forget_copy
from consensus.state.queries.replicated_data.interface import MemberGroup
from consensus.state.queries.replicated_data.lookup import (
    failover_group_of,
    group_of_service,
    group_of_volumes,
    transfer_conflict,
)
from consensus.state.queries.restores.former_services import former_services_of
from consensus.state.queries.restores.returning_volumes import outlasts_volumes
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volume_transfers import active_moves, file_standbys_of
from consensus.state.queries.volumes.groups import allocations_using, outermost, owners, reference
from consensus.state.queries.volumes.links import removal_conflict
from consensus.state.records.failover import Deletion, FailoverGroup
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord, VolumeRef
from consensus.state.records.volumes import VolumeRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, StateRevision, display_name
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs
from orca.model.volumes.storage import volumes_of

LEFTOVERS_MAX: Final = 20_000
PATH_MAX: Final = 8_192


def apply_cleanup(state: ClusterState, at: StateRevision, command: CleanupCommand) -> HandlerResult:
    """Apply a volume's removal, or a node's report about a leftover."""
    if isinstance(command, ReportCleanup):
        _report(state, command)
    elif command.is_set_aside:
        _remove_set_aside(state, command)
    elif command.copy_on is not None:
        _remove_copy(state, command, command.copy_on)
    else:
        _remove(state, command)
    touch_plans(state, at)
    return NOTHING


def check_transfer_id(state: ClusterState, name: str) -> None:
    """Reject an ID that is in use or is unsafe as a directory name, and any transfer while leftovers pile up."""
    if not (name.isascii() and name.isalnum() and len(name) <= 64):
        raise CommandRejected("invalid_request", f"invalid transfer ID {name[:80]!r}: use letters and digits")
    if name in state.volume_moves or name in state.standbys:
        raise CommandRejected("conflict", f"transfer ID {name} is in use")
    check_capacity("old copies of volumes", len(state.leftovers), LEFTOVERS_MAX, "see `orca volume ls`")


def add_leftovers(
    state: ClusterState, transfer: str, volumes: Sequence[VolumeRef], node: NodeId, action: Cleanup, at_ms: WallMs
) -> None:
    """Have `node` clean up after `transfer`, unless it has left the cluster."""
    for volume in outermost(volumes) if node in state.nodes else ():
        one = LeftoverRecord(transfer=transfer, volume=volume, node=node, action=action, since_ms=at_ms)
        state.leftovers[one.key] = one


def _report(state: ClusterState, command: ReportCleanup) -> None:
    check_text("the path", command.place, length_max=PATH_MAX, may_be_empty=True)
    check_text("the failure", command.failure, length_max=TEXT_MAX, may_be_empty=True)
    one = state.leftovers.get(command.leftover)
    if one is None:
        return
    if command.failure:
        state.leftovers[one.key] = replace(one, failure=command.failure)
        return
    del state.leftovers[one.key]
    record_promotion_loss(state, one, command)
    if command.place:
        kept = replace(one, action=Cleanup.KEEP, place=command.place, failure="", since_ms=command.at_ms)
        state.leftovers[kept.key] = kept


def _remove_set_aside(state: ClusterState, command: RemoveVolume) -> None:
    kept = [one for one in state.leftovers.values() if one.volume.id == command.volume and one.action is Cleanup.KEEP]
    if not kept:
        raise CommandRejected("not_found", f"no node has set aside data of volume {command.volume}")
    for one in kept:
        del state.leftovers[one.key]
        add_leftovers(state, one.transfer, (one.volume,), one.node, Cleanup.DELETE_SET_ASIDE, command.at_ms)


def _remove(state: ClusterState, command: RemoveVolume) -> None:
    check_text("the volume", command.volume, length_max=TEXT_MAX)
    check_transfer_id(state, command.removal)
    _check_unused(state, command.volume)
    if (group := group_of_volumes(state, (command.volume,))) is not None:
        _remove_replicated(state, group, command)
    _release_from_pool(state, command)
    record = state.volumes.pop(command.volume, None)
    volume = VolumeRef(id=command.volume) if record is None else reference(record)
    for move in [one for one in state.volume_moves.values() if one.volume_ids == {volume.id}]:
        del state.volume_moves[move.id]
    if not volume.path and not volume.engine_name:  # Orca did not create the others
        for node in (*command.nodes, *owners(record)):
            add_leftovers(state, command.removal, (volume,), node, Cleanup.DELETE, command.at_ms)


def _release_from_pool(state: ClusterState, command: RemoveVolume) -> None:
    """Files that Orca did not create stay. The scheduler moves them out of the pool once their record is gone."""
    volume = command.volume
    if (group := failover_group_of(state, (volume,))) is None:
        return
    if group.change is not None and volume in group.change.volume_ids:
        raise CommandRejected("conflict", f"volume {volume} is moving into or out of its pool; try again shortly")
    others = tuple(one for one in group.volumes if one.id != volume or one.path or one.engine_name)
    state.failover[group.project] = group.revised(volumes=others, deletion=_deletion(state, group, command))


def _deletion(state: ClusterState, group: FailoverGroup, command: RemoveVolume) -> Deletion | None:
    """Return how long the history outlasts a removal, if it does."""
    if not outlasts_volumes(state, group):
        return None

    # A project's volumes are removed one by one, and only the snapshot from before the first has them all.
    earlier = group.recent_deletion(command.earliest_ms)
    last_removal_ms = max((former.removed_at_ms for former in former_services_of(state, group.project)), default=0)
    at_ms = command.snapshot_at_ms or command.at_ms
    if earlier is not None and not services_of(state, group.project) and last_removal_ms <= earlier.recorded_at_ms:
        at_ms = earlier.at_ms
    keep_ms = int(group.settings.history.keep_s * 1000)
    return Deletion(at_ms=at_ms, recorded_at_ms=command.at_ms, until_ms=WallMs(command.at_ms + keep_ms))


def _remove_copy(state: ClusterState, command: RemoveVolume, node: NodeId) -> None:
    check_text("the volume", command.volume, length_max=TEXT_MAX)
    check_transfer_id(state, command.removal)
    record = state.volumes.get(command.volume)
    if record is None or node not in owners(record):
        raise CommandRejected("not_found", f"volume {command.volume} has no copy on that node")
    if conflict := _copy_conflict(state, record, node):
        raise CommandRejected("conflict", conflict)
    forget_copy(state, record, node, command.at_ms)
    if not record.path and not record.engine_name:
        add_leftovers(state, command.removal, (reference(record),), node, Cleanup.DELETE, command.at_ms)


def _copy_conflict(state: ClusterState, record: VolumeRecord, node: NodeId) -> str:
    """Return why the copy on `node` must stay; empty if it may be removed."""
    if conflict := transfer_conflict(state, (record.id,)) or removal_conflict(state, record.id):
        return conflict
    if all(other == node or other in record.lost for other in owners(record)):
        return f"no other node has an intact copy of volume {record.id}"
    if active_moves(state, (record.id,)):
        return f"volume {record.id} is being moved; wait for the move or cancel it"
    if standbys := file_standbys_of(state, (record.id,), node):
        command = f"orca volume standby {record.id} --from {standbys[0].source_name} --off"
        return f"that copy of volume {record.id} has a standby; remove it first: `{command}`"
    for allocation in sorted(allocations_using(state, node, (record.id,)), key=lambda user: (user.slot, user.id)):
        service = state.services.get(allocation.service)
        has_finished = service is not None and any(result.slot == allocation.slot for result in service.results)
        if allocation.desired is DesiredStatus.RUNNING and not has_finished:
            name = display_name(allocation.service)
            command = f"orca scale {name}={allocation.slot}" if allocation.slot else f"orca stop {name}"
            return (
                f"{name}.{allocation.slot + 1} uses that copy of volume {record.id}; run `{command}` first, and undo "
                "that afterwards"
            )
    return ""


def _remove_replicated(state: ClusterState, group: MemberGroup, command: RemoveVolume) -> None:
    """The group ends with the owner's last volume: until then, it must be known which copy that is."""
    record = state.volumes.get(command.volume)
    if record is not None and (record.path or record.engine_name):  # its files stay, and a deploy could find any copy
        for standby in group.standbys():
            if standby.is_complete:
                volumes = (reference(record),)
                add_leftovers(state, command.removal, volumes, standby.node, Cleanup.SET_ASIDE, command.at_ms)
    others = (volume for volume in group.volumes if volume != command.volume)
    if not any(group.owner in owners(state.volumes.get(volume)) for volume in others):
        group.forget()


def _check_unused(state: ClusterState, volume: str) -> None:
    """A replicated database need not wait for a member that is down: a node cleans up only what nothing uses."""
    project = volume.partition("/")[0]
    users = {
        record.id
        for record in state.services.values()
        for slot in range(max(1, record.spec.replicas) if record.spec.project == project else 0)
        if any(one.id == volume for one in volumes_of(record.spec, slot))
    }
    hint = "remove the service, or deploy it without the volume"
    for one in () if users else state.allocations.values():
        if one.desired is DesiredStatus.STOPPED and group_of_service(state, one.service) is not None:
            continue
        if any(mounted.id == volume for mounted in volumes_of(state.spec_of(one), one.slot)):
            users.add(one.service)
            hint = "wait until the old replicas have stopped" if one.desired is DesiredStatus.STOPPED else hint
    if users:
        names = ", ".join(map(display_name, sorted(users)))
        raise CommandRejected("conflict", f"volume {volume} is in use by {names}; {hint}")
    if state.schema >= SchemaChange.VOLUME_IDENTITY and (conflict := removal_conflict(state, volume)):
        raise CommandRejected("conflict", conflict)
    if active_moves(state, (volume,)):
        raise CommandRejected("conflict", f"volume {volume} is being moved; wait for the move or cancel it")
    if file_standbys_of(state, (volume,)):
        raise CommandRejected(
            "conflict", f"volume {volume} has a standby; remove it first: `orca volume standby {volume} --off`"
        )


def record_promotion_loss(state: ClusterState, done: LeftoverRecord, command: ReportCleanup) -> None:
    """Record how long the former owner of a promoted volume went on writing.

    Call after removing `done`. The loss ends when the last volume of the promotion is set aside.
    """
    move = state.volume_moves.get(done.transfer)
    if (
        move is None
        or not move.standby
        or done.action is not Cleanup.SET_ASIDE
        or state.schema < SchemaChange.LOSS_WINDOW
    ):
        return
    is_open = any((one.transfer, one.action) == (move.id, done.action) for one in state.leftovers.values())
    state.volume_moves[move.id] = replace(
        move,
        lost_until_ms=None if is_open else command.at_ms,
        last_write_at_ms=max(filter(None, (move.last_write_at_ms, command.last_write_at_ms)), default=None),
    )
