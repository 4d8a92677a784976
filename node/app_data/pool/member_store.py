"""A member's directory in the pool: its record, its snapshots and the owner's live data. Raises ConflictError."""

import re
import sys
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from pathlib import Path
from typing import Final

import msgspec
import trio

from consensus.state.commands.failover import LostSpan
from consensus.state.records.failover import FailoverGroup
from node.app_data.pool import btrfs, content_digest, subvolumes
from node.app_data.pool.disk_wear import DiskWear
from node.app_data.pool.file_system import Pool
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.mount_table import bind_mounts_from, unbind
from node.app_data.pool.set_aside import SetAsideArea
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.host.system_calls import sync_file_system_of
from node.runtime.volume_directory import write_durably
from orca.errors import ConflictError
from orca.host import safe_paths
from orca.host.child_processes import run_program
from orca.model.failover.reports import NO_SNAPSHOT, SnapshotId

RECORD: Final = "copy.json"
CLEAN_AT_ONCE_MIN: Final = 5
"""If so many snapshots are deleted together, btrfs is told to clean up now instead of within half a minute.

Until it has, each of them makes the next snapshot slower, and hundreds pile up under steady writes.
"""
_SNAPSHOT_NAME: Final = re.compile(r"[0-9]+(-[0-9]+){1,2}")


class UnreadableSnapshotError(ConflictError):
    """The disk returned an error for some of a snapshot's data."""


def directory_of(pool: Pool, group: FailoverGroup) -> Path:
    """Return the directory of this node's member of a group."""
    return pool.root / f"{group.project}-{group.id}"


def read_record(directory: Path) -> MemberRecord | None:
    """Return the record in a group's directory, if there is one. Blocks."""
    try:
        return msgspec.json.decode((directory / RECORD).read_bytes(), type=MemberRecord)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise ConflictError(f"cannot read {directory / RECORD}: {error}") from error


class MemberStore:
    """Changes a member's directory.

    `record` is what is on disk, apart from the changes of `update_later`. A snapshot that it does not list is
    incomplete or no longer needed.
    """

    def __init__(self, pool: Pool, aside: SetAsideArea, record: MemberRecord) -> None:
        self.pool = pool
        self.aside = aside
        self.record = record
        self.directory = directory_of(pool, record.group)
        self.live = self.directory / "live"
        self.replacement = self.directory / "replacement"
        self.snapshots = self.directory / "snapshots"
        self.journal = pool.journal_of(self.directory)
        self.wear = DiskWear()
        self.removing = trio.Lock()
        """Held while files are deleted, because `rm` fails if another one deletes what it is reading."""
        self._on_disk = record
        self._lock = trio.Lock()
        self._measurements = 0
        self._measured_from_bytes = 0
        self._claimed: set[Path] = set()
        """The snapshots that are being created or deleted."""
        self._kept: list[Path] = []

    def path_of(self, snapshot: SnapshotId) -> Path:
        """Return where a snapshot is."""
        return self.snapshots / snapshot.name

    async def create(self) -> None:
        """Create the directory and store the first record."""
        await on_disk(self.snapshots.mkdir, 0o700, parents=True, exist_ok=True)

        # If an earlier record was lost, nothing says that its snapshots are duplicates, and they would be collected.
        orphan = await on_disk(self.newest_on_disk)
        if orphan is not None:
            await self.set_snapshot_aside(orphan, "lost the record of its snapshots on this node; the newest of them")

        await on_disk(self.journal.unlink, missing_ok=True)  # it may have outlasted an earlier pool
        await on_disk(write_durably, self.directory / RECORD, msgspec.json.encode(self.record))
        await self.sync()

    def newest_on_disk(self) -> SnapshotId | None:
        """Return the newest snapshot that was completed, whatever the record says. Blocks."""
        complete = []
        for path in self.snapshots.glob("*"):
            if _SNAPSHOT_NAME.fullmatch(path.name) and subvolumes.describe(path).is_read_only:
                complete.append(SnapshotId(*map(int, path.name.split("-"))))
        return max(complete, default=None)

    async def update(self, change: Callable[[MemberRecord], MemberRecord]) -> None:
        """Store the result of `change`, which may raise to keep the record."""
        async with self._lock:
            changed = change(self.record)
            if changed != self._on_disk:
                with self.pool.writing(), self.measuring_wear():
                    await on_disk(write_durably, self.directory / RECORD, msgspec.json.encode(changed))
                self._on_disk = changed
            if changed != self.record:
                self.record = changed

    async def update_later(self, change: Callable[[MemberRecord], MemberRecord]) -> None:
        """Change the record in memory. The next `update` or `flush` stores it."""
        async with self._lock:
            self.record = change(self.record)

    async def flush(self) -> None:
        """Store the changes of `update_later`."""
        await self.update(lambda record: record)

    async def rewrite(self) -> None:
        """Write the record that is on disk once more, which shows how long a small write takes."""
        async with self._lock:
            with self.pool.writing():
                await on_disk(write_durably, self.directory / RECORD, msgspec.json.encode(self._on_disk))

    @contextmanager
    def measuring_wear(self) -> Generator[None]:
        """Count what the pool writes during the block as this member's. Blocks that overlap count it once.

        The kernel does not say whose a write of metadata is, so this includes what others write at the same time.
        """
        if not self._measurements:
            self._measured_from_bytes = self.pool.written_bytes()
        self._measurements += 1
        try:
            yield
        finally:
            self._measurements -= 1
            if not self._measurements:
                self.wear.add(max(0, self.pool.written_bytes() - self._measured_from_bytes))

    async def sync(self) -> None:
        """Write everything in the pool to disk."""
        with self.pool.writing():
            await on_disk(self._sync)

    def _sync(self) -> None:
        with subvolumes.opened(self.pool.root) as descriptor:
            sync_file_system_of(descriptor)

    @asynccontextmanager
    async def creating(self, snapshot: SnapshotId) -> AsyncGenerator[Path]:
        """Yield the free path of a new snapshot, which must be in the record by the end of the block."""
        path = self.path_of(snapshot)
        while path in self._claimed:  # noqa: ASYNC110 - only while the rest of an earlier attempt is deleted
            await trio.sleep(0.05)
        if snapshot in self.record.snapshots:
            raise ConflictError(f"snapshot {path.name} exists already")

        self._claimed.add(path)
        try:
            if await on_disk(path.exists):
                await btrfs.run("btrfs", "subvolume", "delete", path)
            yield path
        finally:
            self._claimed.discard(path)

    @contextmanager
    def keeping(self, *paths: Path) -> Generator[None]:
        """Keep snapshots during the block, whatever the record says. For one caller at a time."""
        self._kept = list(paths)
        try:
            yield
        finally:
            self._kept = []

    async def collect_garbage(self) -> None:
        """Delete the snapshots that the record does not list, all at once."""
        present = await on_disk(lambda: set(self.snapshots.iterdir()))
        listed = {*self.record.snapshots, *self._on_disk.snapshots}  # a crash brings back the record on disk
        garbage = present.difference(self._claimed, self._kept, map(self.path_of, listed))
        if not garbage:
            return

        self._claimed |= garbage
        try:
            await btrfs.run("btrfs", "subvolume", "delete", *sorted(garbage))
        finally:
            self._claimed -= garbage
        if len(garbage) >= CLEAN_AT_ONCE_MIN:
            with self.measuring_wear():
                await btrfs.run("btrfs", "filesystem", "sync", self.directory)

    async def wait_for_freed_space(self) -> None:
        """Delete the garbage, and wait until its space is free. btrfs would otherwise begin within half a minute."""
        await self.collect_garbage()
        await btrfs.run("btrfs", "filesystem", "sync", self.directory)
        await btrfs.run("btrfs", "subvolume", "sync", self.directory)
        await self.sync()
        self.pool.space = await on_disk(self.pool.measure)

    async def has_changed(self, *, is_exact: bool, patch: int = 0) -> bool:
        """Return whether the live data differs from the newest snapshot, or from the `patch` after it.

        Unless `is_exact`, this misses pages that were written while that was taken, and are still only in memory.
        """
        newest = self.record.newest
        if newest is None:
            return True

        def has_changed() -> bool:
            snapshot = subvolumes.describe(self.path_of(newest))
            transaction = max(snapshot.created_in, patch)
            return subvolumes.has_changed_since(self.live, snapshot.parent, transaction, is_exact=is_exact)

        with self.pool.writing() if is_exact else nullcontext():
            return await on_disk(has_changed)

    def find_live_position(self) -> SnapshotId | None:
        """Return the patch that equals the owner's live data; None if the newest snapshot does. Blocks."""
        record = self.record
        if not record.has_live or record.newest is None:
            return None
        live = subvolumes.describe(self.live)
        snapshot = subvolumes.describe(self.path_of(record.newest))
        is_continued = snapshot.parent == live.id and live.changed_in > snapshot.created_in
        return record.live_position(live.changed_in) if is_continued else None

    def find_tampering(self) -> str:
        """Return what has happened to the newest snapshot since it was stored; empty if nothing has. Blocks."""
        record = self.record
        if record.newest is None or record.damage:
            return ""
        try:
            found = subvolumes.describe(self.path_of(record.newest))
        except FileNotFoundError:
            # If the record has changed in the meantime, the snapshot may have been collected as garbage.
            return "its newest snapshot has been deleted" if record is self.record else ""

        is_sealed = not record.seal or (found.is_received and found.changed_in == record.seal)
        return "" if found.is_read_only and is_sealed else "its newest snapshot has been modified"

    async def digest(self, snapshot: SnapshotId) -> bytes:
        """Read a whole snapshot and return its digest.

        Raises UnreadableSnapshotError only if the disk fails. Any other error says nothing about the data.
        """
        command = [sys.executable, "-I", "-S", content_digest.__file__, str(self.path_of(snapshot))]
        try:
            done = await run_program(command)
        except OSError as error:
            raise ConflictError(f"cannot compare the copies: {error.strerror}") from error
        if done.returncode == content_digest.UNREADABLE:
            raise UnreadableSnapshotError("some of its files cannot be read from its disk; `dmesg` names them")
        if done.returncode:
            raise btrfs.failure("the comparison", done.stderr)
        return done.stdout

    async def make_live(self, source: SnapshotId) -> None:
        """Create the live data from a snapshot, or empty from `NO_SNAPSHOT`."""
        with self.pool.writing():
            if source == NO_SNAPSHOT:
                await btrfs.run("btrfs", "subvolume", "create", self.live)
            else:
                await btrfs.run("btrfs", "subvolume", "snapshot", self.path_of(source), self.live)
        await self.sync()

    async def delete_replacement(self) -> None:
        """Delete what a restore was preparing, or the live data that it has replaced."""
        if await on_disk(self.replacement.exists):
            await btrfs.run("btrfs", "subvolume", "delete", self.replacement)

    async def unmount(self, entry: str = "") -> None:
        """Take one volume of the live data, or all, out of their places."""

        def unmount() -> None:
            for source, point in reversed(bind_mounts_from(self.live)):
                if entry in {"", source.parts[0]}:
                    unbind(point)

        await on_disk(unmount)

    async def set_live_aside(self, reason: str, lost_span: LostSpan | None = None) -> None:
        """Set the live data aside. Containers that still run write to it there."""
        await self.unmount()
        group = self.record.group
        volumes = group.volumes
        if group.change is not None:
            volumes += group.change.volumes
        target = await on_disk(self.aside.announce, tuple(dict.fromkeys(volumes)), reason, lost_span)
        await on_disk(self.live.rename, target)
        await self.sync()

    async def delete_live(self) -> None:
        """Delete live data of which a snapshot has everything."""
        await self.unmount()
        async with self.removing:
            await btrfs.run("btrfs", "subvolume", "delete", self.live)

    async def set_snapshot_aside(self, snapshot: SnapshotId, reason: str) -> None:
        """Set the data of a snapshot aside as a writable subvolume, unless the snapshot is gone."""
        if await on_disk(self.path_of(snapshot).exists):
            target = await on_disk(self.aside.announce, self.record.group.volumes, reason)
            await btrfs.run("btrfs", "subvolume", "snapshot", self.path_of(snapshot), target)

    async def delete(self) -> None:
        """Delete the snapshots and the record. There must be no live data."""
        await self.update(lambda record: msgspec.structs.replace(record, snapshots=(), has_live=False))
        await self.collect_garbage()
        await self.delete_replacement()
        async with self.removing, self._lock:  # a record that is being written again would stay behind
            await on_disk(self.journal.unlink, missing_ok=True)
            await on_disk(safe_paths.remove, self.directory)


async def load_store(pool: Pool, aside: SetAsideArea, directory: Path) -> MemberStore | None:
    """Return the store in a group's directory, if that has a record."""
    record = await on_disk(read_record, directory)
    if record is None:
        return None

    store = MemberStore(pool, aside, record)
    if record.has_live:
        newest = await on_disk(store.newest_on_disk)
        await store.update_later(lambda stored: stored.with_found(newest))
    return store
