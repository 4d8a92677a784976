"""Queries about volume moves and standbys."""

from collections.abc import Collection
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.model.volumes.views import MovePhase

BEFORE_SWITCH: Final = frozenset({MovePhase.COPYING, MovePhase.SWITCHING})
STALE_MARGIN_MS: Final = 60_000


def active_moves(state: ClusterState, volumes: Collection[str]) -> list[MoveRecord]:
    """Return the unfinished moves of any of `volumes`."""
    return [
        one for one in state.volume_moves.values() if not one.phase.is_over and not one.volume_ids.isdisjoint(volumes)
    ]


def file_standbys_of(
    state: ClusterState, volumes: Collection[str], source: NodeId | None = None
) -> list[FileStandbyRecord]:
    """Return the standbys of any of `volumes`, optionally only of the data on `source`."""
    return [
        one
        for one in state.standbys.values()
        if source in {None, one.source} and not one.volume_ids.isdisjoint(volumes)
    ]


def file_standby_conflict(state: ClusterState, volumes: Collection[str], source: NodeId, target: NodeId) -> str:
    """Describe a standby on `target` of other data under one of these names; empty if there is none."""
    for one in file_standbys_of(state, volumes):
        if one.target == target and one.source != source:
            return f"{one.target_name} keeps the standby of the volume on {one.source_name}"
    return ""


def switching_volumes(state: ClusterState) -> frozenset[tuple[NodeId, str]]:
    """Return the nodes and volumes on which no replica may run, because their ownership is about to change."""
    moves = (one for one in state.volume_moves.values() if one.phase is MovePhase.SWITCHING)
    return frozenset((move.source, volume.id) for move in moves for volume in move.volumes)


def barred_nodes(state: ClusterState, volume: str) -> dict[NodeId, str]:
    """Return the nodes on which a replica must not open `volume` now, each with the reason."""
    found = {one.target: "keeps its standby" for one in file_standbys_of(state, (volume,))}
    for move in active_moves(state, (volume,)):
        if move.phase in BEFORE_SWITCH:
            found[move.target] = "is receiving it"
        if move.phase is not MovePhase.COPYING:
            found[move.source] = f"is handing it over to {move.target_name}"
    for one in state.leftovers.values():
        if one.volume.id == volume and one.occupies_volume:
            found[one.node] = "has yet to clean up an old copy"
    return found


def stale_at_ms(standby: FileStandbyRecord) -> WallMs:
    """Return when a standby counts as stale: after it has missed a refresh, with a margin for slow ones."""
    return WallMs((standby.data_at_ms or standby.since_ms) + 2 * standby.interval_ms + STALE_MARGIN_MS)
