"""Copy volumes into the pool or out of it, in the two steps of `consensus.failover.volume_changes`."""

import shutil
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.failover_records import VolumeChange
from consensus.state.transfer_records import VolumeRef
from consensus.state.volume_groups import allocations_using, outermost
from node.app_data.pool.context import FailoverContext
from node.app_data.pool.member_store import CopyStore
from node.app_data.pool.mount_table import bind_mounts_from, read_mounts
from node.app_data.pool.set_aside import entry_name
from node.app_data.pool.volume_mounts import INCOMING, VolumeMounts
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolume, disk_usage, on_disk
from node.app_data.volumes.transfer.rsync import copy_locally, has_holes
from node.runtime.volume_directory import sync_file_system
from orca.errors import ConflictError, OrcaError
from orca.model.allocation import TERMINAL_PHASES, Allocation, Phase
from orca.model.ids import ProjectName, display_name
from orca.model.storage import local_volumes
from orca.model.units import Bytes, format_bytes

STOP_WAIT_S: Final = 170.0
POLL_S: Final = 0.1
_NOT_RUNNING: Final = TERMINAL_PHASES | {Phase.PENDING, Phase.PREPARING, Phase.BACKOFF}
_GENERATION: Final = "0"


async def wait_until_unused(shared: FailoverContext, volumes: Collection[VolumeRef]) -> None:
    """Wait until nothing writes to volumes that no replica may open any more. Raises OrcaError."""
    writer = "a container"
    with trio.move_on_after(STOP_WAIT_S):
        while writer := await _find_writer(shared, volumes):  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        return
    raise ConflictError(f"{writer} did not stop")


def running_replicas(context: TransferContext, volumes: Collection[str]) -> Iterator[Allocation]:
    """Yield the replicas on this node that mount one of `volumes` and may be running."""
    for replica in allocations_using(context.state, context.node, volumes):
        if (status := context.observed.statuses.get(replica.id)) is None or status.phase not in _NOT_RUNNING:
            yield replica


async def _find_writer(shared: FailoverContext, volumes: Collection[VolumeRef]) -> str:
    context = shared.transfers
    for replica in running_replicas(context, {volume.id for volume in volumes}):
        return f"a replica of {display_name(replica.service)}"
    for volume in volumes:
        if shared.restores.is_running(ProjectName(volume.id.partition("/")[0]), entry_name(volume)):
            return f"the restore of volume {volume.label}"
    places = [place for volume in volumes for place in await context.volumes.find(volume)]
    return next((f"container {user.name}" for user in await context.volumes.users(places) if user.is_writable), "")


class VolumeChanges:
    """`confirm` waits until the live data is as safe as the group promises. Raises OrcaError."""

    def __init__(
        self, shared: FailoverContext, store: CopyStore, mounts: VolumeMounts, confirm: Callable[[], Awaitable[None]]
    ) -> None:
        self._shared, self._context = shared, shared.transfers
        self._store, self._mounts, self._confirm = store, mounts, confirm

    async def perform(self, change: VolumeChange) -> None:
        """Perform the present step of `change`. It can be repeated after a crash."""
        group = self._store.record.group
        if self._store.record.switched_change != change.id:
            pooled = outermost(tuple(dict.fromkeys((*group.volumes, *change.volumes))))
            places = [await self._mounts.place_of(volume) for volume in pooled if volume in change.volumes]
            await self._check_foreign_writers(places)
            if change.is_switching:
                await wait_until_unused(self._shared, change.volumes)
            await (self._export if change.is_removal else self._import)(places, is_final=change.is_switching)
        if change.is_switching:
            await self._store.sync()
            imported = () if change.is_removal else sorted(change.volume_ids)
            await self._store.update(
                lambda record: replace(
                    record, switched_change=change.id, originals=tuple(dict.fromkeys((*record.originals, *imported)))
                )
            )
        if not change.is_removal:
            await self._confirm()

    async def _check_foreign_writers(self, places: list[LocalVolume]) -> None:
        """Such a container would go on writing to the files that are set aside."""
        state, project = self._context.state, self._store.record.group.project
        for user in await self._context.volumes.users(places):
            allocation = None if user.allocation is None else state.allocations.get(user.allocation)
            is_foreign = user.allocation is None if allocation is None else state.spec_of(allocation).project != project
            if is_foreign:
                raise ConflictError(f"container {user.name}, which is not of this project, uses {user.source}")

    async def _import(self, places: list[LocalVolume], *, is_final: bool) -> None:
        live = self._store.live
        for place in places:
            if await on_disk((live / entry_name(place.ref)).exists):
                await self._mounts.release(place.ref)
            await self._check_source(place)
        pooled = [point for _, point in await on_disk(bind_mounts_from, self._store.pool.root)]
        check_separate({place.ref.label: place.directory.path for place in places}, pooled)
        staged = [live / INCOMING / entry_name(place.ref) for place in places]
        if not await on_disk((live / INCOMING).exists):
            await _check_room([place.directory.path for place in places], self._store.pool.space.room, "the pool")
        for place, directory in zip(places, staged, strict=True):
            await on_disk(directory.mkdir, 0o755, parents=True, exist_ok=True)
            copied = directory
            if await on_disk(place.directory.path.exists):
                copied = await _copy(place.directory.path, directory, is_final=is_final)
            if is_final:
                await on_disk(copied.rename, live / entry_name(place.ref))

    async def _check_source(self, place: LocalVolume) -> None:
        context, volume, path = self._context, place.ref, place.directory.path
        if not await context.volumes.is_recorded_data(volume, context.state, context.node):
            raise ConflictError(f"volume {volume.label} is missing, or another one has taken its place")
        if any(own.is_relative_to(path) for own in (self._store.pool.root, context.directory)):
            raise ConflictError(f"volume {volume.label} contains the node's own files; mount a directory inside it")
        if points := [one.point for one in await on_disk(read_mounts) if one.point.is_relative_to(path)]:
            raise ConflictError(
                f"volume {volume.label} has a file system mounted at {points[0]}; mount a plain directory"
            )
        if volume.path and not await on_disk(path.exists) and not self._may_create(volume):
            raise ConflictError(f"bind source {volume.path} does not exist")

    def _may_create(self, volume: VolumeRef) -> bool:
        """Without a location, the other nodes were never checked, and one of them may have the data."""
        state = self._context.state
        mounts = (
            one for record in state.services.values() for one in local_volumes(record.spec) if one.id == volume.id
        )
        is_planned = volume.id in state.volumes and bool(state.volumes[volume.id].locations)
        return is_planned and not any(one.mount.must_exist for one in mounts)

    async def _export(self, places: list[LocalVolume], *, is_final: bool) -> None:
        transfer = self._store.record.group.id
        try:
            for place in places:
                source, directory = self._store.live / entry_name(place.ref), place.directory.beneath_mount()
                if is_final:
                    await self._store.unmount(entry_name(place.ref))
                    await on_disk(directory.uninstall, transfer)
                    await self._mounts.clear_place(place)
                staged = await on_disk(directory.stage, transfer, _GENERATION)
                if not await on_disk(lambda: any(staged.iterdir())):  # noqa: B023 - awaited at once
                    await _check_room([source], (await on_disk(shutil.disk_usage, staged)).free, str(directory.path))
                copied = await _copy(source, staged, is_final=is_final)
                if is_final:
                    await on_disk(sync_file_system, staged)
                    await on_disk(
                        directory.install, transfer, _GENERATION, file=copied.name if copied != staged else ""
                    )
                    await on_disk(directory.delete_copy, transfer)
        except OrcaError:
            for place in places:
                with suppress(OrcaError):
                    await on_disk(place.directory.delete_copy, transfer)
            raise


def check_separate(places: Mapping[str, Path], pooled: Collection[Path]) -> None:
    """Raise ConflictError if links make a volume part of another. On a host without them, it would be an old copy."""
    for label, path in places.items():
        others = (*pooled, *(other for name, other in places.items() if name != label))
        if outer := next((other for other in others if path.is_relative_to(other)), None):
            raise ConflictError(f"volume {label} leads into {outer}, which is another volume; mount it by that path")


async def _check_room(sources: list[Path], room_bytes: int, target: str) -> None:
    needed = sum([await disk_usage(source) or 0 for source in sources])
    if needed > room_bytes:
        raise ConflictError(
            f"they need {format_bytes(Bytes(needed))}, but {target} has room for {format_bytes(Bytes(room_bytes))}"
        )


async def _copy(source: Path, into: Path, *, is_final: bool) -> Path:
    """Copy a directory's files, or one file, into a directory, and return the copy. The last pass is compared."""
    file = "" if await on_disk(source.is_dir) else source.name
    directory = source.parent if file else source
    sparse = ("--sparse",) if await has_holes(source) else ()
    for options in (sparse, (*sparse, "--checksum")):  # a file can change and keep its size and time
        result = await copy_locally(directory, into, options, file=file)
        if result.code and (is_final or not result.is_partial):
            raise result.error()
        if not is_final:
            return into / file
        compared = await copy_locally(directory, into, ("--checksum", "--dry-run", "--itemize-changes"), file=file)
        if compared.code:
            raise compared.error()
        if not compared.output:
            return into / file
    raise ConflictError(f"the copy of {source} differs from it; something may still be writing to it")
