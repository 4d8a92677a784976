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
from consensus.state.failover_records import FailoverGroup
from consensus.state.volume_groups import is_inside, outermost
from node.app_data.backups.snapshots.pool_copy import Paused, PoolSnapshot
from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import Pool
from node.app_data.pool.member_store import CopyStore
from node.app_data.pool.mount_table import read_mounts
from node.app_data.pool.set_aside import entry_name
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import ProjectName

DIRECTORY: Final = "backups"
QUORUM_S: Final = 10.0
RETRY_S: Final = 60.0


class BackupSnapshots:
    """Implements `PooledVolumes`. `catch_up` returns once `state` has all that the quorum has committed."""

    def __init__(
        self,
        stores: Mapping[str, CopyStore],
        state: Callable[[], ClusterState],
        catch_up: Callable[[], Awaitable[object]],
    ) -> None:
        self._stores, self._state, self._catch_up = stores, state, catch_up
        self._in_use: set[Path] = set()
        self._released = Wakeup()

    async def collect_garbage(self, pool: Pool) -> None:
        """Run until cancelled: delete the snapshots that no backup reads, including those of an earlier daemon."""
        while True:
            heard = self._released.count
            with suppress(OrcaError):  # it is tried again
                present = await on_disk(lambda: set((pool.root / DIRECTORY).glob("*")))
                if garbage := present - self._in_use:
                    await btrfs.run("btrfs", "subvolume", "delete", *sorted(garbage))
            await self._released.wait(heard, RETRY_S)

    async def check_current(self, volume: str) -> None:
        """Raise OrcaError if the volume is in a pool, unless this node has its data. With standbys, ask the quorum."""
        if (group := self._group_of(volume)) is None:
            return
        if group.standbys and not await self._has_caught_up():
            raise NotAvailableError(
                f"cannot back up volume {volume} without a quorum, because another node may have taken it over",
                hint="see `orca quorum`",
            )
        if (group := self._group_of(volume)) is not None and self._owned(group) is None:
            raise ConflictError(f"volume {volume} has another owner now, or is getting one")

    async def take(self, places: Mapping[str, Path], paused: Paused) -> PoolSnapshot | None:
        """Return one snapshot of the volumes at `places`; None if it would lack any of their files."""
        group = self._group_of(next(iter(places)))
        store = None if group is None else self._owned(group)
        if group is None or store is None or not group.volume_ids >= places.keys():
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
            directories = {volume: path / entry for volume, entry in entries.items()}
            if await on_disk(lambda: any(one.resolve() != one for one in directories.values())):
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

    def _owned(self, group: FailoverGroup) -> CopyStore | None:
        """Return this node's copy if it has the live data of the group's present epoch."""
        store = self._stores.get(group.id)
        if store is None or store.record.group.epoch != group.epoch:
            return None
        return store if store.record.adopted(group).may_send(store.pool.mount) else None


def _entry(group: FailoverGroup, volume: str) -> Path:
    """Return where a volume is in the live data. A bind may lie inside another."""
    inner = next(one for one in group.volumes if one.id == volume)
    outer = next((one for one in outermost(group.volumes) if is_inside(inner.path, one.path)), inner)
    return Path(entry_name(outer), Path(inner.path).relative_to(outer.path))


def _has_all_files(live: Path, entries: Mapping[str, Path], places: Mapping[str, Path]) -> bool:
    """A snapshot has neither nested subvolumes nor what is mounted inside a volume. Blocks."""
    mounted_in = {parent for mount in read_mounts() for parent in mount.point.parents}
    sources = {live / entries[volume]: place for volume, place in places.items()}
    return not subvolumes.has_nested_subvolumes(live) and all(
        source.is_dir() and source.resolve() == source and source.samefile(place) and place not in mounted_in
        for source, place in sources.items()
    )
