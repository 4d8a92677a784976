"""Delete or set aside the data that moves, promotions and removals leave on this node."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, assert_never

import trio

from consensus.state.commands.volume_transfers import ReportCleanup
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord
from node.app_data.volumes.transfer.context import TransferContext, failure_text
from node.app_data.volumes.transfer.file_standby_manifest import manifest_path
from node.app_data.volumes.transfer.local_volumes import LocalVolume, on_disk
from node.runtime.volume_directory import sync_file_system
from orca.errors import ConflictError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.units import WallMs
from orca.model.volumes.views import describe_lost_span

RETRY_S: Final = 10.0
STOP_WAIT_S: Final = 60.0
"""A returning node first has to stop the replicas that the cluster has forgotten."""


async def clean_up(
    context: TransferContext, key: str, *, in_pool: Callable[[LeftoverRecord], Awaitable[None]] | None = None
) -> None:
    """Handle one leftover, retrying until it is done. `in_pool` handles what the failover pool has of it."""
    writes: list[WallMs] = []
    while (leftover := context.state.leftovers.get(key)) is not None:
        place, failure = "", ""
        try:
            if in_pool is not None:
                await in_pool(leftover)
            for volume in await context.volumes.find(leftover.volume):
                if leftover.action in {Cleanup.DELETE, Cleanup.SET_ASIDE}:
                    await _wait_until_unused(context, volume)
                if _promoted_copy_ms(context, leftover) is not None:
                    with suppress(ConflictError):  # an unreadable file must not keep the data in place
                        if at_ms := await on_disk(volume.directory.last_change_ms):
                            writes.append(WallMs(at_ms))
                place = await _perform(context, leftover, volume) or place
        except OrcaError as error:
            failure = failure_text(error)
        if place and not failure:
            message = f"{context.name} no longer owns volume {leftover.volume.label}; its data is set aside in {place}"
            if (copy_ms := _promoted_copy_ms(context, leftover)) and writes and max(writes) > copy_ms:
                message += f". It last changed {describe_lost_span(copy_ms, max(writes))} after the promoted copy"
            context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.WARNING, subject=leftover.volume.id)
        if not failure or failure != leftover.failure:
            last_ms = max(writes, default=None)
            await context.settle(
                ReportCleanup(
                    at_ms=context.clock.wall(), leftover=key, place=place, failure=failure, last_write_at_ms=last_ms
                )
            )
        await trio.sleep(RETRY_S)


def _promoted_copy_ms(context: TransferContext, leftover: LeftoverRecord) -> WallMs | None:
    """Return the time of the standby's copy that has replaced this data, if one has."""
    move = context.state.volume_moves.get(leftover.transfer)
    return move.data_at_ms if move is not None and move.standby and leftover.action is Cleanup.SET_ASIDE else None


async def _perform(context: TransferContext, leftover: LeftoverRecord, volume: LocalVolume) -> str:
    directory, place = volume.directory, ""
    if volume.docker is not None and not volume.is_accessible:
        # Orca cannot have copied this volume, and only Docker can delete it.
        if leftover.action is Cleanup.DELETE:
            await context.volumes.remove(volume)
            if any(one.docker for one in await context.volumes.find(volume.ref)):
                raise ConflictError(
                    f"Docker did not remove volume {volume.docker.name}; a stopped container may use it"
                )
        return ""
    match leftover.action:
        case Cleanup.DELETE_COPY:
            await on_disk(manifest_path(context.directory, leftover.transfer).unlink, missing_ok=True)
            await on_disk(directory.delete_copy, leftover.transfer)
        case Cleanup.UNINSTALL:
            await on_disk(directory.uninstall, leftover.transfer)
        case Cleanup.DELETE:
            await on_disk(directory.delete)
        case Cleanup.SET_ASIDE:
            place = await on_disk(directory.set_aside, leftover.transfer)
        case Cleanup.DELETE_SET_ASIDE:
            await on_disk(directory.delete_copy, leftover.transfer, is_set_aside=True)
        case Cleanup.KEEP:
            raise AssertionError("data that is set aside needs no cleanup")
        case _:
            assert_never(leftover.action)
    if context.node not in owners(context.state.volumes.get(volume.ref.id)):
        await context.volumes.remove(volume)
    if leftover.action is Cleanup.DELETE:
        await on_disk(_sync_deletion, directory.path)
    return place


def _sync_deletion(path: Path) -> None:
    """Make a deletion durable. A volume that a power cut brought back after the report would stay for good. Blocks."""
    sync_file_system(next(parent for parent in path.parents if parent.exists()))


async def _wait_until_unused(context: TransferContext, volume: LocalVolume) -> None:
    give_up_at = trio.current_time() + STOP_WAIT_S
    while users := await context.volumes.users((volume,)):
        if trio.current_time() > give_up_at or users[0].allocation is None:
            raise ConflictError(f"container {users[0].name} still uses {volume.directory.path}; stop it")
        await trio.sleep(0.25)
