"""Limit what is written to a subvolume, with the simple quotas of Linux 6.7. Every function blocks and raises OSError.

A simple quota charges each block to the subvolume that wrote it, until no snapshot has it any more. The full quotas of
older kernels are not used: they trace shared blocks in every commit, which slows down all snapshots of the pool.
"""

import fcntl
import struct
from pathlib import Path
from typing import Final

from node.app_data.pool import subvolumes

_FEATURE: Final = Path("/sys/fs/btrfs/features/simple_quota")
_QUOTA_CTL: Final = 0xC0109428
_QGROUP_LIMIT: Final = 0x8030942B
_DISABLE: Final = 2
_ENABLE_SIMPLE: Final = 4
_LIMIT_REFERENCED: Final = 1
_ROOT_INODE: Final = 256


class SimpleQuotas:
    """The quotas of the file system at `root`, which the kernel describes in `sysfs`.

    This uses ioctls, because the btrfs-progs of a host may be older than its kernel.
    """

    def __init__(self, root: Path, sysfs: Path) -> None:
        self._root = root
        self._groups = sysfs / "qgroups"

    def is_enabled(self) -> bool:
        """Return whether simple quotas are on."""
        mode = self._groups / "mode"
        return mode.exists() and mode.read_text().strip() == "squota"

    def enable(self) -> bool:
        """Turn them on if the kernel has them and no other quotas are on. Return whether they are on."""
        if _FEATURE.exists() and not self._groups.exists():
            self._control(_ENABLE_SIMPLE)
        return self.is_enabled()

    def disable(self) -> None:
        """Turn them off, which forgets all counts and limits."""
        if self.is_enabled():
            self._control(_DISABLE)

    def count_groups(self) -> int:
        """Return about how many subvolumes the kernel keeps a count for, including deleted ones."""
        return self._groups.stat().st_nlink if self._groups.exists() else 0

    def charged_bytes(self, subvolume: Path) -> int:
        """Return what a subvolume is charged with, as of the last commit."""
        with subvolumes.opened(subvolume) as descriptor:
            number, _ = subvolumes.look_up_inode(descriptor, _ROOT_INODE)
        return int((self._groups / f"0_{number}" / "referenced").read_text())

    def limit(self, subvolume: Path, limit_bytes: int) -> None:
        """Make writes fail with EDQUOT if they would raise the subvolume's charge above `limit_bytes`."""
        with subvolumes.opened(subvolume) as descriptor:
            fcntl.ioctl(descriptor, _QGROUP_LIMIT, struct.pack("=QQQ24x", 0, _LIMIT_REFERENCED, limit_bytes))

    def _control(self, command: int) -> None:
        with subvolumes.opened(self._root) as descriptor:
            fcntl.ioctl(descriptor, _QUOTA_CTL, struct.pack("=Q8x", command))
