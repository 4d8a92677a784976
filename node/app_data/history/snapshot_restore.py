"""Do the owner's part of a project's restore: keep the live data in a snapshot, and replace it with an earlier one."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.restores import ReportRestore
from consensus.state.queries.backups import running_restore
from consensus.state.queries.volumes.groups import outermost
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.history.bind_watcher import BindWatcher
from node.app_data.history.stopping_replicas import wait_for_stopping_replicas
from node.app_data.pool import btrfs
from node.app_data.pool.context import PoolContext
from node.app_data.pool.member_record import Restored, is_current_epoch
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.set_aside import entry_name
from node.app_data.pool.volume_changes import wait_until_unused
from node.app_data.pool.volume_mounts import VolumeMounts, clone
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.host import safe_paths
from orca.model.failover.reports import SnapshotId
from orca.model.restores.views import RestorePhase, SourceKind, VolumeSource

_log = structlog.get_logger("orca.storage")
RETRY_S: Final = 3.0
_RENAMED: Final = ".renamed"


class PoolWork(NamedTuple):
    """The pool's work in one `phase` of a `restore`. `replaced` are all volumes that the restore gives other data."""

    restore: str
    phase: RestorePhase
    sources: tuple[VolumeSource, ...]
    replaced: frozenset[str]
    undoes_update: bool = False
    keeps_failed_update: bool = False


def pool_work(state: ClusterState, group: FailoverGroup) -> PoolWork | None:
    """Return what is to be done now. A pooled volume is kept in a snapshot, wherever its earlier data comes from."""
    restore = running_restore(state, group.project)
    if restore is None or group.change is not None or group.phase is not FailoverPhase.SERVING:
        return None

    if restore.phase is RestorePhase.KEEPING:
        sources = [
            source for source in restore.pending if source.volume in group.volume_ids or source.group == group.id
        ]
    else:
        sources = [source for source in restore.pending if source.kind is SourceKind.SNAPSHOT]

    # A volume that has yet to return to the pool is waited for.
    if not sources or any(source.volume not in group.volume_ids for source in sources):
        return None
    replaced = frozenset(source.volume for source in restore.work)
    undoes_update = restore.is_checkpoint and restore.phase is RestorePhase.REVERTING
    return PoolWork(restore.id, restore.phase, tuple(sources), replaced, undoes_update, restore.must_keep_failed_update)


class _Outcome(NamedTuple):
    kept: tuple[VolumeSource, ...] = ()
    failure: str = ""


@dataclass(frozen=True, kw_only=True)
class SnapshotRestore:
    """Does the pool's work of each restore on the owner.

    `keep` pins the present data, and `confirm` waits until it is as safe as the group promises.
    `make_room` frees the space of a failed update. `mounting` is held by whatever mounts the volumes.
    """

    shared: PoolContext
    store: MemberStore
    mounts: VolumeMounts
    mounting: trio.Lock
    binds: BindWatcher
    keep: Callable[[], Awaitable[SnapshotId]]
    make_room: Callable[[], Awaitable[None]]
    confirm: Callable[[], Awaitable[None]]

    def work(self, group: FailoverGroup) -> PoolWork | None:
        """Return the work of the owner of `group`, unless the state knows of a later ownership."""
        state = self.shared.transfers.state
        if not is_current_epoch(state, group) or group.mount != self.store.pool.mount:
            return None
        return pool_work(state, group)

    async def perform(self, group: FailoverGroup) -> None:
        """Do the work and report it, until that has been recorded. The caller cancels this when the work changes."""
        work = self.work(group)
        if work is None:
            return
        while True:
            with suppress(OrcaError):
                # A state that is being replayed may show a restore of long ago, which would overwrite all data since.
                await self.shared.transfers.replica.read_barrier()
                await self.shared.ownership.record_copy()
                if self.work(group) == work:
                    outcome = await self._attempt(group, work)
                    await self._report(group, work, outcome)
            await trio.sleep(RETRY_S)

    async def keep_results(self) -> None:
        """Pin the data with which each restore ends, until cancelled.

        The data from before a restore is pinned for its undo. If thinning left no snapshot between that and a later
        time, a restore to that time would bring back the very data that was replaced.
        """
        changed = self.shared.changed
        project = self.store.record.group.project
        was_replacing = False
        while True:
            seen = changed.count
            restore = running_restore(self.shared.transfers.state, project)
            if restore is not None:
                was_replacing |= restore.phase is not RestorePhase.KEEPING and not restore.is_copy
            elif was_replacing:
                was_replacing = False
                try:
                    await self.keep()
                except OrcaError as error:  # the pool is full, or this node is no longer the owner
                    _log.warning("cannot pin the result of a restore", project=project, error=str(error))
            await changed.wait(seen)

    async def _attempt(self, group: FailoverGroup, work: PoolWork) -> _Outcome:
        context = self.shared.transfers
        reserve = self.store.pool.undo_reserve
        try:
            await wait_until_unused(self.shared, group.volumes)
            if work.phase is RestorePhase.KEEPING:
                await self.binds.begin(group)
                kept = await self._keep(group, work)
                await self._confirm_in_time(group)
                return _Outcome(kept=kept)
            if work.undoes_update and await self._is_pool_low():
                await reserve.release()  # not earlier, or the failed release would take this space too
            if work.keeps_failed_update:  # clients are waiting, so a standby that has no room for it must not matter
                return _Outcome(kept=await self._keep(group, work))
            await wait_for_stopping_replicas(lambda: context.state, context.observed, group.project)
            await self._replace(group, work)
            await self.confirm()
        except OrcaError as error:
            return _Outcome(failure=f"on {context.name}: {failure_text(error)}")

        with suppress(OrcaError):  # it only takes space, until the next restore or takeover
            await self.store.delete_replacement()
        if work.undoes_update and reserve.is_released:
            with suppress(OrcaError):  # the data is back, and the history will try again
                await self.make_room()
            reserve.end_release()
        return _Outcome()

    async def _is_pool_low(self) -> bool:
        with suppress(ConflictError):
            await self.store.sync()  # data counts only once it is on disk
        space = await on_disk(self.store.pool.measure)
        return space.is_low

    async def _report(self, group: FailoverGroup, work: PoolWork, outcome: _Outcome) -> None:
        context = self.shared.transfers
        report = ReportRestore(
            at_ms=context.clock.wall(),
            project=group.project,
            restore=work.restore,
            phase=work.phase,
            finished=tuple(source.key for source in work.sources),
            kept=outcome.kept,
            epoch=group.epoch,
            failure=outcome.failure,
        )
        await context.replica.propose(report)

    async def _confirm_in_time(self, group: FailoverGroup) -> None:
        with trio.move_on_after(group.settings.hold_timeout_s) as waiting:
            await self.confirm()
        if waiting.cancelled_caught:
            raise NotAvailableError("no standby has confirmed the present data")

    async def _keep(self, group: FailoverGroup, work: PoolWork) -> tuple[VolumeSource, ...]:
        """Keep the present data in a snapshot, and return the sources from which an undo restores it."""
        snapshot = await self.keep()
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
        """Prepare the restored data beside the live data and then swap them, so that a crash leaves either whole."""
        store = self.store
        snapshot = work.sources[0].snapshot
        origin = self.shared.stores.get(work.sources[0].group)  # a preview starts from another project's snapshot
        if origin is None or snapshot is None or snapshot not in origin.record.intact_snapshots:
            raise ConflictError("the snapshot is no longer in its pool")
        await store.delete_replacement()
        with store.pool.writing():
            await btrfs.run("btrfs", "subvolume", "snapshot", origin.path_of(snapshot), store.replacement)

        # The volumes that the snapshot does not restore keep their present data.
        volumes = outermost(group.volumes)
        untouched = [entry_name(volume) for volume in volumes if volume.id not in work.replaced]
        replaced = [entry_name(volume) for volume in volumes if volume.id in work.replaced]
        await on_disk(_arrange, store.replacement, work.sources, replaced if origin is store else ())
        for name in (*untouched, *replaced):
            is_present = await on_disk((store.replacement / name).exists)
            if not is_present:
                await clone(store.live / name, store.replacement / name)

        newest = store.record.newest
        if origin is store and newest is not None:
            restored = Restored(snapshot, newest)
            await store.update(lambda record: replace(record, restored=restored))
        async with self.binds.keeping_host_writes(), self.mounting:
            await self.mounts.switch_to_replacement()


def _arrange(directory: Path, sources: Sequence[VolumeSource], spared: Sequence[str]) -> None:
    """Leave each source under its volume's name, and nothing else but what the repository will overwrite. Blocks."""
    renamed = directory / _RENAMED
    renamed.mkdir(0o700)
    for source in sources:
        old_name = source.origin.partition("/")[2]
        new_name = source.volume.partition("/")[2]
        (directory / old_name).rename(renamed / new_name)

    for path in list(directory.iterdir()):
        if path != renamed and path.name not in spared:
            safe_paths.remove(path)

    for path in list(renamed.iterdir()):
        path.rename(directory / path.name)
    renamed.rmdir()
