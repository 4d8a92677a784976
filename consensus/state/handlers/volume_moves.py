"""Advance volume moves and promotions.

    copying → switching → starting → done
        └─────────┴→ failed

`SwitchOwner` and a failure both end `switching`, and the log orders them, so exactly one node owns the data. A phase
is never entered twice: another attempt is a new move. A promotion starts in `switching`.
"""

from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    CancelMove,
    FailMove,
    FinishMove,
    MoveCommand,
    MoveVolume,
    PromoteFileStandby,
    ReportMoveProgress,
    SwitchOwner,
)
from consensus.state.handlers.plans import forget_removed
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
    touch_plans,
)
from consensus.state.handlers.volumes.cleanup import add_leftovers, check_transfer_id
from consensus.state.handlers.volumes.file_standbys import (
    check_vacant,
    drop_file_standby,
    require_copyable,
    require_file_standby,
)
from consensus.state.handlers.volumes.locations import hand_over
from consensus.state.queries.volume_transfers import BEFORE_SWITCH, active_moves, file_standbys_of
from consensus.state.queries.volumes.groups import added_volumes, allocations_using, outermost, owners
from consensus.state.queries.volumes.links import move_conflict
from consensus.state.records.volume_transfers import Cleanup, FileStandbyRecord, MoveRecord, Replica, VolumeRef
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, StateRevision
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs
from orca.model.volumes.views import MovePhase

ACTIVE_MAX: Final = 200
FINISHED_KEPT: Final = 500


def apply_move(state: ClusterState, at: StateRevision, command: MoveCommand) -> HandlerResult:
    """Apply a command about a move or a promotion."""
    match command:
        case MoveVolume():
            _begin_move(state, command)
        case PromoteFileStandby():
            _begin_promotion(state, command)
        case ReportMoveProgress():
            move = _in_phase(state, command.move, MovePhase.COPYING)
            _put(state, replace(move, copied_bytes=command.copied_bytes, total_bytes=command.total_bytes))
            touch(state, at)
            return NOTHING
        case BeginSwitch():
            _begin_switch(state, _in_phase(state, command.move, MovePhase.COPYING), command.at_ms)
        case SwitchOwner():
            _switch(state, _in_phase(state, command.move, MovePhase.SWITCHING), command)
        case FinishMove():
            move = _in_phase(state, command.move, MovePhase.STARTING)
            _finish(state, move, command.at_ms, is_proven=command.is_proven)
        case FailMove():
            check_text("the failure", command.failure, length_max=TEXT_MAX)
            _fail(state, _in_phase(state, command.move, *BEFORE_SWITCH), command.failure, command.at_ms)
        case CancelMove():
            _fail(state, _in_phase(state, command.move, *BEFORE_SWITCH), f"cancelled by {command.actor}", command.at_ms)
        case _:
            assert_never(command)
    touch_plans(state, at)
    return NOTHING


def end_transfers(state: ClusterState, node: NodeId, at_ms: WallMs) -> None:
    """End what depends on a node that is being removed. Its standbys stay, so that they are reported as stale."""
    for move in list(state.volume_moves.values()):
        is_needed = node == move.target or (node == move.source and not move.standby)
        if move.phase in BEFORE_SWITCH and is_needed:
            _fail(state, move, f"{state.nodes[node].name} was removed from the cluster", at_ms)
        elif move.phase is MovePhase.STARTING and node == move.target:
            _finish(state, move, at_ms, is_proven=False)
        elif move.phase is MovePhase.DONE and node == move.target:
            _spare_source(state, move, at_ms)
    for standby in [one for one in state.standbys.values() if one.target == node]:
        failure = f"{standby.target_name} was removed from the cluster"
        state.standbys[standby.id] = replace(standby, data_at_ms=None, failure=failure, served=standby.requests)
    for key in [key for key, one in state.leftovers.items() if one.node == node]:
        del state.leftovers[key]


def _spare_source(state: ClusterState, move: MoveRecord, at_ms: WallMs) -> None:
    """Have the source set aside what it has yet to delete, which may now be the only copy."""
    for one in list(state.leftovers.values()):
        if one.transfer == move.id and one.action is Cleanup.DELETE:
            del state.leftovers[one.key]
            add_leftovers(state, move.id, (one.volume,), one.node, Cleanup.SET_ASIDE, at_ms)


def _in_phase(state: ClusterState, name: str, *phases: MovePhase) -> MoveRecord:
    move = state.volume_moves.get(name)
    if move is None:
        raise CommandRejected("not_found", "the move has ended")
    if move.phase not in phases:
        owner = move.target_name if move.phase in {MovePhase.STARTING, MovePhase.DONE} else move.source_name
        raise CommandRejected("conflict", f"the move is in phase {move.phase.value}, and {owner} owns the volume")
    return move


def _put(state: ClusterState, move: MoveRecord) -> None:
    state.volume_moves[move.id] = move


def _begin_move(state: ClusterState, command: MoveVolume) -> None:
    check_transfer_id(state, command.move)
    group = require_copyable(state, command.volume, command.source, command.target)
    _check_unlinked(state, group.volume_ids, command.source)
    names = state.nodes[command.source].name, state.nodes[command.target].name
    _add(state, _new_move(command.move, group.volumes, (command.source, command.target), names, command.at_ms))


def _begin_promotion(state: ClusterState, command: PromoteFileStandby) -> None:
    check_transfer_id(state, command.move)
    standby = require_file_standby(state, command.standby)
    if standby.data_at_ms is None:
        raise CommandRejected("conflict", f"the standby on {standby.target_name} has no complete copy to promote")
    if moves := [one for one in active_moves(state, standby.volume_ids) if one.phase in BEFORE_SWITCH]:
        raise CommandRejected(
            "conflict",
            f"volume {moves[0].label} is being moved to {moves[0].target_name}; cancel that first: "
            f"`orca volume move {command.volume} --cancel`",
        )
    nodes, names = (standby.source, standby.target), (standby.source_name, standby.target_name)
    move = _new_move(command.move, standby.volumes, nodes, names, command.at_ms)
    _check_unchanged(state, move)
    move = replace(move, phase=MovePhase.SWITCHING, standby=standby.id, data_at_ms=standby.data_at_ms)
    _add(state, replace(move, restarts=_restarts(state, move)))


def _new_move(
    name: str, volumes: tuple[VolumeRef, ...], nodes: tuple[NodeId, NodeId], names: tuple[str, str], at_ms: WallMs
) -> MoveRecord:
    return MoveRecord(
        id=name,
        volumes=volumes,
        source=nodes[0],
        source_name=names[0],
        target=nodes[1],
        target_name=names[1],
        phase=MovePhase.COPYING,
        started_at_ms=at_ms,
        changed_at_ms=at_ms,
    )


def _add(state: ClusterState, move: MoveRecord) -> None:
    """Add a move in place of the earlier ones of the same data."""
    active = sum(not one.phase.is_over for one in state.volume_moves.values())
    check_capacity("volume moves in progress", active, ACTIVE_MAX, "wait for some to finish")
    for earlier in list(state.volume_moves.values()):
        owner = earlier.source if earlier.phase is MovePhase.FAILED else earlier.target
        if earlier.volume_ids & move.volume_ids and owner == move.source:
            if earlier.phase is MovePhase.STARTING:
                _finish(state, earlier, move.started_at_ms, is_proven=False)
            move = replace(move, restarts=tuple(dict.fromkeys((*move.restarts, *earlier.restarts))))
            del state.volume_moves[earlier.id]
    _put(state, move)
    for name in [one.id for one in state.volume_moves.values() if one.phase.is_over][:-FINISHED_KEPT]:
        del state.volume_moves[name]


def _check_unchanged(state: ClusterState, move: MoveRecord) -> None:
    """Reject the command unless the copied volumes are exactly what the source's replicas need."""
    for volume in move.volumes:
        record = state.volumes.get(volume.id)
        if record is None or move.source not in owners(record) or record.engine_name != volume.engine_name:
            raise CommandRejected(
                "conflict", f"volume {volume.label} is no longer the one that was copied from {move.source_name}"
            )
    check_vacant(state, move.volume_ids, move.target)
    if not move.standby and (added := added_volumes(state, move)):
        raise CommandRejected("conflict", f"volume {added[0].label} was added during the move; start the move again")
    if not move.standby:
        _check_unlinked(state, move.volume_ids, move.source)


def _check_unlinked(state: ClusterState, volumes: frozenset[str], source: NodeId) -> None:
    if state.schema >= SchemaChange.VOLUME_IDENTITY and (conflict := move_conflict(state, volumes, source)):
        raise CommandRejected("conflict", conflict)


def _running(state: ClusterState, move: MoveRecord) -> list[Replica]:
    users = allocations_using(state, move.source, move.volume_ids)
    return sorted((one.service, one.slot) for one in users if one.desired is DesiredStatus.RUNNING)


def _restarts(state: ClusterState, move: MoveRecord) -> tuple[Replica, ...]:
    return tuple(dict.fromkeys((*move.restarts, *_running(state, move))))


def _begin_switch(state: ClusterState, move: MoveRecord, at_ms: WallMs) -> None:
    move = replace(
        move,
        phase=MovePhase.SWITCHING,
        changed_at_ms=at_ms,
        stopped_at_ms=at_ms,
        copied_bytes=move.total_bytes,
        restarts=_restarts(state, move),
    )
    _check_unchanged(state, move)
    _put(state, move)


def _switch(state: ClusterState, move: MoveRecord, command: SwitchOwner) -> None:
    if move.standby:  # its copy lacks the volumes that were added after the last refresh
        move = replace(move, volumes=tuple(one for one in move.volumes if one.id in command.fingerprints))
    _check_unchanged(state, move)
    for leftover in state.leftovers.values():
        if leftover.node == move.target and leftover.volume.id in move.volume_ids and leftover.occupies_volume:
            raise CommandRejected("conflict", f"{move.target_name} has yet to clean up an old copy of the volume")
    if not move.volumes or command.fingerprints.keys() != move.volume_ids:
        raise CommandRejected("conflict", f"{move.target_name} does not have every volume of {move.label}")
    # The source has confirmed that these stopped, or it is gone and never will.
    for one in allocations_using(state, move.source, move.volume_ids):
        if one.desired is DesiredStatus.STOPPED or (move.standby and one.id not in command.finished):
            del state.allocations[one.id]
    forget_removed(state)
    hand_over(state, command.fingerprints, move.source, move.target, command.at_ms)
    for number, standby in enumerate(file_standbys_of(state, move.volume_ids, move.source)):
        _follow(state, standby, move, f"{move.id}s{number}", command.at_ms)
    if move.standby:
        add_leftovers(state, move.id, move.volumes, move.source, Cleanup.SET_ASIDE, command.at_ms)
    else:
        add_leftovers(state, move.id, move.volumes, move.target, Cleanup.DELETE_COPY, command.at_ms)
    _put(state, replace(move, phase=MovePhase.STARTING, changed_at_ms=command.at_ms, data_at_ms=command.data_at_ms))


def _follow(state: ClusterState, standby: FileStandbyRecord, move: MoveRecord, new_id: str, at_ms: WallMs) -> None:
    """Point a standby at the new owner. If that is its own node, the two nodes swap roles under `new_id`."""
    followed = replace(standby, source=move.target, source_name=move.target_name)
    if standby.target == move.target:
        drop_file_standby(state, standby, at_ms)
        followed = replace(
            followed,
            id=new_id,
            target=move.source,
            target_name=move.source_name,
            since_ms=at_ms,
            data_at_ms=None,
            failure="",
            served=standby.requests,
        )
    state.standbys[followed.id] = followed


def _finish(state: ClusterState, move: MoveRecord, at_ms: WallMs, *, is_proven: bool) -> None:
    for volume in () if move.standby else outermost(move.volumes):
        is_disposable = is_proven and not move.has_lost_copy and not volume.path and not volume.engine_name
        action = Cleanup.DELETE if is_disposable else Cleanup.SET_ASIDE
        add_leftovers(state, move.id, (volume,), move.source, action, at_ms)
    _put(state, replace(move, phase=MovePhase.DONE, changed_at_ms=at_ms, restarts=()))


def _fail(state: ClusterState, move: MoveRecord, failure: str, at_ms: WallMs) -> None:
    if move.phase is MovePhase.SWITCHING:
        add_leftovers(state, move.standby or move.id, move.volumes, move.target, Cleanup.UNINSTALL, at_ms)
    if not move.standby:
        add_leftovers(state, move.id, move.volumes, move.target, Cleanup.DELETE_COPY, at_ms)
    # A replica that was never stopped must not ignore a cordon: a drain's deadline would start it beside itself.
    running = _running(state, move)
    restarts = tuple(one for one in move.restarts if one not in running)
    drain = state.nodes[move.source].drain if move.source in state.nodes else None
    move = replace(move, restarts=restarts, failed_drain_ms=None if drain is None else drain.since_ms)
    _put(state, replace(move, phase=MovePhase.FAILED, changed_at_ms=at_ms, failure=failure))
