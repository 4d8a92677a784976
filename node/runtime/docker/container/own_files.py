"""List the files that a running container has written outside its mounts. They are deleted with the container.

`docker diff` lists them too, but it walks the whole image while it locks the container, and it gives no times.
"""

import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from orca.model.units import WallMs

ENTRIES_MAX: Final = 200_000
"""The search ends after so many files and directories."""
_THREADS: Final = trio.CapacityLimiter(2)
"""A hung file system keeps each thread that reads it, and must not take those that the rest of the node needs."""


class OwnFile(NamedTuple):
    """A regular file at `path` in the container."""

    path: str
    size_bytes: int
    changed_at_ms: WallMs


async def read_own_files(container: Mapping[str, Any]) -> tuple[OwnFile, ...]:
    """Return the files of an inspected container; none if it does not run, or if this host cannot see into it."""
    return await trio.to_thread.run_sync(_list_files, container, abandon_on_cancel=True, limiter=_THREADS)


def _list_files(container: Mapping[str, Any]) -> tuple[OwnFile, ...]:
    process = Path("/proc", str(container["State"].get("Pid")))
    try:
        # The PID means another process if the engine runs in a VM.
        if container["Id"] not in (process / "cgroup").read_text():
            return ()
        mounts = (process / "mountinfo").read_bytes()
    except OSError:
        return ()

    # An overlay keeps the changes in a directory of their own. Other storage drivers mix them with the image's files.
    top = _upper_directory(mounts) or f"{process}/root"
    mount_points = {os.fsdecode(line.split()[4]) for line in mounts.splitlines()}
    created_at_ms = datetime.fromisoformat(container["Created"]).timestamp() * 1000
    return tuple(file for file in _walk(top, mount_points) if file.changed_at_ms >= created_at_ms)


def _upper_directory(mounts: bytes) -> str:
    found = re.search(rb"^(?:\S+ ){4}/ .* - overlay .*\bupperdir=([^,\s]+)", mounts, re.MULTILINE)
    if found is None or not os.path.isdir(found[1]):  # noqa: PTH112 - the path is bytes
        return ""
    return os.fsdecode(found[1])


def _walk(top: str, mount_points: set[str]) -> Iterator[OwnFile]:
    """Yield the regular files below `top`, without following links."""
    directories = [""]
    entries_seen = 0
    while directories and entries_seen < ENTRIES_MAX:
        directory = directories.pop(0)
        for name, status in _entries(f"{top}{directory}/"):
            entries_seen += 1
            path = f"{directory}/{name}"
            if path in mount_points:
                continue
            if stat.S_ISDIR(status.st_mode):
                directories.append(path)
            elif stat.S_ISREG(status.st_mode):
                # An app can set the time of modification, as an unpacked archive does, but not this one.
                yield OwnFile(path, status.st_size, WallMs(status.st_ctime_ns // 1_000_000))


def _entries(directory: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield what is in a directory. The container may delete any of it meanwhile."""
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(OSError):
                yield entry.name, entry.stat(follow_symlinks=False)
