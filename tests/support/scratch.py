"""Temporary directories for whole root file systems."""

import contextlib
import subprocess
import tempfile
from pathlib import Path

import psutil

TMPFS_FREE_BYTES_MIN = 10 * 2**30
"""Most clusters store under 2 GiB, and several may run at once. Servers with pools and releases take up to 9."""


@contextlib.contextmanager
def scratch_directory(*, is_on_disk=False):
    """Yield a directory, in memory if there is enough: on a slow disk, writing and deleting images takes minutes."""
    with tempfile.TemporaryDirectory(prefix="orca-hosts-") as directory, contextlib.ExitStack() as stack:
        if not is_on_disk and psutil.virtual_memory().available >= TMPFS_FREE_BYTES_MIN:
            subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=700,size=80%", "scratch", directory], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", directory], check=True)
        yield Path(directory)
