"""Prepare for what the pool cannot do by itself: have all volumes on the owner."""

from typing import Final

import structlog

from consensus.scheduler.failover.volumes import gathering_moves
from consensus.state.cluster import ClusterState
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.volume_operations import VolumeOperations
from node.core.clock.polling import sleep_until_poll
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import Author
from orca.model.volumes.views import MovePhase, MoveRequest

_log = structlog.get_logger("orca.storage")
CHECK_S: Final = 2.0
MOVE_RETRY_MS: Final = 600_000
"""Each attempt may stop the replicas."""
_AUTHOR: Final = Author(actor="failover")


async def gather_volumes(context: TransferContext, operations: VolumeOperations, decided: Wakeup) -> None:
    """On the leader, move the volumes that are on other nodes to the owner of their project.

    Runs until cancelled. `decided` signals changes of the state.
    """
    while True:
        heard = decided.count
        if context.state.failover and context.replica.is_leader:
            for volume, owner in list(gathering_moves(context.state)):
                if _has_failed_lately(context.state, volume, context.clock.wall()):
                    continue
                try:
                    await operations.move(volume, MoveRequest(to=owner), _AUTHOR)
                except OrcaError as error:
                    _log.debug("cannot move a volume to its project", volume=volume, reason=error.message)

        await sleep_until_poll(CHECK_S)
        if not context.state.failover:
            await decided.wait(heard)


def _has_failed_lately(state: ClusterState, volume: str, now_ms: int) -> bool:
    failed = (move for move in state.volume_moves.values() if move.phase is MovePhase.FAILED)
    return any(volume in move.volume_ids and abs(now_ms - move.changed_at_ms) < MOVE_RETRY_MS for move in failed)
