"""Set up and remove standbys, and record their refreshes."""

from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import (
    ExtendFileStandby,
    FileStandbyCommand,
    RemoveFileStandby,
    ReportRefresh,
    SetFileStandby,
)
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
from consensus.state.queries.replicated_data.lookup import transfer_conflict
from consensus.state.queries.volume_transfers import (
    BEFORE_SWITCH,
    active_moves,
    file_standby_conflict,
    file_standbys_of,
)
from consensus.state.queries.volumes.groups import VolumeGroup, added_volumes, group_of, owners
from consensus.state.records.volume_transfers import Cleanup, FileStandbyRecord
from orca.model.ids import NodeId, StateRevision
from orca.model.units import WallMs

STANDBYS_MAX: Final = 1_000
INTERVAL_MS_MIN: Final = 1_000
INTERVAL_MS_MAX: Final = 31 * 86_400_000
PAUSE_MS_MAX: Final = 3_600_000


def apply_file_standby(state: ClusterState, at: StateRevision, command: FileStandbyCommand) -> HandlerResult:
    """Apply a command about a standby."""
    match command:
        case SetFileStandby():
            _set(state, command)
        case RemoveFileStandby():
            standby = require_file_standby(state, command.standby)
            _check_not_promoting(state, standby)
            drop_file_standby(state, standby, command.at_ms)
        case ExtendFileStandby():
            _extend(state, _require_refreshable(state, command.standby))
        case ReportRefresh():
            _report(state, command)
            touch(state, at)
            return NOTHING
        case _:
            assert_never(command)
    touch_plans(state, at)
    return NOTHING


def require_file_standby(state: ClusterState, name: str) -> FileStandbyRecord:
    """Return a standby, or reject the command."""
    if name not in state.standbys:
        raise CommandRejected("not_found", "the standby has been removed or replaced")
    return state.standbys[name]


def require_copyable(state: ClusterState, volume: str, source: NodeId, target: NodeId) -> VolumeGroup:
    """Return the group of `volume` on `source`, or reject the command if `target` cannot take a copy of it."""
    for node in (source, target):
        if node not in state.nodes:
            raise CommandRejected("not_found", f"node {node} is not in the cluster")
    group = group_of(state, volume, source)
    if group is None:
        raise CommandRejected("not_found", f"volume {volume} is not on {state.nodes[source].name}")
    if conflict := transfer_conflict(state, group.volume_ids):
        raise CommandRejected("conflict", conflict)
    for one in group.volumes:
        if source in state.volumes[one.id].lost:
            raise CommandRejected("conflict", f"volume {one.label} is lost; restore it, or promote its standby")
    check_vacant(state, group.volume_ids, target)
    if conflict := file_standby_conflict(state, group.volume_ids, source, target):
        raise CommandRejected("conflict", f"{conflict}; choose another node")
    if moves := [one for one in active_moves(state, group.volume_ids) if one.phase in BEFORE_SWITCH]:
        raise CommandRejected(
            "conflict",
            f"volume {moves[0].label} is being moved to {moves[0].target_name}; wait for that, or cancel it: "
            f"`orca volume move {volume} --cancel`",
        )
    return group


def check_vacant(state: ClusterState, volumes: frozenset[str], node: NodeId) -> None:
    """Reject the command if `node` owns data under one of these names."""
    for volume in sorted(volumes):
        if node in owners(state.volumes.get(volume)):
            raise CommandRejected(
                "conflict", f"{state.nodes[node].name} already has volume {volume}; choose another node"
            )


def drop_file_standby(state: ClusterState, standby: FileStandbyRecord, at_ms: WallMs) -> None:
    """Remove a standby and have its copy deleted."""
    del state.standbys[standby.id]
    add_leftovers(state, standby.id, standby.volumes, standby.target, Cleanup.DELETE_COPY, at_ms)


def _check_not_promoting(state: ClusterState, standby: FileStandbyRecord) -> None:
    if any(one.standby == standby.id for one in active_moves(state, standby.volume_ids)):
        raise CommandRejected("conflict", f"the standby of volume {standby.label} is being promoted")


def _set(state: ClusterState, command: SetFileStandby) -> None:
    if not INTERVAL_MS_MIN <= command.interval_ms <= INTERVAL_MS_MAX:
        raise CommandRejected("invalid_request", "invalid standby interval: must be between 1 second and 31 days")
    if not 0 < command.pause_max_ms <= PAUSE_MS_MAX:
        raise CommandRejected("invalid_request", "invalid pause limit: must be above 0 and at most 1 hour")
    check_transfer_id(state, command.standby)
    group = require_copyable(state, command.volume, command.source, command.target)
    present = file_standbys_of(state, group.volume_ids, command.source)
    kept = next((one for one in present if one.target == command.target), None)
    if not present:
        check_capacity("standbys", len(state.standbys), STANDBYS_MAX, "remove unused ones")
    for one in present:
        if one is not kept:
            drop_file_standby(state, one, command.at_ms)
    if kept is not None:
        state.standbys[kept.id] = replace(
            kept, interval_ms=command.interval_ms, pause_max_ms=command.pause_max_ms, requests=kept.requests + 1
        )
        return
    state.standbys[command.standby] = FileStandbyRecord(
        id=command.standby,
        volumes=group.volumes,
        source=command.source,
        source_name=state.nodes[command.source].name,
        target=command.target,
        target_name=state.nodes[command.target].name,
        interval_ms=command.interval_ms,
        pause_max_ms=command.pause_max_ms,
        since_ms=command.at_ms,
    )


def _require_refreshable(state: ClusterState, name: str) -> FileStandbyRecord:
    """A report can arrive after its node was removed, and must not make the standby look promotable."""
    standby = require_file_standby(state, name)
    if standby.target not in state.nodes:
        raise CommandRejected("conflict", f"{standby.target_name} was removed from the cluster")
    return standby


def _drop_covered(state: ClusterState, standby: FileStandbyRecord, at_ms: WallMs) -> None:
    """Keep one standby for groups that a service has joined, so that a volume's name identifies its standby."""
    for one in file_standbys_of(state, standby.volume_ids, standby.source):
        if one.id != standby.id and one.volume_ids <= standby.volume_ids and not active_moves(state, one.volume_ids):
            drop_file_standby(state, one, at_ms)


def _extend(state: ClusterState, standby: FileStandbyRecord) -> None:
    added = added_volumes(state, standby)
    check_vacant(state, frozenset(one.id for one in added), standby.target)
    state.standbys[standby.id] = replace(standby, volumes=(*standby.volumes, *added))


def _report(state: ClusterState, command: ReportRefresh) -> None:
    check_text("the failure", command.failure, length_max=TEXT_MAX, may_be_empty=True)
    standby = _require_refreshable(state, command.standby)
    if command.main_volume and command.main_volume not in standby.volume_ids:
        raise CommandRejected("invalid_request", "the main volume is not one of the standby's")
    if command.request >= standby.served:
        if not command.failure and command.data_at_ms is not None:
            _drop_covered(state, standby, command.at_ms)
        state.standbys[standby.id] = replace(
            standby,
            served=min(command.request, standby.requests),
            data_at_ms=command.data_at_ms,
            pause_ms=standby.pause_ms if command.failure else command.pause_ms,
            failure=command.failure,
            main_volume=standby.main_volume if command.failure else command.main_volume,
        )
