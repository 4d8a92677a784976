"""Derive a node's transfer jobs from the cluster state. No I/O; shared with the simulator."""

import enum
from collections.abc import Collection
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.volume_transfers import BEFORE_SWITCH, active_moves
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord
from orca.model.ids import NodeId
from orca.model.volumes.views import MovePhase

SILENCE_MAX_S: Final = {MovePhase.COPYING: 60.0, MovePhase.SWITCHING: 5.0}
"""How long one side of a move waits for the other. The replicas are down while it is switching."""


class JobKind(enum.Enum):
    """A long-running task of a node."""

    RECEIVE = "receive"
    AWAIT_HEALTH = "await health"
    WATCH_TARGET = "watch target"
    REFRESH = "refresh"
    PROMOTE = "promote"
    CLEAN_UP = "clean up"
    DRAIN = "drain"


class Job(msgspec.Struct, frozen=True):
    """`key` names the job's record. Jobs that work in the same staging `directory` never overlap."""

    kind: JobKind
    key: str
    directory: str = ""


def pending_cleanups(state: ClusterState, node: NodeId, volumes: Collection[str] | None = None) -> list[LeftoverRecord]:
    """Return what `node` has yet to clean up, oldest first, optionally only for `volumes`."""
    return [
        one
        for one in state.leftovers.values()
        if one.node == node and one.action is not Cleanup.KEEP and (volumes is None or one.volume.id in volumes)
    ]


def wanted_jobs(state: ClusterState, node: NodeId) -> list[Job]:
    """Return the jobs that `node` should be running. Any other is to be cancelled."""
    first: dict[str, LeftoverRecord] = {}
    for one in pending_cleanups(state, node):
        first.setdefault(one.volume.id, one)  # in order: a copy is uninstalled before it is deleted
    jobs = [Job(JobKind.CLEAN_UP, one.key, one.transfer) for one in first.values()]
    for move in state.volume_moves.values():
        if move.phase is MovePhase.STARTING and move.target == node:
            jobs.append(Job(JobKind.AWAIT_HEALTH, move.id))
        elif move.phase in BEFORE_SWITCH and move.standby:
            if move.target == node and move.volume_ids.isdisjoint(first):
                jobs.append(Job(JobKind.PROMOTE, move.id, move.standby))
        elif move.phase in BEFORE_SWITCH and move.target == node:
            jobs.append(Job(JobKind.RECEIVE, move.id, move.id))
        elif move.phase in BEFORE_SWITCH and move.source == node:
            jobs.append(Job(JobKind.WATCH_TARGET, move.id))
    for standby in state.standbys.values():
        if standby.target == node and standby.volume_ids.isdisjoint(first):
            moves = active_moves(state, standby.volume_ids)
            is_moving = any(one.phase in BEFORE_SWITCH and one.source == standby.source for one in moves)
            has_old_data = any(one.source == node for one in moves)  # until the move has proven itself
            if not is_moving and not has_old_data:
                jobs.append(Job(JobKind.REFRESH, standby.id, standby.id))
    drain = state.nodes[node].drain if node in state.nodes else None
    if drain is not None and drain.with_volumes:
        jobs.append(Job(JobKind.DRAIN, node))
    return jobs
