"""Read volumes from a btrfs snapshot of the pool, which takes no room in the data directory."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

import trio

from node.app_data.backups.snapshots.disk_budget import DiskBudget
from node.app_data.backups.snapshots.file_copy import FileCopy
from node.app_data.backups.snapshots.file_listing import list_files

type Paused = Callable[[], AbstractAsyncContextManager[None]]
"""Holds the writers still. Otherwise a snapshot can have a synced row, but not the unsynced file written before it."""


class PoolSnapshot:
    """`directories` has each volume's files. `delete` is called once all of them have been released."""

    def __init__(self, directories: Mapping[str, Path], delete: Callable[[], None]) -> None:
        self.directories, self._delete = directories, delete
        self._held = set(directories)

    def release(self, volume: str) -> None:
        """Give up the files of one volume."""
        self._held.discard(volume)
        if not self._held:
            self._delete()


class PooledVolumes(Protocol):
    """The volumes in this node's pool. Methods raise OrcaError."""

    async def check_current(self, volume: str) -> None:
        """Raise if the volume is in a pool, unless the quorum confirms that this node has its data."""

    async def take(self, places: Mapping[str, Path], paused: Paused) -> PoolSnapshot | None:
        """Return one snapshot of the volumes at `places`; None if it would lack any of their files."""


class PoolCopy(FileCopy):
    """One volume of a snapshot. Its files cannot change, so all are read in place."""

    def __init__(self, snapshot: PoolSnapshot, volume: str, spool_directory: Path | None) -> None:
        super().__init__(snapshot.directories[volume], spool_directory, DiskBudget(0), is_mappable=False)
        self._snapshot, self._volume = snapshot, volume

    def close(self) -> None:
        """Release the snapshot."""
        super().close()
        self._snapshot.release(self._volume)

    async def refresh(self) -> bool:
        """List the files."""
        self._listing = await trio.to_thread.run_sync(list_files, self._root)
        return False
