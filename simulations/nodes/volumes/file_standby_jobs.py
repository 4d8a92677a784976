"""The simulated jobs of a standby's node: refresh the copy, and promote it."""

from consensus.scheduler.moves.volume_moves import finished_users
from consensus.state.commands.volume_transfers import FailMove, ReportRefresh, SwitchOwner
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord
from orca.errors import ConflictError, OrcaError
from simulations.nodes.volumes.context import POLL_S, Steps, TransferContext, situation_of
from simulations.nodes.volumes.disk import Manifest
from simulations.nodes.volumes.receiver import Receiver, install_copies


class FileStandbyJobs:
    """Each method is one job, which the driver cancels once it is no longer wanted."""

    def __init__(self, context: TransferContext) -> None:
        self._context = context
        self._daemon = context.daemon

    def refresh(self, name: str) -> Steps[None]:
        """Refresh the copy whenever it is due or the operator asks for it."""
        context, daemon, due_at = self._context, self._daemon, None
        while (standby := context.state.standbys.get(name)) is not None:
            if due_at is None:
                age_ms = standby.interval_ms if standby.data_at_ms is None else daemon.wall() - standby.data_at_ms
                due_at = daemon.now() + (standby.interval_ms - max(0, age_ms)) / 1000
            if standby.served == standby.requests and daemon.now() < due_at:
                yield POLL_S
                continue
            failure = ""
            try:
                yield from self._refresh_once(standby)
            except OrcaError as error:
                failure = error.message
            yield from context.settle(
                ReportRefresh(
                    at_ms=daemon.wall(),
                    standby=name,
                    request=standby.requests,
                    data_at_ms=self._manifest(name).data_at_ms,
                    failure=failure,
                )
            )
            due_at = daemon.now() + standby.interval_ms / 1000

    def _manifest(self, name: str) -> Manifest:
        return self._context.disk.manifests.get(name, Manifest())

    def _refresh_once(self, standby: FileStandbyRecord) -> Steps[None]:
        context, manifest = self._context, self._manifest(standby.id)
        receiver = Receiver(context, standby, manifest.next_generation)
        try:
            yield from receiver.open()
            yield from receiver.stage()
            yield from receiver.copy_live()
            data_at_ms = yield from receiver.copy_frozen()
        finally:
            receiver.close()
        yield from receiver.sync()
        yield from context.step()
        context.disk.save_manifest(standby.id, Manifest(generation=manifest.next_generation, data_at_ms=data_at_ms))

    def promote(self, name: str) -> Steps[None]:
        """Make the complete copy the volume, or fail the promotion."""
        try:
            yield from self._take_over(self._context.state.volume_moves[name])
        except OrcaError as error:
            yield from self._context.settle(FailMove(at_ms=self._daemon.wall(), move=name, failure=error.message))

    def _take_over(self, move: MoveRecord) -> Steps[None]:
        context, copy = self._context, self._manifest(move.standby)
        if copy.data_at_ms is None:
            raise ConflictError(f"{context.node} has no complete copy")
        fingerprints = yield from install_copies(
            context, [one.id for one in move.volumes], move.standby, copy.generation
        )
        switch = SwitchOwner(
            at_ms=self._daemon.wall(),
            move=move.id,
            fingerprints=fingerprints,
            data_at_ms=copy.data_at_ms,
            finished=finished_users(situation_of(self._daemon), move),
        )
        yield from context.commit(switch)
