"""Prepare for what the pool cannot do by itself: have the images on the standbys, and all volumes on the owner."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.scheduler.failover.volumes import gathering_moves
from consensus.state.cluster import ClusterState
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.volume_operations import VolumeOperations
from orca.errors import OrcaError
from orca.model.ids import NodeId, ServiceId, SpecRevision
from orca.model.job_derivation import is_run
from orca.model.roles_and_ca_states import Author
from orca.model.spec import ServiceSpec
from orca.model.volume_view import MovePhase, MoveRequest

_log = structlog.get_logger("orca.storage")
CHECK_S: Final = 2.0
FETCH_RETRY_S: Final = 30.0
MOVE_RETRY_MS: Final = 600_000
"""Each attempt may stop the replicas."""
_AUTHOR: Final = Author(actor="failover")


async def fetch_for_takeover(context: TransferContext, fetch: Callable[[ServiceSpec], Awaitable[None]]) -> None:
    """Fetch the images and files of the projects that this node may have to run. Runs until cancelled."""
    due_at: dict[tuple[ServiceId, SpecRevision], float] = {}
    while True:
        wanted = _specs_on_standby(context.state, context.node)
        due_at = {key: due_at.get(key, 0.0) for key in wanted}
        for key, spec in wanted.items():
            if due_at[key] <= trio.current_time():
                due_at[key] = trio.current_time() + FETCH_RETRY_S
                with suppress(OrcaError):
                    await fetch(spec)
                    due_at[key] = float("inf")
        await trio.sleep(CHECK_S)


def _specs_on_standby(state: ClusterState, node: NodeId) -> dict[tuple[ServiceId, SpecRevision], ServiceSpec]:
    """Return the specs that `node` would run after taking over the projects of which it is a standby."""
    projects = {group.project for group in state.failover.values() if node in group.standbys}
    if not projects:
        return {}

    specs = {}
    for service in state.services.values():
        if service.spec.project in projects:
            for revision in (service.current, service.base):
                if revision is not None and not is_run(revision.spec):
                    specs[service.id, revision.revision] = revision.spec
    return specs


async def gather_volumes(context: TransferContext, operations: VolumeOperations) -> None:
    """On the leader, move the volumes that are on other nodes to the owner of their project. Runs until cancelled."""
    while True:
        if context.state.failover and context.replica.is_leader:
            for volume, owner in list(gathering_moves(context.state)):
                if _has_failed_lately(context.state, volume, context.clock.wall()):
                    continue
                try:
                    await operations.move(volume, MoveRequest(to=owner), _AUTHOR)
                except OrcaError as error:
                    _log.debug("cannot move a volume to its project", volume=volume, reason=error.message)
        await trio.sleep(CHECK_S)


def _has_failed_lately(state: ClusterState, volume: str, now_ms: int) -> bool:
    failed = (move for move in state.volume_moves.values() if move.phase is MovePhase.FAILED)
    return any(volume in move.volume_ids and now_ms - move.changed_at_ms < MOVE_RETRY_MS for move in failed)
