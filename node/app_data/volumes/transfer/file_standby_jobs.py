"""The jobs of a standby's node: refresh the copy, and promote it."""

from contextlib import suppress
from typing import Final

import trio

from consensus.scheduler.moves.volume_moves import finished_users
from consensus.state.commands.volume_transfers import ExtendFileStandby, FailMove, ReportRefresh, SwitchOwner
from consensus.state.queries.volumes.groups import added_volumes
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord
from node.app_data.volumes.transfer.context import TransferContext, failure_text
from node.app_data.volumes.transfer.file_standby_copies import check_not_emptied, is_intact, main_volume, seal_copy
from node.app_data.volumes.transfer.file_standby_manifest import (
    Copy,
    Manifest,
    load_manifest,
    manifest_path,
    save_manifest,
)
from node.app_data.volumes.transfer.installation import install_copies
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.receiver import open_receiver
from node.core.state.proposer import raise_if_rejected
from orca.errors import ConflictError, OrcaError
from orca.model.units import WallMs

RETRY_MS: Final = 60_000
SETTLE_MS: Final = 10_000
"""After two nodes swap roles, the replicas that have just started are not paused for this long, unless a user asks."""


class FileStandbyJobs:
    """Each method is one job, which the driver cancels once it is no longer wanted."""

    def __init__(self, context: TransferContext) -> None:
        self._context = context

    async def refresh(self, name: str) -> None:
        """Refresh the copy whenever it is due or a user asks for it."""
        context, complete = self._context, (await self._manifest(name)).complete
        due_at = trio.current_time() if complete is not None and not complete.seal else None
        while (standby := context.state.standbys.get(name)) is not None:
            seen = context.observed.changes
            if due_at is None:
                age_ms = standby.interval_ms - SETTLE_MS
                if standby.data_at_ms is not None:
                    age_ms = context.clock.wall() - standby.data_at_ms
                due_at = trio.current_time() + (standby.interval_ms - max(0, age_ms)) / 1000
            if standby.served == standby.requests and trio.current_time() < due_at:
                with trio.move_on_at(due_at):
                    await context.observed.wait_change(seen)
                continue
            failure, pause_ms, main = "", 0, ""
            try:
                pause_ms, main = await self._refresh_once(standby)
            except OrcaError as error:
                failure = failure_text(error)
            complete = (await self._manifest(name)).complete
            with suppress(OrcaError):  # a copy that cannot be looked at may still be there
                if failure and complete is not None and not await is_intact(context, standby, standby.id, complete):
                    complete = None
            await context.settle(
                ReportRefresh(
                    at_ms=context.clock.wall(),
                    standby=name,
                    request=standby.requests,
                    data_at_ms=None if complete is None else complete.data_at_ms,
                    pause_ms=pause_ms,
                    failure=failure,
                    main_volume=main,
                )
            )
            due_at = (
                trio.current_time() + (min(standby.interval_ms, RETRY_MS) if failure else standby.interval_ms) / 1000
            )

    async def _manifest(self, name: str) -> Manifest:
        return await on_disk(load_manifest, manifest_path(self._context.directory, name))

    async def _refresh_once(self, standby: FileStandbyRecord) -> tuple[int, str]:
        """Return for how many milliseconds the writers were paused, and the main volume."""
        context = self._context
        if added_volumes(context.state, standby):
            raise_if_rejected(await context.settle(ExtendFileStandby(at_ms=context.clock.wall(), standby=standby.id)))
            standby = context.state.standbys.get(standby.id, standby)
        manifest = await self._manifest(standby.id)
        generation, previous = manifest.next_generation, manifest.previous
        async with open_receiver(context, standby) as receiver:
            await receiver.stage(standby.id, generation)
            # The same directories, since the same boot. Otherwise the contents of all files are compared.
            is_continued = previous is not None and previous.seal and previous.parts == receiver.parts
            if previous is not None and is_continued and await is_intact(context, standby, standby.id, previous):
                receiver.since_ms = previous.since_ms
            await receiver.copy_live()
            began = trio.current_time()
            data_at_ms = await receiver.copy_frozen(compares_contents=False)
            pause_ms = round((trio.current_time() - began) * 1000)
        await receiver.sync()
        copy = Copy(
            generation=generation,
            volumes=tuple(sorted(standby.volume_ids)),
            parts=receiver.parts,
            data_at_ms=data_at_ms,
            since_ms=receiver.since_ms,
            seal=context.ids.fresh(),
        )
        if manifest.complete is not None:
            await check_not_emptied(context, standby, manifest.complete, copy, receiver.identified)
        main = await main_volume(context, standby, copy, receiver.sizes_bytes)
        await seal_copy(receiver.volumes, standby.id, copy)
        path = manifest_path(context.directory, standby.id)
        await on_disk(save_manifest, path, Manifest(complete=copy, previous=manifest.complete))
        return pause_ms, main

    async def promote(self, name: str) -> None:
        """Make the complete copy the volume, or fail the promotion."""
        context = self._context
        move = context.state.volume_moves[name]
        try:
            fingerprints, data_at_ms = await self._install(move)
            switch = SwitchOwner(
                at_ms=context.clock.wall(),
                move=name,
                fingerprints=fingerprints,
                data_at_ms=data_at_ms,
                finished=finished_users(context.replica.situation(), move),
            )
            raise_if_rejected(await context.settle(switch))
        except OrcaError as error:
            await context.settle(FailMove(at_ms=context.clock.wall(), move=name, failure=failure_text(error)))

    async def _install(self, move: MoveRecord) -> tuple[dict[str, str], WallMs]:
        copy = (await self._manifest(move.standby)).complete
        if copy is None:
            raise ConflictError(f"{self._context.name} has no complete copy")
        if not await is_intact(self._context, move, move.standby, copy):
            raise ConflictError(f"the copy has been deleted or replaced on {self._context.name}; restore a backup")
        volumes = [one for one in move.volumes if one.id in copy.volumes]
        return await install_copies(self._context, volumes, copy.parts, move.standby, copy.generation), copy.data_at_ms
