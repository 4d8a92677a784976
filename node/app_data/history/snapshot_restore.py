"""Do the owner's part of a project's restore: keep the live data in a snapshot, and replace it with an earlier one."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from consensus.state.backup_queries import running_restore
from consensus.state.cluster import ClusterState
from consensus.state.commands.restores import ReportRestore
from consensus.state.failover_records import FailoverGroup, FailoverPhase
from consensus.state.volume_groups import outermost
from node.app_data.pool import btrfs
from node.app_data.pool.context import FailoverContext
from node.app_data.pool.member_record import Restored
from node.app_data.pool.member_store import CopyStore
from node.app_data.pool.set_aside import entry_name
from node.app_data.pool.volume_changes import wait_until_unused
from node.app_data.pool.volume_mounts import VolumeMounts, clone
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca import safe_paths
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model._restore import RestorePhase, SourceKind, VolumeSource
from orca.model.failover import SnapshotId

RETRY_S: Final = 3.0
_RENAMED: Final = ".renamed"


class PoolWork(NamedTuple):
    """What one `phase` of a `restore` asks of the pool. The volumes in `replaced` get their data in some way."""

    restore: str
    phase: RestorePhase
    sources: tuple[VolumeSource, ...]
    replaced: frozenset[str]


def pool_work(state: ClusterState, group: FailoverGroup) -> PoolWork | None:
    """Return what is to be done now. A pooled volume is kept in a snapshot, wherever its earlier data comes from."""
    if (restore := running_restore(state, group.project)) is None or group.change is not None:
        return None
    if restore.phase is RestorePhase.KEEPING:
        # A volume that has yet to return to the pool is waited for.
        sources = tuple(one for one in restore.pending if one.volume in group.volume_ids or one.group == group.id)
    else:
        sources = tuple(source for source in restore.pending if source.kind is SourceKind.SNAPSHOT)
    is_ready = group.phase is FailoverPhase.SERVING and all(source.volume in group.volume_ids for source in sources)
    replaced = frozenset(source.volume for source in restore.work)
    return PoolWork(restore.id, restore.phase, sources, replaced) if sources and is_ready else None


@dataclass(frozen=True, kw_only=True)
class SnapshotRestore:
    """`keep` pins the present data, and `confirm` waits until it is as safe as the group promises.

    `mounting` is held by whatever mounts the volumes.
    """

    shared: FailoverContext
    store: CopyStore
    mounts: VolumeMounts
    mounting: trio.Lock
    keep: Callable[[], Awaitable[SnapshotId]]
    confirm: Callable[[], Awaitable[None]]

    def work(self, group: FailoverGroup) -> PoolWork | None:
        """Return the work of the owner of `group`, unless the state knows of a later ownership."""
        state = self.shared.transfers.state
        current = state.failover.get(group.project)
        is_current = current is not None and (current.id, current.epoch) == (group.id, group.epoch)
        return pool_work(state, group) if is_current and group.mount == self.store.pool.mount else None

    async def perform(self, group: FailoverGroup) -> None:
        """Do the work and report it, until that has been recorded. The caller cancels this when the work changes."""
        context, work = self.shared.transfers, self.work(group)
        while work is not None:
            with suppress(OrcaError):
                await context.replica.read_barrier()  # a state that is being replayed may show a restore of long ago
                await self.shared.ownership.record_copy()
                if self.work(group) == work:
                    await self._report(group, work, await self._attempt(group, work))
            await trio.sleep(RETRY_S)

    async def _attempt(self, group: FailoverGroup, work: PoolWork) -> tuple[VolumeSource, ...] | str:
        """Return what was kept, or why the work has failed."""
        try:
            await wait_until_unused(self.shared, group.volumes)
            if work.phase is RestorePhase.KEEPING:
                return await self._keep(group, work)
            await self._replace(group, work)
            await self.confirm()
        except OrcaError as error:
            return f"on {self.shared.transfers.name}: {failure_text(error)}"
        with suppress(OrcaError):  # it only takes space, until the next restore or takeover
            await self.store.delete_replacement()
        return ()

    async def _report(self, group: FailoverGroup, work: PoolWork, result: tuple[VolumeSource, ...] | str) -> None:
        context = self.shared.transfers
        report = ReportRestore(
            at_ms=context.clock.wall(),
            project=group.project,
            restore=work.restore,
            phase=work.phase,
            finished=tuple(source.key for source in work.sources),
            kept=() if isinstance(result, str) else result,
            epoch=group.epoch,
            failure=result if isinstance(result, str) else "",
        )
        await context.replica.propose(report)

    async def _keep(self, group: FailoverGroup, work: PoolWork) -> tuple[VolumeSource, ...]:
        snapshot = await self.keep()
        with trio.move_on_after(group.settings.hold_timeout_s) as waiting:
            await self.confirm()
        if waiting.cancelled_caught:
            raise NotAvailableError("no standby has confirmed the present data")
        at_ms = self.shared.transfers.clock.wall()
        return tuple(
            VolumeSource(
                volume=source.volume,
                origin=source.volume,
                kind=SourceKind.SNAPSHOT,
                at_ms=at_ms,
                node=source.node,
                group=group.id,
                snapshot=snapshot,
            )
            for source in work.sources
        )

    async def _replace(self, group: FailoverGroup, work: PoolWork) -> None:
        store, first = self.store, work.sources[0]
        origin = self.shared.stores.get(first.group)
        if origin is None or first.snapshot is None or first.snapshot not in origin.record.inventory().snapshots:
            raise ConflictError("the snapshot is no longer in its pool")
        await store.delete_replacement()
        with store.pool.writing():
            await btrfs.run("btrfs", "subvolume", "snapshot", origin.path_of(first.snapshot), store.replacement)
        others = [entry_name(volume) for volume in outermost(group.volumes) if volume.id not in work.replaced]
        later = [entry_name(volume) for volume in outermost(group.volumes) if volume.id in work.replaced]
        await on_disk(_arrange, store.replacement, work.sources, later if origin is store else ())
        for name in (*others, *later):
            if not await on_disk((store.replacement / name).exists):
                await clone(store.live / name, store.replacement / name)
        if origin is store and (newest := store.record.newest) is not None:
            restored = Restored(first.snapshot, newest)
            await store.update(lambda record: replace(record, restored=restored))
        async with self.mounting:
            await self.mounts.switch_to_replacement()


def _arrange(directory: Path, sources: Sequence[VolumeSource], spared: Sequence[str]) -> None:
    """Leave each source under its volume's name, and nothing else but what the repository will overwrite. Blocks."""
    renamed = directory / _RENAMED
    renamed.mkdir(0o700)
    for source in sources:
        (directory / source.origin.partition("/")[2]).rename(renamed / source.volume.partition("/")[2])
    for path in list(directory.iterdir()):
        if path != renamed and path.name not in spared:
            safe_paths.remove(path)
    for path in list(renamed.iterdir()):
        path.rename(directory / path.name)
    renamed.rmdir()
