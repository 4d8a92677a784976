"""The simulated job that deletes or sets aside a leftover."""

from typing import Final, assert_never

from consensus.state.commands.volume_transfers import ReportCleanup
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord
from orca.errors import ConflictError
from simulations.nodes.volumes.context import POLL_S, Steps, TransferContext

RETRY_S: Final = 10.0


def clean_up(context: TransferContext, key: str) -> Steps[None]:
    """Handle one leftover, retrying until it is done."""
    while (leftover := context.state.leftovers.get(key)) is not None:
        place, failure = "", ""
        try:
            place = yield from _perform(context, leftover)
        except ConflictError as error:
            failure = error.message
        if not failure or failure != leftover.failure:
            report = ReportCleanup(at_ms=context.daemon.wall(), leftover=key, place=place, failure=failure)
            yield from context.settle(report)
        yield RETRY_S


def _perform(context: TransferContext, leftover: LeftoverRecord) -> Steps[str]:
    disk, transfer, volume = context.disk, leftover.transfer, leftover.volume.id
    yield from context.step()
    if not context.daemon.host.engine.is_available:
        raise ConflictError("the engine does not answer")
    while leftover.action in {Cleanup.DELETE, Cleanup.SET_ASIDE} and context.databases.users((volume,)):
        yield POLL_S
    yield from context.step()
    match leftover.action:
        case Cleanup.DELETE_COPY:
            disk.manifests.pop(transfer, None)
            disk.delete_copy(transfer, volume)
        case Cleanup.UNINSTALL:
            disk.uninstall(transfer, volume)
        case Cleanup.DELETE:
            disk.delete(volume)
        case Cleanup.SET_ASIDE:
            return disk.set_aside(transfer, volume)
        case Cleanup.DELETE_SET_ASIDE:
            disk.delete_set_aside(transfer, volume)
        case Cleanup.KEEP:
            raise AssertionError("data that is set aside needs no cleanup")
        case _:
            assert_never(leftover.action)
    return ""
