"""Describe volumes for the API: their users, locations, moves, standbys and leftovers. No I/O."""

from collections.abc import Iterator, Mapping

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.volume_moves import move_message
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of, group_of_volumes
from consensus.state.queries.volume_transfers import active_moves, file_standbys_of, stale_at_ms
from consensus.state.queries.volumes.links import removal_conflict
from consensus.state.queries.volumes.sharing import describe_split, is_split
from consensus.state.records.volume_transfers import Cleanup, FileStandbyRecord, LeftoverRecord, MoveRecord
from consensus.state.records.volumes import VolumeRecord
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.volumes.storage import Volume, volumes_of
from orca.model.volumes.views import (
    LeftoverView,
    StandbyView,
    VolumeLocationView,
    VolumeMountView,
    VolumeMoveView,
    VolumeView,
)

Sizes = Mapping[NodeId, Mapping[str, int | None]]
"""The volumes that nodes have reported, with their sizes."""


def volume_views(situation: SchedulingContext, sizes: Sizes, only: str = "") -> Iterator[VolumeView]:
    """Yield every volume that a service mounts or that a node has data of, or `only` the one with that ID."""
    state = situation.state
    users: dict[str, dict[tuple[ServiceId, str], Volume]] = {}
    for service in state.services.values():
        for slot in range(max(service.spec.replicas, 1)):  # each replica has its own image volumes
            for volume in volumes_of(service.spec, slot):
                users.setdefault(volume.id, {})[service.id, volume.mount.target] = volume
    leftovers: dict[str, list[LeftoverRecord]] = {}
    for leftover in state.leftovers.values():
        leftovers.setdefault(leftover.volume.id, []).append(leftover)
    moves = {name: one for one in state.volume_moves.values() for name in one.volume_ids}
    standbys = {name: one for one in state.standbys.values() for name in one.volume_ids}
    names = set().union(users, state.volumes, leftovers, *sizes.values())
    for volume_id in sorted(names & {only} if only else names):
        project, _, name = volume_id.partition("/")
        mounts, left = users.get(volume_id, {}), leftovers.get(volume_id, [])
        record = state.volumes.get(volume_id) or VolumeRecord(id=volume_id, homes=())
        yield VolumeView(
            project=ProjectName(project),
            name=name,
            path=next((one.path for one in mounts.values()), record.path),
            is_shared=any(one.mount.shared for one in mounts.values()),
            mounts=tuple(
                VolumeMountView(service=user, target=target, read_only=mounts[user, target].mount.read_only)
                for user, target in sorted(mounts)
            ),
            locations=_locations(state, record, sizes, left),
            is_orphan=not mounts and not removal_conflict(state, volume_id),
            docker_name=record.engine_name,
            move=_move_view(situation, moves[volume_id]) if volume_id in moves else None,
            standby=_standby_view(standbys[volume_id], situation.now_ms) if volume_id in standbys else None,
            leftovers=tuple(_leftover_view(state, one) for one in left),
            split="; ".join(describe_split(state, record)) if is_split(state, record) else "",
        )


def _locations(
    state: ClusterState, record: VolumeRecord, sizes: Sizes, leftovers: list[LeftoverRecord]
) -> tuple[VolumeLocationView, ...]:
    nodes = [*(one.node for one in record.locations), *(one.node for one in record.homes)]
    if found := [node for node, reported in sizes.items() if record.id in reported]:
        # These have a volume of that name only to hold a copy.
        transfers = (*active_moves(state, (record.id,)), *file_standbys_of(state, (record.id,)))
        holders = {node for one in transfers for node in (one.source, one.target)} | {one.node for one in leftovers}
        if (pool := failover_group_of(state, (record.id,))) is not None:
            holders.update(pool.standbys)
        nodes += sorted(set(found) - holders)
    group = group_of_volumes(state, (record.id,))
    roles = {} if group is None else dict.fromkeys(group.members, "standby") | {group.owner: "primary"}
    views = []
    for node in dict.fromkeys(nodes):
        location, saved = record.location(node), state.known_backups.volumes.get(f"{record.id}@{node}")
        former_name = str(node) if location is None else location.node_name
        views.append(
            VolumeLocationView(
                node=node,
                node_name=state.nodes[node].name if node in state.nodes else former_name,
                lost_at_ms=None if location is None else location.lost_at_ms,
                postgres_role=roles.get(node, ""),
                size_bytes=sizes.get(node, {}).get(record.id),
                last_backup_at_ms=record.backup_at_ms
                if saved is None or saved.made is None
                else max(saved.made.at_ms, record.backup_at_ms or saved.made.at_ms),
            )
        )
    return tuple(views)


def _move_view(situation: SchedulingContext, move: MoveRecord) -> VolumeMoveView:
    return VolumeMoveView(
        id=move.id,
        volumes=tuple(one.id for one in move.volumes),
        source=move.source_name,
        target=move.target_name,
        phase=move.phase,
        started_at_ms=move.started_at_ms,
        changed_at_ms=move.changed_at_ms,
        copied_bytes=move.copied_bytes,
        total_bytes=move.total_bytes,
        stopped_at_ms=move.stopped_at_ms,
        is_promotion=bool(move.standby),
        data_at_ms=move.data_at_ms,
        message=move_message(situation, move),
        lost_until_ms=move.lost_until_ms,
        last_write_at_ms=None if move.lost_until_ms is None else move.last_write_at_ms,
    )


def _standby_view(standby: FileStandbyRecord, now_ms: int) -> StandbyView:
    return StandbyView(
        volumes=tuple(one.id for one in standby.volumes),
        source=standby.source_name,
        target=standby.target_name,
        interval_s=standby.interval_ms / 1000,
        data_at_ms=standby.data_at_ms,
        age_s=None if standby.data_at_ms is None else max(0, now_ms - standby.data_at_ms) / 1000,
        pause_ms=standby.pause_ms,
        is_stale=now_ms >= stale_at_ms(standby),
        is_pending=standby.served < standby.requests,
        failure=standby.failure,
    )


def _leftover_view(state: ClusterState, leftover: LeftoverRecord) -> LeftoverView:
    return LeftoverView(
        node_name=state.nodes[leftover.node].name,
        action=leftover.action.value,
        since_ms=leftover.since_ms,
        path=leftover.place if leftover.action is Cleanup.KEEP else "",
        failure=leftover.failure,
    )
