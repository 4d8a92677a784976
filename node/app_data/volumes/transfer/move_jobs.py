"""The jobs of a move, on its target and on its source."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.scheduler.moves.volume_drain import next_drain_move
from consensus.scheduler.moves.volume_moves import start_progress, switch_delay, target_refusal
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    FailMove,
    FinishMove,
    MoveVolume,
    ReportMoveProgress,
    SwitchOwner,
)
from consensus.state.queries.volumes.groups import group_of
from consensus.state.records.volume_transfers import MoveRecord
from node.app_data.volumes.transfer.context import TransferContext, failure_text
from node.app_data.volumes.transfer.installation import install_copies
from node.app_data.volumes.transfer.job_policy import SILENCE_MAX_S, pending_cleanups
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.receiver import Receiver, open_receiver
from node.app_data.volumes.transfer.sender import Sender
from node.core.state.proposer import raise_if_rejected
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError, NotLeaderError, OrcaError
from orca.model.ids import RequestId
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.views import MovePhase

GENERATION: Final = "data"
POLL_S: Final = 0.25
PROGRESS_S: Final = 2.0
REJECTED_S: Final = 10.0
_PASSING: Final = (NodeUnreachableError, NotLeaderError, NotAvailableError)


class MoveJobs:
    """Each method is one job, which the driver cancels once it is no longer wanted. `fetch` gets a service's image."""

    def __init__(
        self, context: TransferContext, sender: Sender, fetch: Callable[[ServiceSpec], Awaitable[None]]
    ) -> None:
        self._context = context
        self._sender = sender
        self._fetch = fetch

    async def receive(self, name: str) -> None:
        """Copy the volumes and take them over, or fail the move."""
        context = self._context
        move = context.state.volume_moves[name]
        # Once an earlier attempt may have proposed the switch, only the log can say whose data it is.
        failure = f"{context.name} restarted during the switch"
        give_up_at = trio.current_time() + SILENCE_MAX_S[MovePhase.COPYING]
        while self._phase(name) is MovePhase.COPYING:
            try:
                async with open_receiver(context, move) as receiver:
                    try:
                        await self._take_over(move, receiver)
                    finally:
                        if receiver.received_bytes:
                            give_up_at = trio.current_time() + SILENCE_MAX_S[MovePhase.COPYING]
            except _PASSING as error:
                prefix = f"lost contact with {move.source_name}: " if isinstance(error, NodeUnreachableError) else ""
                failure = prefix + failure_text(error)[:500]
                if trio.current_time() > give_up_at:
                    break
                await trio.sleep(1 if self._phase(name) is MovePhase.COPYING else 0)
            except OrcaError as error:
                failure = failure_text(error)
                break
            else:
                return
        await context.settle(FailMove(at_ms=context.clock.wall(), move=name, failure=failure))

    def _phase(self, name: str) -> MovePhase:
        move = self._context.state.volume_moves.get(name)
        return MovePhase.FAILED if move is None else move.phase

    async def _take_over(self, move: MoveRecord, receiver: Receiver) -> None:
        context = self._context
        while pending := pending_cleanups(context.state, context.node, move.volume_ids):
            if pending[0].failure:
                raise ConflictError(f"{context.name} cannot clean up an old copy: {pending[0].failure}")
            await trio.sleep(POLL_S)
        try:
            await receiver.stage(move.id, GENERATION)
            await self._copy_live(move, receiver)
            outcome = await context.settle(BeginSwitch(at_ms=context.clock.wall(), move=move.id))
            if self._phase(move.id) is not MovePhase.SWITCHING:  # a repeated proposal is rejected, but has succeeded
                raise_if_rejected(outcome)
            await receiver.copy_frozen(compares_contents=True)
            await receiver.sync()
        except ConflictError:
            for volume in receiver.volumes:  # on a full disk, the node could not even record the failure
                with suppress(OrcaError):
                    await on_disk(volume.directory.delete_copy, move.id)
            raise
        self._check_target(move)
        fingerprints = await install_copies(context, move.volumes, receiver.parts, move.id, GENERATION)
        switch = SwitchOwner(at_ms=context.clock.wall(), move=move.id, fingerprints=fingerprints)
        raise_if_rejected(await context.settle(switch))

    async def _copy_live(self, move: MoveRecord, receiver: Receiver) -> None:
        """Do all that can be done while the replicas run."""
        failure: OrcaError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_progress, move, receiver)
            try:
                for spec in self._check_target(move):
                    await self._fetch(spec)
                await receiver.copy_live()
                while switch_delay(self._context.replica.situation(), move):  # noqa: ASYNC110 - rare and long
                    await trio.sleep(POLL_S)
                self._check_target(move)
            except OrcaError as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    def _check_target(self, move: MoveRecord) -> Sequence[ServiceSpec]:
        """Return the services that will run here. Raises ConflictError if they could not."""
        state = self._context.state
        group = group_of(state, move.volumes[0].id, move.source)
        if group is None:
            raise ConflictError(f"volume {move.label} is no longer on {move.source_name}")
        if refusal := target_refusal(self._context.replica.situation(), group, move.target):
            raise ConflictError(refusal)
        records = {service: state.services[service] for service, _ in group.replicas}
        return [one.spec for one in records.values() if one.replicas and not one.spec.is_job]

    async def _report_progress(self, move: MoveRecord, receiver: Receiver) -> None:
        reported, total = -1, receiver.total_bytes
        while True:
            if (copied := min(receiver.received_bytes, total)) != reported:
                reported, now = copied, self._context.clock.wall()
                await self._context.settle(
                    ReportMoveProgress(at_ms=now, move=move.id, copied_bytes=copied, total_bytes=total)
                )
            await trio.sleep(PROGRESS_S)

    async def await_health(self, name: str) -> None:
        """Finish the move once its replicas are healthy, which releases the source's data."""
        context = self._context
        while self._phase(name) is MovePhase.STARTING:
            progress = start_progress(context.replica.situation(), context.state.volume_moves[name])
            if not progress.waits_for:
                await context.settle(FinishMove(at_ms=context.clock.wall(), move=name, is_proven=progress.is_proven))
            await trio.sleep(POLL_S)

    async def watch_target(self, name: str) -> None:
        """Fail the move if its target stays away, so that the replicas run here again."""
        context, heard_at = self._context, trio.current_time()
        while (limit_s := SILENCE_MAX_S.get(self._phase(name))) is not None:
            if self._sender.sessions[name]:
                heard_at = trio.current_time()
            elif trio.current_time() - heard_at > limit_s:
                failure = f"lost contact with {context.state.volume_moves[name].target_name}"
                await context.settle(FailMove(at_ms=context.clock.wall(), move=name, failure=failure))
            await trio.sleep(POLL_S)

    async def drain(self, _: str) -> None:
        """Move this node's volumes away, one group at a time."""
        context = self._context
        while True:
            seen, record = context.observed.changes, context.state.nodes.get(context.node)
            found = next_drain_move(context.replica.situation(), context.node)
            if found is not None and record is not None and record.drain is not None:
                move = context.ids.fresh()
                outcome = await context.settle(
                    MoveVolume(
                        request_id=RequestId(f"drain/{move}"),
                        at_ms=context.clock.wall(),
                        actor=record.drain.actor,
                        origin="drain",
                        move=move,
                        volume=found[0],
                        source=context.node,
                        target=found[1],
                    )
                )
                await trio.sleep(REJECTED_S if outcome.error else 0)
            await trio.sleep(POLL_S)
            await context.observed.wait_change(seen)
