"""Make the patches that follow one snapshot, in the steps that the package docstring lists. Blocks."""

import stat
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.pool.tree_search import TOP_DIRECTORY, ItemType, read_inode
from node.app_data.replication.patches.changes import find_changes
from node.app_data.replication.patches.contents import content_commands
from node.app_data.replication.patches.known_tree import KnownTree, Trees
from node.app_data.replication.patches.limits import DATA_BYTES_MAX, Budget, NeedsSnapshotError
from node.app_data.replication.patches.metadata import check_flags, metadata_commands, times_command
from node.app_data.replication.patches.names import name_commands, path_of
from node.core.host.system_calls import sync_file_system_of

ATTEMPTS: Final = 3
"""Clients that wait for their responses stop writing, so another attempt often finds the data at rest."""


class Patch(NamedTuple):
    """The `commands` that lead to the live data as btrfs committed it in `transaction`."""

    transaction: int
    commands: bytes


class Patcher:
    """Follows `live` from its snapshot `base` on. It keeps no descriptor, so the pool can be unmounted."""

    def __init__(self, live: Path, base: Path) -> None:
        self._live = live
        self.base = base
        snapshot = subvolumes.describe(base)
        self._live_id = snapshot.parent
        self.transaction = snapshot.created_in
        """That of the last patch, or else of the snapshot."""
        self._known = KnownTree()

    def next_patch(self) -> Patch:
        """Return what has changed since the last patch, including all that was written before this call.

        Raises NeedsSnapshotError, or OSError if the data cannot be synced. Either leaves the last patch the last.
        """
        with subvolumes.opened(self._live) as live, subvolumes.opened(self.base) as base:
            for _ in range(ATTEMPTS):
                patch = self._attempt(Trees(live, base, self._known))
                if patch is not None:
                    return patch
        raise NeedsSnapshotError("the data keeps changing")

    def _attempt(self, trees: Trees) -> Patch | None:
        """Return the next patch; None if the data has changed meanwhile."""
        sync_file_system_of(trees.live)
        committed = subvolumes.describe(self._live)
        transaction = committed.written_in
        if committed.id != self._live_id:
            raise NeedsSnapshotError("the live data has been replaced")
        if committed.changed_in > transaction:  # later writes could join that open transaction unnoticed
            return None
        if transaction <= self.transaction:
            return Patch(self.transaction, b"")

        try:
            commands = _commands(trees, self.transaction)
        except OSError as error:
            if self._has_changed_since(transaction):
                return None
            raise NeedsSnapshotError(f"a file cannot be read: {error.strerror}") from error
        if self._has_changed_since(transaction):
            return None

        trees.accept()
        self.transaction = transaction
        return Patch(transaction, commands)

    def _has_changed_since(self, transaction: int) -> bool:
        return subvolumes.has_changed_since(self._live, self._live_id, transaction)


def _commands(trees: Trees, since: int) -> bytes:
    changes = find_changes(trees, since)
    for change in changes:
        check_flags(change)

    commands = name_commands(trees, changes)
    if commands:  # files have passed through the top directory
        top = read_inode(trees.live_items(TOP_DIRECTORY, ItemType.INODE)[0])
        commands.append(times_command(top, b""))

    budget = Budget(DATA_BYTES_MAX, "data")
    for change in changes:
        path = path_of(trees, change.number)
        if stat.S_ISREG(change.after.mode):
            commands += content_commands(trees.live, change, path, budget)
        commands += metadata_commands(change, path)
    return b"".join(commands)
