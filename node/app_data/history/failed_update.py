"""Choose the snapshots of a failed update that give way when the pool runs low.

They go before any other history. No client has seen their data, and they may be all that fills the pool.
"""

from consensus.state.records.restores import ProjectRestore
from node.app_data.pool import btrfs
from node.app_data.pool.member_store import MemberStore
from node.app_data.volumes.transfer.local_volumes import disk_usage, on_disk
from orca.model.failover.reports import SnapshotId


class FailedUpdateSnapshots:
    """Finds a failed update's snapshots in the history of one member."""

    def __init__(self, store: MemberStore) -> None:
        self._store = store
        self._small: SnapshotId | None = None
        """The snapshot that was last found to take little space. Measuring it again would list all its files."""

    async def expendable(self, checkpoint: ProjectRestore | None, *, is_undoing: bool) -> list[SnapshotId]:
        """Return those that were taken after `checkpoint`. Raises ConflictError.

        `is_undoing` means that the project has not started again, so that no snapshot can have a client's later write.
        """
        if checkpoint is None or not checkpoint.left_by_update:
            return []
        kept = checkpoint.kept[0]
        left = checkpoint.left_by_update[0].snapshot
        if kept.group != self._store.record.group.id or kept.snapshot is None or left is None:
            return []

        history = self._store.record.history.snapshots
        found = [snapshot for snapshot in history[:-1] if kept.snapshot < snapshot and (is_undoing or snapshot <= left)]

        # The last one may have something that a worker has fetched, so it goes only if that frees space.
        last = max((snapshot for snapshot in found if snapshot <= left), default=None)
        if last is None:
            return found

        # What it shares with an earlier snapshot would not be freed. The checkpoint itself may be gone.
        base = max((snapshot for snapshot in history if snapshot <= kept.snapshot), default=history[-1])
        if await self._is_small(last, base):
            found.remove(last)
        return found

    async def _is_small(self, snapshot: SnapshotId, base: SnapshotId) -> bool:
        if snapshot == self._small:
            return True
        path = self._store.path_of(snapshot)
        base_path = self._store.path_of(base)
        negligible_bytes = self._store.pool.space.negligible_bytes

        # A comparison by btrfs misses space that a file has reserved, and the total size misses rewritten files.
        size = await disk_usage(path)
        base_size = await disk_usage(base_path)
        if size is not None and base_size is not None and size - base_size > negligible_bytes:
            return False
        if await on_disk(btrfs.bytes_only_in, path, base_path) > negligible_bytes:
            return False
        self._small = snapshot
        return True
