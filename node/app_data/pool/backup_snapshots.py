"""Take the snapshots that backups read, in `<pool>/backups`.

They are apart from a group's own: a kernel may return zeros to a second reader of a snapshot that is being sent.
"""

import secrets
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import is_inside, outermost
from consensus.state.records.failover import FailoverGroup
from node.app_data.backups.snapshots.pool_copy import Paused, PoolSnapshot
from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import Pool
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.mount_table import read_mounts
from node.app_data.pool.set_aside import entry_name
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import ProjectName

DIRECTORY: Final = "backups"
QUORUM_S: Final = 10.0
RETRY_S: Final = 60.0


class BackupSnapshots:
    """Gives backups the pooled volumes. `catch_up` returns once `state` has all that the quorum has committed."""

    def __init__(
        self,
        stores: Mapping[str, MemberStore],
        state: Callable[[], ClusterState],
        catch_up: Callable[[], Awaitable[object]],
    ) -> None:
        self._stores = stores
        self._state = state
        self._catch_up = catch_up
        self._in_use: set[Path] = set()
        self._released = Wakeup()

    async def collect_garbage(self, pool: Pool) -> None:
        """Run until cancelled: delete the snapshots that no backup reads, including those of an earlier daemon."""
        while True:
            heard = self._released.count
            with suppress(OrcaError):  # it is tried again
                present = await on_disk(lambda: set((pool.root / DIRECTORY).glob("*")))
                garbage = present - self._in_use
                if garbage:
                    await btrfs.run("btrfs", "subvolume", "delete", *sorted(garbage))
            await self._released.wait(heard, RETRY_S)

    async def check_current(self, volume: str) -> None:
        """Raise OrcaError if the volume is in a pool, unless this node has its data. With standbys, ask the quorum."""
        group = self._group_of(volume)
        if group is None:
            return

        # An owner that was replaced while it was cut off would store its outdated data as the latest backup.
        if group.standbys and not await self._has_caught_up():
            raise NotAvailableError(
                f"cannot back up volume {volume} without a quorum, because another node may have taken it over",
                hint="see `orca quorum`",
            )
        group = self._group_of(volume)
        if group is not None and self._owned_store(group) is None:
            raise ConflictError(f"volume {volume} has another owner now, or is getting one")

    async def take(self, places: Mapping[str, Path], paused: Paused) -> PoolSnapshot | None:
        """Return one snapshot of the volumes at `places`; None if it would lack any of their files."""
        group = self._group_of(next(iter(places)))
        if group is None:
            return None
        store = self._owned_store(group)
        if store is None or not group.volume_ids.issuperset(places):
            return None
        entries = {volume: _entry(group, volume) for volume in places}
        if not await on_disk(_has_all_files, store.live, entries, places):
            return None

        path = store.pool.root / DIRECTORY / secrets.token_hex(8)
        self._in_use.add(path)
        try:
            await on_disk(path.parent.mkdir, 0o700, exist_ok=True)
            await store.sync()  # shortens the pause
            async with paused():
                with store.pool.writing():
                    await btrfs.run("btrfs", "subvolume", "snapshot", "-r", store.live, path)

            # The app could have made a link since the check above, and the backup would then read the host's files.
            directories = {volume: path / entry for volume, entry in entries.items()}
            has_link = await on_disk(lambda: any(place.resolve() != place for place in directories.values()))
            if has_link:
                raise ConflictError("the directory of a volume was replaced with a symbolic link")
        except BaseException:
            self._release(path)
            raise
        return PoolSnapshot(directories, partial(self._release, path))

    async def _has_caught_up(self) -> bool:
        with trio.move_on_after(QUORUM_S), suppress(OrcaError):
            await self._catch_up()
            return True
        return False

    def _release(self, path: Path) -> None:
        self._in_use.discard(path)
        self._released.notify()

    def _group_of(self, volume: str) -> FailoverGroup | None:
        group = self._state().failover.get(ProjectName(volume.partition("/")[0]))
        return group if group is not None and volume in group.volume_ids else None

    def _owned_store(self, group: FailoverGroup) -> MemberStore | None:
        """Return this node's store if it has the live data of the group's present epoch."""
        store = self._stores.get(group.id)
        if store is None or store.record.group.epoch != group.epoch:
            return None
        return store if store.record.adopted(group).may_send(store.pool.mount) else None


def _entry(group: FailoverGroup, volume: str) -> Path:
    """Return where a volume is in the live data. A bind may lie inside another."""
    inner = next(pooled for pooled in group.volumes if pooled.id == volume)
    outer = next((pooled for pooled in outermost(group.volumes) if is_inside(inner.path, pooled.path)), inner)
    return Path(entry_name(outer), Path(inner.path).relative_to(outer.path))


def _has_all_files(live: Path, entries: Mapping[str, Path], places: Mapping[str, Path]) -> bool:
    """Return whether a snapshot would have all files at `places`. It lacks nested subvolumes and mounts. Blocks."""
    with_mounts_inside: set[Path] = set()
    for mount in read_mounts():
        with_mounts_inside.update(mount.point.parents)
    if subvolumes.has_nested_subvolumes(live):
        return False

    for volume, place in places.items():
        source = live / entries[volume]
        is_mounted_there = source.is_dir() and source.resolve() == source and source.samefile(place)
        if not is_mounted_there or place in with_mounts_inside:
            return False
    return True
