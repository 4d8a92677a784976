"""Mount the owner's volumes over their usual places, so that Docker, backups and users find them where they were."""

import itertools
import os
import shutil
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import ConfirmVolume
from consensus.state.commands.failover import RecordSetAside
from consensus.state.queries.backups import running_restore
from consensus.state.queries.volumes.groups import allocations_using, is_inside, outermost, reference
from consensus.state.records.failover import EMPTIED, UNATTACHED, FailoverGroup
from consensus.state.records.volume_transfers import Cleanup, VolumeRef
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.member_record import MemberRecord, is_current_epoch
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.mount_table import bind, bind_mounts_from
from node.app_data.pool.project_files import leave_project_files
from node.app_data.pool.set_aside import entry_name
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.job_policy import pending_cleanups
from node.app_data.volumes.transfer.local_volumes import LocalVolume, check_copyable, on_disk
from node.app_data.volumes.transfer.messages import Storage
from node.core.state.proposer import raise_if_rejected
from node.runtime.volume_directory import VolumeDirectory
from orca.errors import ConflictError, OrcaError
from orca.host import safe_paths
from orca.model.events import EventKind, Severity
from orca.model.ids import NodeId, ProjectName
from orca.model.volumes.storage import local_volumes

INCOMING: Final = ".incoming"
"""The directory of the live data in which volumes are copied until they enter the pool."""


def storage_of(group: FailoverGroup, volume: VolumeRef) -> Storage:
    """Return the kind of storage that the volume's usual place is in."""
    if volume.path:
        return Storage.BIND
    return Storage.WASM if volume.id in group.wasm_volumes else Storage.DOCKER


class VolumeMounts:
    """Mounts and removes the volumes in the live data of `store`. Raises OrcaError."""

    def __init__(self, context: TransferContext, store: MemberStore, restores: RestoreLocks) -> None:
        self._context = context
        self._store = store
        self._restores = restores
        self._unused = store.directory / "unused"

    async def place_of(self, volume: VolumeRef) -> LocalVolume:
        """Return a volume's usual place."""
        place = await self._context.volumes.create(volume, storage_of(self._store.record.group, volume))
        check_copyable(place)
        return place

    async def usable(self) -> frozenset[str]:
        """Return the volumes that are mounted, and are not waiting for `guard_unused` to look at them."""
        volumes = self._store.record.group.volumes
        mounted = await self._mounted()
        unused = await on_disk(lambda: {path.name for path in self._unused.glob("*")})
        usable: set[str] = set()
        for outer in volumes:
            if entry_name(outer) in mounted and entry_name(outer) not in unused:
                usable.add(outer.id)
                usable.update(inner.id for inner in volumes if is_inside(inner.path, outer.path))
        return frozenset(usable)

    async def mount_all(self) -> None:
        """Mount the volumes that are not mounted, and record their new identity."""
        group = self._store.record.group
        mounted = await self._mounted()
        staying = list(group.volumes)
        change = group.change
        if change is not None and change.is_switching and change.is_removal:
            staying = [volume for volume in staying if volume.id not in change.volume_ids]

        for volume in outermost(staying):
            if entry_name(volume) not in mounted:
                await self._mount(volume)

        context = self._context
        for volume in staying:
            record = context.state.volumes.get(volume.id)
            is_unattached = record is not None and record.fingerprint(context.node) == UNATTACHED
            if is_unattached and is_current_epoch(context.state, group):
                fingerprint = await context.volumes.fingerprint(volume, storage_of(group, volume))
                await self._record(volume, fingerprint)

    async def switch_to_replacement(self) -> None:
        """Make the store's replacement the live data, and record the volumes' new identities. Nothing may use them."""
        store = self._store
        group = store.record.group
        await self.forget_unused()
        await store.sync()
        with trio.CancelScope(shield=True):
            await store.unmount()
            await on_disk(btrfs.exchange, store.replacement, store.live)
        await store.sync()

        await self.mount_all()
        for volume in group.volumes:
            fingerprint = await self._context.volumes.fingerprint(volume, storage_of(group, volume))
            if fingerprint:  # a nested directory that the snapshot lacks stays missing
                await self._record(volume, fingerprint, is_restored=True)

    async def clear_place(self, place: LocalVolume) -> None:
        """Set aside what is in a volume's place: its original, or whatever this host had there."""
        context = self._context
        group = self._store.record.group
        volume = place.ref
        name = f"{group.id}v{group.version}"
        path = await on_disk(place.directory.set_aside, name)
        if path:
            command = RecordSetAside(
                at_ms=context.clock.wall(), node=context.node, transfer=name, volume=volume, place=path
            )
            raise_if_rejected(await context.replica.propose(command))
            message = f"the files that {context.name} had in the place of volume {volume.label} are set aside in {path}"
            context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.INFO, subject=volume.id)

    async def vacate(self) -> None:
        """Unmount the live data of a former owner, and leave copies of the binds that a user may deploy from."""
        context = self._context
        await self._store.unmount()
        binds = [volume for volume in outermost(self._store.record.group.volumes) if volume.path]
        for volume in binds:
            try:
                place = await self.place_of(volume)
                is_copied = await leave_project_files(self._store.live / entry_name(volume), place.directory)
            except OrcaError as error:
                # The pool still has the files. A full disk on this host must not keep it from becoming a standby.
                message = f"cannot leave a copy of {volume.path} on {context.name}: {error.message}"
                context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.WARNING, subject=volume.id)
                continue
            if is_copied:
                message = f"{volume.path} on {context.name} is now a copy, and changes to it do not reach the services"
                context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.INFO, subject=volume.id)

    async def release_others(self) -> None:
        """Set aside the live data of the volumes that have left the pool."""
        group = self._store.record.group
        live = self._store.live
        cleanups = pending_cleanups(self._context.state, self._context.node)
        to_be_deleted = {cleanup.volume.id for cleanup in cleanups if cleanup.action is Cleanup.DELETE}
        kept = group.claimed_ids | to_be_deleted

        for name in await on_disk(lambda: sorted(path.name for path in live.iterdir())):
            volume_id = f"{group.project}/{name}"
            if name == INCOMING:
                if group.change is None:
                    await on_disk(safe_paths.remove, live / name)
            elif volume_id not in kept:
                record = self._context.state.volumes.get(volume_id)
                await self.release(VolumeRef(id=volume_id) if record is None else reference(record))
        await self.forget_unused([entry_name(volume) for volume in group.volumes])

    async def release(self, volume: VolumeRef) -> None:
        """Take a volume's data out of the live data, and set it aside."""
        await self._store.unmount(entry_name(volume))
        await self._set_aside(self._store.live / entry_name(volume), volume, "no longer fails over; its former copy")

    async def delete(self, volume: VolumeRef) -> None:
        """Delete the data of a volume that was removed."""
        await self._store.unmount(entry_name(volume))
        async with self._store.removing:
            for directory in (self._store.live, self._unused):
                await on_disk(_remove, directory / entry_name(volume))

    async def guard_unused(self) -> None:
        """Keep a clone of each Docker volume that no replica uses, because `docker volume prune` would empty it."""
        group = self._store.record.group
        for volume in group.volumes:
            if storage_of(group, volume) is Storage.DOCKER and volume.id not in group.closed_ids:
                await self._guard(group.project, volume)

    async def _guard(self, project: ProjectName, volume: VolumeRef) -> None:
        live = self._store.live / entry_name(volume)
        guard = self._unused / entry_name(volume)
        is_used = _is_used(self._context.state, self._context.node, volume.id)
        has_data = await on_disk(_has_data, live)
        has_guard = await on_disk(guard.exists)

        if not has_guard:
            if has_data and not is_used:
                await snapshot_volume(live, guard)
        elif not has_data and not self._restores.is_incomplete(project, entry_name(volume)):
            # The mark keeps replicas from starting on the empty volume as if it were their data.
            await self._record(volume, EMPTIED)
            await self._set_aside(guard, volume, "was emptied while no replica used it; what it had")
        elif is_used:
            # Deleting the clone now would delay the replica's start, so `forget_unused` does that later.
            discarded = guard.with_name(f".{guard.name}")
            await on_disk(_remove, discarded)
            await on_disk(guard.rename, discarded)

    async def forget_unused(self, kept: Collection[str] = ()) -> None:
        """Delete the clones of unused volumes, except for those named `kept`."""
        async with self._store.removing:
            for guard in await on_disk(lambda: [path for path in self._unused.glob("*") if path.name not in kept]):
                await on_disk(_remove, guard)

    async def _mounted(self) -> set[str]:
        return {source.parts[0] for source, _ in await on_disk(bind_mounts_from, self._store.live)}

    async def _mount(self, volume: VolumeRef) -> None:
        source = self._store.live / entry_name(volume)
        if not await on_disk(source.exists):
            raise ConflictError(f"its pool lacks volume {volume.label}")
        place = await self.place_of(volume)
        if self._store.pool.root.is_relative_to(place.directory.path):
            raise ConflictError(f"volume {volume.label} contains this node's pool")

        # Whatever a standby's host has there may be its own. The mount hides it only while this node is the owner.
        is_same_type = await on_disk(lambda: source.is_dir() == place.directory.path.is_dir())
        if volume.id in self._store.record.originals or not is_same_type:
            await self.clear_place(place)
            await self._store.update(partial(_without_original, volume))
        await on_disk(bind, source, place.directory.path)

    async def _record(self, volume: VolumeRef, fingerprint: str, *, is_restored: bool = False) -> None:
        """Store a volume's fingerprint in the state. If it `is_restored`, it replaces data that this node had lost."""
        context = self._context
        record = context.state.volumes.get(volume.id)
        if is_restored and record is not None and context.node not in record.lost:
            if record.fingerprint(context.node) == fingerprint:
                return
            is_restored = False

        command = ConfirmVolume(
            at_ms=context.clock.wall(),
            volume=volume.id,
            node=context.node,
            fingerprint=fingerprint,
            path=volume.path,
            replaces=context.node if is_restored and record is not None else None,
        )
        raise_if_rejected(await context.replica.propose(command))

    async def _set_aside(self, path: Path, volume: VolumeRef, reason: str) -> None:
        """Set one volume aside. Nothing can be renamed out of a subvolume, so this clones and deletes the files."""
        if await on_disk(_has_data, path):
            draft = self._store.directory / "draft"
            await clone(path, draft / entry_name(volume))
            with trio.CancelScope(shield=True):  # or a second attempt would set it aside again
                target = await on_disk(self._store.aside.announce, (volume,), reason)
                await on_disk(draft.rename, target)
                await self._store.sync()
                await on_disk(_remove, path)
        await on_disk(_remove, path)


def _without_original(volume: VolumeRef, record: MemberRecord) -> MemberRecord:
    return replace(record, originals=tuple(name for name in record.originals if name != volume.id))


def _is_used(state: ClusterState, node: NodeId, volume: str) -> bool:
    """Return whether a volume is in use or about to be, so that a takeover or a restore clones nothing."""
    if running_restore(state, ProjectName(volume.partition("/")[0])) is not None:
        return True
    if allocations_using(state, node, (volume,)):
        return True
    for service in state.services.values():
        should_run = service.replicas and not service.spec.is_job and not service.results
        if should_run and any(mounted.id == volume for mounted in local_volumes(service.spec)):
            return True
    return False


async def clone(source: Path, target: Path) -> None:
    """Copy a directory or file. The clone appears only when it is complete.

    It shares the blocks of each file, unless that has checksums and the pool's new files have none, or the reverse.
    """
    draft = await _make_way(target)
    await btrfs.run("cp", "--archive", "--reflink=auto", "--no-target-directory", source, draft)
    await on_disk(shutil.move, draft, target)


async def snapshot_volume(volume: Path, target: Path) -> None:
    """Make `target` a subvolume with the contents of `volume`, which is a directory at the top of the live data.

    Unlike `clone`, this shares the blocks of every file. Copying those of a large volume could fill the pool.
    """
    if await on_disk(subvolumes.has_nested_subvolumes, volume.parent):
        await clone(volume, target)  # a snapshot would leave them out
        return

    draft = await _make_way(target)
    await on_disk(subvolumes.create, draft, volume.parent)
    await on_disk(_replace_with_child, draft, volume)
    await on_disk(draft.rename, target)


async def _make_way(target: Path) -> Path:
    """Delete `target`, and return a free path beside it at which to prepare the new one."""
    draft = target.with_name(f".{target.name}")
    for path in (draft, target):
        await on_disk(_remove, path)
    await on_disk(target.parent.mkdir, 0o700, exist_ok=True)
    return draft


def _replace_with_child(snapshot: Path, volume: Path) -> None:
    """Turn a snapshot of the live data into one of `volume` alone. Blocks."""
    for other in list(snapshot.iterdir()):
        if other.name != volume.name:
            safe_paths.remove(other)

    # The volume may contain a file of its own name, so it first gets a name that none of its files has.
    names = {path.name for path in (snapshot / volume.name).iterdir()}
    free_name = next(str(number) for number in itertools.count() if str(number) not in names)
    child = (snapshot / volume.name).rename(snapshot / free_name)
    for name in names:
        (child / name).rename(snapshot / name)
    child.rmdir()

    status = volume.stat()
    os.chown(snapshot, status.st_uid, status.st_gid)
    shutil.copystat(volume, snapshot)


def _has_data(path: Path) -> bool:
    return VolumeDirectory(path).has_data()


def _remove(path: Path) -> None:
    if path.parent.exists():
        safe_paths.remove(path)
