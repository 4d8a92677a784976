"""Copy volumes into the pool or out of it, in the two steps of `consensus.failover.volume_changes`."""

import shutil
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.queries.volumes.groups import allocations_using, outermost
from consensus.state.records.failover import VolumeChange
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.pool.context import PoolContext
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.mount_table import bind_mounts_from, read_mounts
from node.app_data.pool.set_aside import entry_name
from node.app_data.pool.volume_mounts import INCOMING, VolumeMounts
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolume, disk_usage, on_disk
from node.app_data.volumes.transfer.rsync import copy_locally, has_holes
from node.runtime.volume_directory import sync_file_system
from orca.errors import ConflictError, OrcaError
from orca.model.ids import ProjectName, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, Phase
from orca.model.units import Bytes, format_bytes
from orca.model.volumes.storage import local_volumes

STOP_WAIT_S: Final = 170.0
POLL_S: Final = 0.1
_NOT_RUNNING: Final = TERMINAL_PHASES | {Phase.PENDING, Phase.PREPARING, Phase.BACKOFF}
_GENERATION: Final = "0"


async def wait_until_unused(shared: PoolContext, volumes: Collection[VolumeRef]) -> None:
    """Wait until nothing writes to volumes that no replica may open any more. Raises OrcaError."""
    writer = "a container"
    with trio.move_on_after(STOP_WAIT_S):
        while True:
            writer = await _find_writer(shared, volumes)
            if not writer:
                return
            await trio.sleep(POLL_S)
    raise ConflictError(f"{writer} did not stop")


def running_replicas(context: TransferContext, volumes: Collection[str]) -> Iterator[Allocation]:
    """Yield the replicas on this node that mount one of `volumes` and may be running."""
    for replica in allocations_using(context.state, context.node, volumes):
        status = context.observed.statuses.get(replica.id)
        if status is None or status.phase not in _NOT_RUNNING:
            yield replica


async def _find_writer(shared: PoolContext, volumes: Collection[VolumeRef]) -> str:
    """Describe something that may write to `volumes`; empty if nothing does."""
    context = shared.transfers
    for replica in running_replicas(context, {volume.id for volume in volumes}):
        return f"a replica of {display_name(replica.service)}"
    for volume in volumes:
        if shared.restores.is_running(ProjectName(volume.id.partition("/")[0]), entry_name(volume)):
            return f"the restore of volume {volume.label}"

    places: list[LocalVolume] = []
    for volume in volumes:
        places += await context.volumes.find(volume)
    for user in await context.volumes.users(places):
        if user.is_writable:
            return f"container {user.name}"
    return ""


class VolumeChanges:
    """Performs the owner's changes of volumes. Raises OrcaError.

    The first step copies the files while they are in use. The *final* one stops their writers, copies what has changed
    since, and puts the result in its place. `confirm` waits until the live data is as safe as the group promises.
    """

    def __init__(
        self, shared: PoolContext, store: MemberStore, mounts: VolumeMounts, confirm: Callable[[], Awaitable[None]]
    ) -> None:
        self._shared = shared
        self._context = shared.transfers
        self._store = store
        self._mounts = mounts
        self._confirm = confirm

    async def perform(self, change: VolumeChange) -> None:
        """Perform the present step of `change`. It can be repeated after a crash."""
        # After the switch, copying again would overwrite the files in their new place with outdated ones.
        if self._store.record.switched_change != change.id:
            await self._copy_volumes(change)
        if change.is_switching:
            await self._store.sync()
            await self._store.update(partial(_with_switched, change))
        if not change.is_removal:
            await self._confirm()

    async def _copy_volumes(self, change: VolumeChange) -> None:
        volumes = tuple(dict.fromkeys((*self._store.record.group.volumes, *change.volumes)))
        places = [await self._mounts.place_of(volume) for volume in outermost(volumes) if volume in change.volumes]
        await self._check_foreign_writers(places)
        if change.is_switching:
            await wait_until_unused(self._shared, change.volumes)

        if change.is_removal:
            await self._export(places, is_final=change.is_switching)
        else:
            await self._import(places, is_final=change.is_switching)

    async def _check_foreign_writers(self, places: list[LocalVolume]) -> None:
        """Reject containers of other projects. They would go on writing to the files that are set aside."""
        state = self._context.state
        project = self._store.record.group.project
        for user in await self._context.volumes.users(places):
            if user.allocation is None:
                is_foreign = True
            else:
                allocation = state.allocations.get(user.allocation)
                is_foreign = allocation is not None and state.spec_of(allocation).project != project
            if is_foreign:
                raise ConflictError(f"container {user.name}, which is not of this project, uses {user.source}")

    async def _import(self, places: list[LocalVolume], *, is_final: bool) -> None:
        """Copy volumes from their usual places into the live data."""
        live = self._store.live
        for place in places:
            if await on_disk((live / entry_name(place.ref)).exists):
                await self._mounts.release(place.ref)
            await self._check_source(place)

        pooled = [point for _, point in await on_disk(bind_mounts_from, self._store.pool.root)]
        check_separate({place.ref.label: place.directory.path for place in places}, pooled)
        has_begun = await on_disk((live / INCOMING).exists)
        if not has_begun:
            await _check_room([place.directory.path for place in places], self._store.pool.space.room, "the pool")

        for place in places:
            staged = live / INCOMING / entry_name(place.ref)
            await on_disk(staged.mkdir, 0o755, parents=True, exist_ok=True)
            copied = staged
            if await on_disk(place.directory.path.exists):
                copied = await _copy(place.directory.path, staged, is_final=is_final)
            if is_final:
                await on_disk(copied.rename, live / entry_name(place.ref))

    async def _check_source(self, place: LocalVolume) -> None:
        """Raise ConflictError unless `place` has the volume's data and nothing else."""
        context = self._context
        volume = place.ref
        path = place.directory.path
        if not await context.volumes.is_recorded_data(volume, context.state, context.node):
            raise ConflictError(f"volume {volume.label} is missing, or another one has taken its place")
        if any(own.is_relative_to(path) for own in (self._store.pool.root, context.directory)):
            raise ConflictError(f"volume {volume.label} contains the node's own files; mount a directory inside it")

        for mount in await on_disk(read_mounts):
            if mount.point.is_relative_to(path):
                raise ConflictError(
                    f"volume {volume.label} has a file system mounted at {mount.point}; mount a plain directory"
                )

        if volume.path:
            exists = await on_disk(path.exists)
            if not exists and not self._may_create(volume):
                raise ConflictError(f"bind source {volume.path} does not exist")

    def _may_create(self, volume: VolumeRef) -> bool:
        """Return whether a bind source that is missing may enter the pool as an empty directory."""
        state = self._context.state
        # Without a location, the other nodes were never checked, and one of them may have the data.
        if volume.id not in state.volumes or not state.volumes[volume.id].locations:
            return False
        for service in state.services.values():
            if any(used.id == volume.id and used.mount.must_exist for used in local_volumes(service.spec)):
                return False
        return True

    async def _export(self, places: list[LocalVolume], *, is_final: bool) -> None:
        """Copy volumes from the live data to their usual places. After a failure, delete what was staged there."""
        transfer = self._store.record.group.id
        try:
            for place in places:
                await self._export_volume(place, transfer, is_final=is_final)
        except OrcaError:
            for place in places:
                with suppress(OrcaError):
                    await on_disk(place.directory.delete_copy, transfer)
            raise

    async def _export_volume(self, place: LocalVolume, transfer: str, *, is_final: bool) -> None:
        source = self._store.live / entry_name(place.ref)
        directory = place.directory.beneath_mount()
        if is_final:
            await self._store.unmount(entry_name(place.ref))
            await on_disk(directory.uninstall, transfer)
            await self._mounts.clear_place(place)

        staged = await on_disk(directory.stage, transfer, _GENERATION)
        has_begun = await on_disk(lambda: any(staged.iterdir()))
        if not has_begun:
            usage = await on_disk(shutil.disk_usage, staged)
            await _check_room([source], usage.free, str(directory.path))
        copied = await _copy(source, staged, is_final=is_final)

        if is_final:
            file = "" if copied == staged else copied.name
            await on_disk(sync_file_system, staged)
            await on_disk(directory.install, transfer, _GENERATION, file=file)
            await on_disk(directory.delete_copy, transfer)


def _with_switched(change: VolumeChange, record: MemberRecord) -> MemberRecord:
    imported = () if change.is_removal else sorted(change.volume_ids)
    originals = tuple(dict.fromkeys((*record.originals, *imported)))
    return replace(record, switched_change=change.id, originals=originals)


def check_separate(places: Mapping[str, Path], pooled: Collection[Path]) -> None:
    """Raise ConflictError if links make a volume part of another. A host without those links would use stale files."""
    for label, path in places.items():
        other_places = [other for name, other in places.items() if name != label]
        for outer in (*pooled, *other_places):
            if path.is_relative_to(outer):
                raise ConflictError(
                    f"volume {label} leads into {outer}, which is another volume; mount it by that path"
                )


async def _check_room(sources: list[Path], room_bytes: int, target: str) -> None:
    needed = 0
    for source in sources:
        needed += await disk_usage(source) or 0
    if needed > room_bytes:
        raise ConflictError(
            f"they need {format_bytes(Bytes(needed))}, but {target} has room for {format_bytes(Bytes(room_bytes))}"
        )


async def _copy(source: Path, into: Path, *, is_final: bool) -> Path:
    """Copy a directory's files, or one file, into a directory, and return the result. The final pass is compared."""
    is_directory = await on_disk(source.is_dir)
    file = "" if is_directory else source.name
    directory = source.parent if file else source
    sparse = ("--sparse",) if await has_holes(source) else ()

    # The second attempt reads every file, because one can change and keep its size and time.
    for options in (sparse, (*sparse, "--checksum")):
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
