"""Adapt generated commands to the current state, so that most of them have an effect."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    Command,
    CommitPlan,
    ExpireLeases,
    LeaseRef,
    PinImage,
    PutAuthority,
    PutDataKey,
    PutIngressAuthority,
    PutSecrets,
    ReencryptSecrets,
    ReleaseLeases,
    RenewLeases,
)
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    CancelMove,
    ExtendFileStandby,
    FailMove,
    FinishMove,
    MoveVolume,
    PromoteFileStandby,
    RemoveFileStandby,
    ReportCleanup,
    ReportMoveProgress,
    ReportRefresh,
    SetFileStandby,
    SwitchOwner,
)
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.volumes.locations import has_home_elsewhere
from consensus.state.schema_changes import SchemaChange
from orca.model.replicas.allocation import DesiredStatus


def on_present_state(command: Command, state: ClusterState, index: int) -> Command:
    """Most plans are made for the state as it is and of a revision that exists; some are not.

    So with leases and secrets: most are asked for at the epoch or version that there is.
    """
    command = _without_harmful_pin(command, state)
    if index % 5 == 0:
        return command
    match command:
        case CommitPlan():
            return _fitting_plan(command, state, index)
        case RenewLeases() | ReleaseLeases() | ExpireLeases():
            held = tuple(LeaseRef(lease=one.name, epoch=one.epoch) for one in state.leases.values())
            return msgspec.structs.replace(command, leases=held or command.leases)
        case ReencryptSecrets():
            entries = (
                msgspec.structs.replace(
                    one, expected=state.secrets[one.secret].version, key_version=max(state.data_keys)
                )
                for one in command.entries
                if one.secret in state.secrets
            )
            return msgspec.structs.replace(command, entries=tuple(entries))
        case PutDataKey():
            wrapped = {node: content for node, content in command.wrapped.items() if node in state.nodes}
            return msgspec.structs.replace(command, version=max(state.data_keys, default=0) + 1, wrapped=wrapped)
        case PutAuthority() | PutIngressAuthority():
            return msgspec.structs.replace(command, key_version=max(state.data_keys, default=0))
        case PutSecrets():
            newest = max(state.data_keys, default=0)
            entries = (msgspec.structs.replace(one, expected=None, key_version=newest) for one in command.entries)
            return msgspec.structs.replace(command, entries=tuple(entries))
        case _:
            return _fitting_transfer(command, state, index)


def _without_harmful_pin(command: Command, state: ClusterState) -> Command:
    """No release has proposed such a pin. `test_volume_homes` shows what schema 2 would do with it."""
    if not isinstance(command, PinImage) or state.schema >= SchemaChange.VOLUME_IDENTITY:
        return command
    running = (one for one in state.allocations_of(command.service) if one.desired is DesiredStatus.RUNNING)
    if any(has_home_elsewhere(state, one, state.spec_of(one)) for one in running):
        return msgspec.structs.replace(command, service="default/absent")
    return command


def _fitting_transfer(command: Command, state: ClusterState, index: int) -> Command:
    def any_of(names: list[str], drawn: str) -> str:
        return names[index % len(names)] if names else drawn

    replace = msgspec.structs.replace
    moves = [one.id for one in state.volume_moves.values() if not one.phase.is_over]
    match command:
        case MoveVolume() | SetFileStandby():
            return replace(command, source=any_of(owners(state.volumes.get(command.volume)), command.source))
        case SwitchOwner() if moves:
            move = state.volume_moves[any_of(moves, command.move)]
            return replace(command, move=move.id, fingerprints={one.id: "f" for one in move.volumes})
        case CancelMove() | ReportMoveProgress() | BeginSwitch() | FinishMove() | FailMove():
            return replace(command, move=any_of(moves, command.move))
        case RemoveFileStandby() | PromoteFileStandby() | ExtendFileStandby() | ReportRefresh():
            return replace(command, standby=any_of(list(state.standbys), command.standby))
        case ReportCleanup():
            return replace(command, leftover=any_of(list(state.leftovers), command.leftover))
        case _:
            return command


def _fitting_plan(command: CommitPlan, state: ClusterState, index: int) -> CommitPlan:
    placements = []
    for one in command.placements:
        record = state.services.get(one.service)
        if record is not None and one.id not in state.allocations and one.node not in state.revoked:
            current = record.revisions[-1 if index % 2 else 0]
            placements.append(msgspec.structs.replace(one, revision=current.revision, template=current.template))
    return msgspec.structs.replace(
        command,
        base=state.revision,
        placements=tuple({one.id: one for one in placements}.values()),
        stops=tuple(one for one in command.stops if one in state.allocations),
        forgets=tuple(one for one in command.forgets if one in state.allocations),
    )
