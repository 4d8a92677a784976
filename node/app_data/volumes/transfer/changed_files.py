"""Make rsync compare the contents of files whose size and modification time may hide a change.

A program can restore a modification time, two writes can share one, and a write to a memory-mapped page that is already
dirty updates no time at all. The source therefore flushes its disk before each live pass. On ext4, XFS and Btrfs, every
later write then updates the change time, which programs cannot set. Elsewhere all files count as changed.
"""

import os
import stat
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import Final

from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.rsync import child_process
from node.mesh.length_prefixed_stream import FrameStream
from orca.host.safe_paths import Directory, UntrustedLinkError
from orca.model.units import WallMs
from orca.model.volumes.storage import COPIES

MARGIN_MS: Final = 2_000
"""Covers coarse timestamps, and a write that was under way when the flush began."""
_OUTDATED_NS: Final = 1_000_000_007
_UNTRACKED: Final = ("!", "(", "-fstype", "ext4", "-o", "-fstype", "xfs", "-o", "-fstype", "btrfs", ")")


async def send_changed(frames: FrameStream, directory: Path, file: str, since_ms: WallMs) -> bool:
    """Send the names of the files that may have changed, and return whether the list is complete."""
    if file:
        await frames.send((os.fsencode(file) + b"\0", b""))
        return True
    since = f"@{max(0, since_ms - MARGIN_MS) / 1000:.3f}"
    command = [
        *("find", ".", "-ignore_readdir_race", "-path", f"./{COPIES}", "-prune", "-o", "-type", "f"),
        *("(", "-newerct", since, "-o", *_UNTRACKED, ")", "-printf", r"%P\0"),
    ]
    with await on_disk(Directory, directory) as opened:
        async with child_process(command, cwd=opened.pinned, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as find:
            assert find.stdout is not None, "it is a pipe"
            async for chunk in find.stdout:
                await frames.send((bytes(chunk),))
            await frames.send((b"",))
            return await find.wait() == 0


async def receive_changed(frames: FrameStream, copy: Path) -> None:
    """Mark the files that the peer names as outdated in `copy`."""
    rest = b""
    while chunk := await frames.receive():
        *names, rest = (rest + chunk).split(b"\0")
        await on_disk(_mark_outdated, copy, names)


def _mark_outdated(copy: Path, names: Iterable[bytes]) -> None:
    paths = (copy / os.fsdecode(name) for name in names)
    for parent, files in groupby(paths, key=lambda path: path.parent):
        if not parent.is_relative_to(copy) or ".." in parent.parts:
            continue
        # The copy may have a symbolic link or a file where the source now has a directory.
        with suppress(FileNotFoundError, NotADirectoryError, UntrustedLinkError), Directory(parent) as opened:
            for file in files:
                with suppress(FileNotFoundError):
                    _mark(opened.pinned / file.name)


def _mark(path: Path) -> None:
    info = path.lstat()
    if not stat.S_ISREG(info.st_mode):
        return
    if info.st_nlink > 1:
        path.unlink()  # an update in place would also change names that the source no longer links to it
    else:
        os.utime(path, ns=(_OUTDATED_NS, _OUTDATED_NS), follow_symlinks=False)
