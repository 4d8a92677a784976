"""Record how long the former owner of a promoted volume went on writing."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import ReportCleanup
from consensus.state.schema_gates import SchemaGate
from consensus.state.transfer_records import Cleanup, LeftoverRecord


def record_promotion_loss(state: ClusterState, done: LeftoverRecord, command: ReportCleanup) -> None:
    """Call after removing `done`. The loss ends when the last volume of the promotion is set aside."""
    move = state.volume_moves.get(done.transfer)
    if (
        move is None
        or not move.standby
        or done.action is not Cleanup.SET_ASIDE
        or state.schema < SchemaGate.LOSS_WINDOW
    ):
        return
    is_open = any((one.transfer, one.action) == (move.id, done.action) for one in state.leftovers.values())
    state.volume_moves[move.id] = replace(
        move,
        lost_until_ms=None if is_open else command.at_ms,
        last_write_at_ms=max(filter(None, (move.last_write_at_ms, command.last_write_at_ms)), default=None),
    )
