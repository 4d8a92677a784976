"""Create, mount and resize this node's pool: on the host's own btrfs, on a device, or in a file that grows."""

import hashlib
import os
import shutil
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from node.app_data.pool import btrfs
from node.app_data.pool.lock_file import lock_pool
from node.app_data.pool.mount_table import bind_mounts_from, mount_of, read_mounts, unbind
from node.app_data.pool.prerequisites import checksums_are_safe, missing_prerequisite
from node.app_data.pool.quotas import SimpleQuotas
from node.app_data.pool.reserve import Reserve
from node.app_data.pool.space import (
    FIRST_BYTES,
    HEADROOM_BYTES,
    HOST_RESERVE_BYTES,
    SMALLEST_BYTES,
    HostDisk,
    PoolSpace,
    size_change,
    spare_bytes,
)
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.runtime.volume_directory import sync_file_system
from orca.errors import ConflictError
from orca.model.units import Bytes, format_bytes

LABEL: Final = "orca-pool"
HUNG_S: Final = 15.0
SHRINK_RETRY_S: Final = 60.0
JOURNAL: Final = "journal"
_FILE: Final = "pool.img"
_SECTOR_BYTES: Final = 512
_FLUSH_OPTION: Final = "flushoncommit"
"""Without it, a snapshot can have a rename or a new file size but lack the data that was written before that."""
_NO_CHECKSUMS_OPTION: Final = "nodatasum"
"""New files get no checksums of their data, and are still copied on write. See `checksums_are_safe`."""


class PoolLocation:
    """The place where the pool is or will be. `setting` is a directory or a block device; empty means `default`."""

    def __init__(self, default: Path, setting: str, file_bytes_max: int, free_bytes_min: int = 0) -> None:
        self._given = Path(setting) if setting else None
        self._default = default
        self.file_bytes_max = file_bytes_max
        self._free_bytes_min = free_bytes_min
        self._lock: int | None = None

    def exists(self) -> bool:
        """Return whether a pool may have been created. Blocks."""
        return self._default.exists()

    def room_bytes(self) -> int:
        """Return about how much a new pool could hold. Blocks."""
        if self._given is not None and self._given.is_block_device():
            with self._given.open("rb") as device:
                return device.seek(0, os.SEEK_END)
        host_free_bytes = shutil.disk_usage(self._given or self._default.parent).free
        return spare_bytes(0, host_free_bytes, self.file_bytes_max)

    def free_bytes(self) -> int:
        """Return about how much a new pool would have free before it has to grow. Blocks."""
        place = self._given or self._default.parent
        if place.is_block_device() or btrfs.sysfs_directory(place):
            return self.room_bytes()
        advance = _host_disk(place.resolve()).advance_bytes(0)
        return min(self.room_bytes(), max(HEADROOM_BYTES, self._free_bytes_min, advance))

    async def open(self) -> Pool:
        """Mount the pool, after creating it if needed. Raises ConflictError."""
        missing = await on_disk(missing_prerequisite)
        if missing:
            raise ConflictError(missing)
        await on_disk(self._default.mkdir, 0o700, exist_ok=True)
        device, directory = await self._find_place()
        await on_disk(self._claim, device or directory / "lock")

        root = directory / "mnt"
        file = directory / _FILE
        await on_disk(root.mkdir, 0o700, exist_ok=True)
        if await _needs_mount(root, device, file):
            options = f"noatime,nodiscard,{_FLUSH_OPTION}"
            if device:
                await _prepare_device(device)
            else:
                await self._prepare_file(file)
                options += ",loop"
            await btrfs.run("mount", "-t", "btrfs", "-o", options, device or file, root)
        await on_disk(root.chmod, 0o700)

        has_file = await on_disk(file.exists)
        pool = await on_disk(Pool, root, file if has_file else None, self.file_bytes_max, self._free_bytes_min)
        await pool.prepare()
        return pool

    async def unmount(self) -> None:
        """Unmount the pool, and whatever is still mounted from it. Raises ConflictError."""
        if not await on_disk(self.exists):
            return
        _, directory = await self._find_place()
        root = directory / "mnt"
        for _, point in reversed(await on_disk(bind_mounts_from, root)):
            await on_disk(unbind, point)
        if await on_disk(root.is_mount):
            await on_disk(unbind, root)

    async def _find_place(self) -> tuple[Path | None, Path]:
        """Return the pool's block device, if it has one, and the directory for its mount point and its file."""
        if self._given is None:
            return None, await on_disk(self._default.resolve)
        if not await on_disk(self._given.exists):
            raise ConflictError(f"failover.pool is {self._given}, which does not exist; create or mount it")
        if await on_disk(self._given.is_block_device):
            return self._given, await on_disk(self._default.resolve)
        return None, await on_disk(self._given.resolve)

    def _claim(self, path: Path) -> None:
        if self._lock is None:
            self._lock = lock_pool(path)

    async def _prepare_file(self, file: Path) -> None:
        """Create the pool's file unless it exists. It gets its name last, so a crash leaves no half-formatted pool."""
        if await on_disk(file.exists):
            return
        draft = file.with_suffix(".new")
        await on_disk(draft.unlink, missing_ok=True)

        free = (await on_disk(shutil.disk_usage, file.parent)).free
        size = min(FIRST_BYTES, spare_bytes(0, free, self.file_bytes_max))
        if size < SMALLEST_BYTES:
            raise ConflictError(
                f"a pool needs {format_bytes(Bytes(SMALLEST_BYTES + HOST_RESERVE_BYTES))} free in {file.parent}, and "
                f"a failover.file_bytes_max of at least {format_bytes(Bytes(SMALLEST_BYTES))}"
            )

        await on_disk(_allocate, draft, size)
        await _format(draft)
        await on_disk(sync_file_system, draft)
        await on_disk(draft.rename, file)
        await on_disk(sync_file_system, file)


async def _needs_mount(root: Path, device: Path | None, file: Path) -> bool:
    """Return whether the pool has yet to be mounted. A directory on the host's own btrfs is used as it is."""
    has_file = device is None and await on_disk(file.exists)
    if await on_disk(root.is_mount):
        return False
    if device or has_file:
        return True
    return await on_disk(btrfs.sysfs_directory, root) is None


async def _prepare_device(device: Path) -> None:
    """Format an empty device. One that has anything but a pool is never overwritten."""
    found = (await btrfs.run("wipefs", "--noheadings", "--output", "TYPE,LABEL", device)).split()
    if not found:
        await _format(device)
    elif found[:2] != ["btrfs", LABEL]:
        raise ConflictError(f"{device} has data ({found[0]}); set failover.pool to an empty device, or to a directory")


async def _format(device: Path) -> None:
    # The standbys are the redundancy. Duplicate metadata would double the writes of each snapshot.
    options = ["--nodiscard", "--metadata", "single", "--label", LABEL]

    # After a snapshot, changing a block of a tree adds a reference to everything that the block points to, and each
    # of those is written as a block too. Small blocks point to less and cost less. A page is the least that every
    # kernel can mount.
    options += ["--nodesize", str(os.sysconf("SC_PAGE_SIZE"))]
    await btrfs.run("mkfs.btrfs", *options, device)


def _allocate(file: Path, size: int) -> None:
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, size)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _host_disk(path: Path) -> HostDisk:
    """Describe the file system of `path`, which has no links. On other kinds, an allocation takes memory or time."""
    usage = shutil.disk_usage(path)
    kind = mount_of(path, read_mounts()).kind
    return HostDisk(usage.total, usage.free, allocates_cheaply=kind in {"ext4", "xfs"})


def _read_fields(path: str) -> list[bytes]:
    """Return the words in a small file of the kernel's. Every held write reads several, so this uses no buffer."""
    with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - a Path takes as long as the read
        return file.read(4096).split()


class Pool:
    """A mounted pool. `mount` identifies this mount: the kernel gives each one a new number. The constructor blocks.

    `warning` says which mount option it lacks and what that risks, and is normally empty. `quotas` is None on the
    host's own btrfs, because older kernels cannot mount a file system that has ever had simple quotas.
    """

    def __init__(self, root: Path, file: Path | None, file_bytes_max: int, free_bytes_min: int = 0) -> None:
        self.root = root
        self._file = file
        self._file_bytes_max = file_bytes_max
        self._free_bytes_min = free_bytes_min
        self._sysfs, self.mount = _identify(root)
        self._device_stats = self._list_device_stats()
        self._is_own = (self._sysfs / "label").read_text().strip() == LABEL
        self.quotas = SimpleQuotas(root, self._sysfs) if self._is_own else None
        self._device = mount_of(root, read_mounts()).source
        self.space = self.measure()
        self.undo_reserve = Reserve(root / "reserve-for-undo")
        self.history_reserve = Reserve(root / "reserve-for-history")
        self.warning = ""
        self._shrink_at = 0.0
        self._pending_writes = 0
        self._progress = ""
        self._progress_at = 0.0

    @property
    def unused_file_bytes(self) -> int:
        """What its file takes from the host's disk, and has no data in yet."""
        return 0 if self._file is None else self.space.free

    def journal_of(self, member_directory: Path) -> Path:
        """Return where a member's journal is. A synced write beside the pool's file costs a fraction of one in it."""
        if self._file is None:
            return member_directory / JOURNAL
        return self._file.with_name(f"{member_directory.name}.{JOURNAL}")

    async def prepare(self) -> None:
        """Set the options of the mount and of its loop device, and finish an interrupted growth."""
        await self._keep_options()
        await self._enlarge_first_metadata()
        if self._file is None:
            return

        # Keep the file from being cached twice, and from losing its space to `fstrim`.
        with suppress(ConflictError):  # not every file system can do this
            await btrfs.run("losetup", "--direct-io=on", self._device)
        with suppress(ConflictError):
            await on_disk(Path("/sys/block", Path(self._device).name, "queue/discard_max_bytes").write_text, "0")
        with suppress(ConflictError):  # a full disk must not keep the data from being used
            await self._grow(self._file, 0)

    async def maintain(self, may_grow: Callable[[PoolSpace], bool] = lambda _: True) -> None:
        """Measure the pool and resize it if needed. Raises ConflictError if it can no longer be used."""
        self.space = await on_disk(self.measure)
        self._device_stats = self._list_device_stats()
        await self._keep_options()
        if self._file is None:
            return

        change = size_change(self.space, await on_disk(_host_disk, self._file), self._free_bytes_min)
        if change > 0 and may_grow(self.space):
            try:
                await self._grow(self._file, change)
            except ConflictError:  # something else has taken the room
                self.space = self.space._replace(spare=0)
                return
        elif change < 0 and trio.current_time() >= self._shrink_at:
            try:
                await self._shrink(self._file, self.space.size + change)
            except ConflictError:  # btrfs could not move the data that is in the way
                self._shrink_at = trio.current_time() + SHRINK_RETRY_S
        else:
            return
        self.space = await on_disk(self.measure)

    async def renew_reserves(self) -> None:
        """Take the space of the reserves, if the projects can do without it."""
        if not self.space.is_full:
            await self.undo_reserve.renew()
            await self.history_reserve.renew()

    @contextmanager
    def writing(self) -> Generator[None]:
        """Mark an operation that waits for the disk."""
        self._pending_writes += 1
        try:
            yield
        finally:
            self._pending_writes -= 1

    def is_hung(self, now: float) -> bool:
        """Return whether operations wait while the disk completes nothing. Call it regularly; it never blocks."""
        progress = ""
        if self._pending_writes:
            for counters in self._device_counters():
                progress += f"{int(counters[0])} {int(counters[4])} "  # the completed reads and writes

        if not progress or progress != self._progress:
            self._progress = progress
            self._progress_at = now
        return now - self._progress_at >= HUNG_S

    def written_bytes(self) -> int:
        """Return how much has been written to the pool's devices. It never blocks."""
        return sum(int(counters[6]) * _SECTOR_BYTES for counters in self._device_counters())

    def moved_bytes(self) -> int:
        """Return how much has been read from the pool's devices or written to them. It never blocks."""
        return sum((int(counters[2]) + int(counters[6])) * _SECTOR_BYTES for counters in self._device_counters())

    def _list_device_stats(self) -> list[str]:
        return [str(device / "stat") for device in self._sysfs.glob("devices/*")]

    def _device_counters(self) -> list[list[bytes]]:
        """Return the fields of the kernel's `stat` file for each device; none if the pool is gone."""
        try:
            return list(map(_read_fields, self._device_stats))
        except OSError:
            return []

    async def _enlarge_first_metadata(self) -> None:
        """Give a new pool's metadata a chunk of the usual size, which is up to 256 MiB, instead of the first 8 MiB.

        Large reservations can make btrfs assign all space to data while much of it is free. With only the first
        chunk, no project could then create a file.
        """
        # A balance rewrites the trees of subvolumes, which would then count as changed.
        if self._is_own and not await on_disk(os.listdir, self.root):
            with suppress(ConflictError):  # the pool also works without it
                await btrfs.run("btrfs", "balance", "start", "-m", self.root)

    async def _keep_options(self) -> None:
        """Add the options that a mount lacks: that of an earlier release, or the host's own at any time."""
        mount = mount_of(self.root, await on_disk(read_mounts))
        risks = {_FLUSH_OPTION: "a snapshot may lack parts of files that were not synced"}
        if not checksums_are_safe(os.uname().release):
            risks[_NO_CHECKSUMS_OPTION] = "on this kernel, an app that writes with O_DIRECT can make a file unreadable"

        warnings = []
        for option, risk in risks.items():
            if option in mount.options:
                continue
            if option == _NO_CHECKSUMS_OPTION and not self._is_own:
                # The option would also take the checksums from the host's other files, which is not for us to decide.
                warnings.append(f"{risk}; boot Linux 6.15 or later, or mount {mount.point} with the option {option}")
                continue

            # A remount resets the options that it does not name. Take them from the kernel, since fstab may differ.
            remount = ("mount", "--options-source", "mtab", "-o", f"remount,{option}", "--target", mount.point)
            try:
                await btrfs.run(*remount)
            except ConflictError as error:
                # The pool stays in use, because stopping its projects would do more harm.
                warnings.append(f"{risk}; mount {mount.point} with the option {option} ({error.message})")
        self.warning = "; ".join(warnings)

    async def _grow(self, file: Path, growth: int) -> None:
        await on_disk(lambda: _allocate(file, file.stat().st_size + growth))
        await btrfs.run("losetup", "--set-capacity", self._device)
        await btrfs.run("btrfs", "filesystem", "resize", "max", self.root)

    async def _shrink(self, file: Path, size: int) -> None:
        """Return the end of the file to the host. After an interruption, the next growth takes all of it back."""
        await btrfs.run("btrfs", "filesystem", "resize", str(size), self.root)
        await btrfs.run("btrfs", "filesystem", "sync", self.root)

        # Cutting off blocks that btrfs still counts as its own would destroy the pool.
        space = await on_disk(self.measure)
        if space.size > size:
            raise ConflictError(f"the pool at {self.root} did not shrink")
        await on_disk(os.truncate, file, size)
        await btrfs.run("losetup", "--set-capacity", self._device)

    def measure(self) -> PoolSpace:
        """Return the present space. Blocks, and raises ConflictError if the pool can no longer be used."""
        _, mount = _identify(self.root)
        if mount != self.mount:
            raise ConflictError(f"the pool at {self.root} was mounted again")
        usage = os.statvfs(self.root)
        if usage.f_flag & os.ST_RDONLY:
            raise ConflictError(f"the pool at {self.root} is read-only after an error; see `dmesg`, then reboot")

        size = usage.f_blocks * usage.f_frsize
        free = usage.f_bavail * usage.f_frsize
        if self._file is None:
            return PoolSpace(size, free, unassigned=free, spare=0)

        assigned = 0
        for kind in ("data", "metadata"):
            assigned += int((self._sysfs / f"allocation/{kind}/disk_total").read_text())
        spare = spare_bytes(self._file.stat().st_size, shutil.disk_usage(self._file).free, self._file_bytes_max)
        return PoolSpace(size, free, size - assigned, spare)


def _identify(root: Path) -> tuple[Path, str]:
    """Return the file system's directory in sysfs, and a name that changes whenever it is mounted again."""
    sysfs = btrfs.sysfs_directory(root)
    if sysfs is None:
        raise ConflictError(f"no btrfs file system is mounted at {root}")
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    return sysfs, hashlib.sha256(f"{boot} {sysfs.name} {sysfs.stat().st_ino}".encode()).hexdigest()[:16]
