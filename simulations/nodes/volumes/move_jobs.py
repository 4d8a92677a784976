"""The simulated jobs of a move, on its target and on its source."""

from typing import Final

from consensus.scheduler.moves.volume_drain import next_drain_move
from consensus.scheduler.moves.volume_moves import start_progress, switch_delay, target_refusal
from consensus.state.commands.volume_transfers import BeginSwitch, FailMove, FinishMove, MoveVolume, SwitchOwner
from consensus.state.queries.volumes.groups import group_of
from consensus.state.records.volume_transfers import MoveRecord
from node.app_data.volumes.transfer.job_policy import SILENCE_MAX_S, pending_cleanups
from orca.errors import ConflictError, NodeUnreachableError, OrcaError
from orca.model.ids import RequestId
from orca.model.volumes.views import MovePhase
from simulations.nodes.volumes.context import POLL_S, RETRY_S, Steps, TransferContext, situation_of
from simulations.nodes.volumes.receiver import Receiver, install_copies
from simulations.nodes.volumes.sender import Sender

GENERATION: Final = "data"


class MoveJobs:
    """Each method is one job, which the driver cancels once it is no longer wanted."""

    def __init__(self, context: TransferContext, sender: Sender) -> None:
        self._context = context
        self._daemon = context.daemon
        self._sender = sender

    def receive(self, name: str) -> Steps[None]:
        """Copy the volumes and take them over, or fail the move."""
        context, daemon = self._context, self._daemon
        move, failure = context.state.volume_moves[name], f"{context.node} restarted during the switch"
        give_up_at = daemon.now() + SILENCE_MAX_S[MovePhase.COPYING]
        while self._phase(name) is MovePhase.COPYING:
            receiver = Receiver(context, move, GENERATION)
            try:
                yield from receiver.open()
                try:
                    yield from self._take_over(move, receiver)
                finally:
                    give_up_at = daemon.now() + SILENCE_MAX_S[MovePhase.COPYING]
            except NodeUnreachableError:
                failure = f"lost contact with {move.source_name}"
            except OrcaError as error:
                failure = error.message
                break
            else:
                return
            finally:
                receiver.close()
            if daemon.now() > give_up_at:
                break
            yield RETRY_S if self._phase(name) is MovePhase.COPYING else 0.0
        yield from context.settle(FailMove(at_ms=daemon.wall(), move=name, failure=failure))

    def _phase(self, name: str) -> MovePhase:
        move = self._context.state.volume_moves.get(name)
        return MovePhase.FAILED if move is None else move.phase

    def _take_over(self, move: MoveRecord, receiver: Receiver) -> Steps[None]:
        context, daemon = self._context, self._daemon
        while pending := pending_cleanups(context.state, context.node, move.volume_ids):
            if pending[0].failure:
                raise ConflictError(f"{context.node} cannot clean up an old copy: {pending[0].failure}")
            yield POLL_S
        try:
            yield from receiver.stage()
            yield from self._copy_live(move, receiver)
            yield from context.commit(BeginSwitch(at_ms=daemon.wall(), move=move.id))
            yield from receiver.copy_frozen()
            yield from receiver.sync()
        except ConflictError:
            for volume in move.volumes:
                context.disk.delete_copy(move.id, volume.id)
            raise
        self._check_target(move)
        fingerprints = yield from install_copies(context, [one.id for one in move.volumes], move.id, GENERATION)
        switch = SwitchOwner(at_ms=daemon.wall(), move=move.id, fingerprints=fingerprints)
        yield from context.commit(switch)

    def _copy_live(self, move: MoveRecord, receiver: Receiver) -> Steps[None]:
        self._check_target(move)
        yield from receiver.copy_live()
        yield from receiver.sync()
        while switch_delay(situation_of(self._daemon), move):
            yield POLL_S
        self._check_target(move)

    def _check_target(self, move: MoveRecord) -> None:
        group = group_of(self._context.state, move.volumes[0].id, move.source)
        if group is None:
            raise ConflictError(f"volume {move.label} is no longer on {move.source_name}")
        if refusal := target_refusal(situation_of(self._daemon), group, move.target):
            raise ConflictError(refusal)

    def await_health(self, name: str) -> Steps[None]:
        """Finish the move once its replicas are healthy."""
        context, daemon = self._context, self._daemon
        while self._phase(name) is MovePhase.STARTING:
            progress = start_progress(situation_of(daemon), context.state.volume_moves[name])
            if not progress.waits_for:
                yield from context.settle(FinishMove(at_ms=daemon.wall(), move=name, is_proven=progress.is_proven))
            yield POLL_S

    def watch_target(self, name: str) -> Steps[None]:
        """Fail the move if its target stays away."""
        daemon, heard_at = self._daemon, self._daemon.now()
        while (limit_s := SILENCE_MAX_S.get(self._phase(name))) is not None:
            if self._sender.sessions[name]:
                heard_at = daemon.now()
            elif daemon.now() - heard_at > limit_s:
                failure = "lost contact with the target"
                yield from self._context.settle(FailMove(at_ms=daemon.wall(), move=name, failure=failure))
            yield POLL_S

    def drain(self, _: str) -> Steps[None]:
        """Move this node's volumes away, one group at a time."""
        context, daemon = self._context, self._daemon
        while True:
            if (found := next_drain_move(situation_of(daemon), context.node)) is not None:
                move = context.ids.fresh()
                yield from context.settle(
                    MoveVolume(
                        request_id=RequestId(f"drain/{move}"),
                        at_ms=daemon.wall(),
                        actor="operator",
                        origin="drain",
                        move=move,
                        volume=found[0],
                        source=context.node,
                        target=found[1],
                    )
                )
            yield POLL_S
