"""Check whether this host's kernel and programs can run a pool."""

import os
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from node.app_data.pool import btrfs
from orca.messages.btrfs_advice import kernel_advice, programs_advice

_OLDEST_KERNEL: Final = (5, 8)
"""Before that, `syncfs` returns success after a failed write."""
_PACKAGES: Final = {"rsync": "rsync", "losetup": "util-linux"}
_FILE_SYSTEMS: Final = Path("/proc/filesystems")


def missing_prerequisite() -> str:
    """Return why this host can have no pool; empty if nothing says so."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "the node does not run as root on Linux"
    release = os.uname().release
    if _version_of(release) < _OLDEST_KERNEL:
        return f"its kernel is Linux {release}, but only 5.8 or later reports that a snapshot could not be written"

    if not _kernel_has_btrfs():
        return f"its kernel has no btrfs; {kernel_advice(_system())}"
    if not (_is_installed("btrfs") and _is_installed("mkfs.btrfs")):
        return f"the btrfs programs are missing; {programs_advice(_system())}"
    for program, package in _PACKAGES.items():
        if not _is_installed(program):
            return f"{package} is not installed"
    return ""


def checksums_are_safe(release: str) -> bool:
    """Return whether btrfs in this release of Linux stores the right checksum for every `O_DIRECT` write.

    Earlier ones compute it from the app's own buffer. If the app changes that during the write, as QEMU does, the block
    can never be read again, and no later snapshot can be sent. Linux 6.15 fixed that, and 6.12.77 got the fix too.
    """
    version = _version_of(release)
    return version >= (6, 15) or (6, 12, 77) <= version < (6, 13)


def _version_of(release: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", release.partition("-")[0])[:3]))


def _is_installed(program: str) -> bool:
    return shutil.which(program, path=btrfs.PROGRAM_PATH) is not None


def _kernel_has_btrfs() -> bool:
    """Return whether btrfs is built in, loaded, or a module that the first mount will load."""
    if "btrfs" in _FILE_SYSTEMS.read_text().split():
        return True
    try:
        command = ["modprobe", "--dry-run", "btrfs"]
        done = subprocess.run(command, capture_output=True, check=False, env=btrfs.ENVIRONMENT)  # noqa: S603
    except OSError:
        return False
    return done.returncode == 0


def _system() -> str:
    """Return the distribution's ID and version; empty if they are unknown."""
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        return ""
    return f"{release['ID']} {release.get('VERSION_ID', '')}"
