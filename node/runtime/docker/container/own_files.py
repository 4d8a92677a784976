"""List the files that a container has written outside its mounts.

`docker diff` lists them too, but it walks the whole image while it locks the container, and it gives no times.
"""

import os
import stat
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from node.runtime.docker.container.writable_layer import image_layers
from node.runtime.docker.engine.response_parser import time_ns
from orca.model.units import WallMs

ENTRIES_MAX: Final = 200_000
"""The search ends after so many files and directories."""
_ENGINE_MOUNTS: Final = (
    "/.dockerenv",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/sbin/docker-init",
    "/usr/sbin/docker-init",
)
_THREADS: Final = trio.CapacityLimiter(2)
"""A hung file system keeps each thread that reads it, and must not take those that the rest of the node needs."""


class OwnFile(NamedTuple):
    """A regular file at `path` in the container. It `is_public` if every user may read it.

    It `is_of_image` if it still has the image's contents, as after `chown` or `chmod`.
    """

    path: str
    size_bytes: int
    changed_at_ms: WallMs
    is_public: bool = True
    is_of_image: bool = False


class Listing(NamedTuple):
    """The regular files that a search has found, the space that they take, and whether it has seen all of them.

    It `has_files` if there is anything but directories and mount points, such as a link or the record of a deletion.
    """

    files: tuple[OwnFile, ...] = ()
    is_whole: bool = True
    has_files: bool = False
    disk_bytes: int = 0


@dataclass(frozen=True, kw_only=True)
class OwnFiles:
    """The place of a container's own files. Without a `layer`, they can be listed only while it runs."""

    container: Mapping[str, Any]
    layer: Path | None

    @property
    def is_running(self) -> bool:
        """Whether the container runs."""
        return bool(self.container["State"].get("Running"))

    @property
    def has_run(self) -> bool:
        """Whether the container has ever started."""
        return bool(self.container["State"].get("Status") != "created")

    @property
    def start_times_ms(self) -> tuple[WallMs, ...]:
        """When the container was created, and when it last started."""
        times = (self.container["Created"], self.container["State"]["StartedAt"])
        return tuple(WallMs(time_ns(time) // 1_000_000) for time in times)

    def list_files(self, skipped: Collection[str] = ()) -> Listing:
        """Return the files, except for those in the `skipped` directories. It blocks; see `in_search_thread`."""
        if self.layer is not None:
            mount_points = [mount["Destination"] for mount in self.container.get("Mounts") or ()]
            return list_directory(self.layer, skipped, image_layers(self.container), (*mount_points, *_ENGINE_MOUNTS))

        # Other storage drivers mix the container's files with those of its image.
        process = Path("/proc", str(self.container["State"].get("Pid")))
        try:
            # The PID means another process if the engine runs in a VM.
            if self.container["Id"] not in (process / "cgroup").read_text():
                return Listing()
            mounts = (process / "mountinfo").read_bytes()
        except OSError:
            return Listing()
        mount_points = [os.fsdecode(line.split()[4]) for line in mounts.splitlines()]
        listing = list_directory(process / "root", (*mount_points, *skipped))
        created_at_ms = self.start_times_ms[0]
        return listing._replace(files=tuple(file for file in listing.files if file.changed_at_ms >= created_at_ms))


async def in_search_thread[T](search: Callable[[], T]) -> T:
    """Run a function that lists a container's files, or looks at each of them."""
    return await trio.to_thread.run_sync(search, abandon_on_cancel=True, limiter=_THREADS)


def list_directory(
    top: Path, skipped: Collection[str], image: Sequence[str] = (), mount_points: Collection[str] = ()
) -> Listing:
    """Return the regular files below `top`, without following links. `image` has the layers below it, topmost first."""
    skipped_paths = {path.rstrip("/") for path in skipped}
    files: list[OwnFile] = []
    directories = deque([("", image)])
    entries_seen = 0
    disk_bytes = 0
    has_files = False
    while directories:
        directory, layers = directories.popleft()
        for name, status in _entries(f"{top}{directory}/"):
            entries_seen += 1
            if entries_seen > ENTRIES_MAX:
                return Listing(tuple(files), is_whole=False, has_files=True, disk_bytes=disk_bytes)
            path = f"{directory}/{name}"
            if path in skipped_paths:
                continue
            if stat.S_ISDIR(status.st_mode):
                directories.append((path, _with_directory(layers, path)))
                continue

            disk_bytes += status.st_blocks * 512
            has_files = has_files or status.st_size > 0 or path not in mount_points
            if stat.S_ISREG(status.st_mode):
                # An app can set the time of modification, as an unpacked archive does, but not this one.
                changed_at_ms = WallMs(status.st_ctime_ns // 1_000_000)
                is_public = bool(status.st_mode & stat.S_IROTH)
                files.append(OwnFile(path, status.st_size, changed_at_ms, is_public, _is_in(layers, path, status)))
    return Listing(tuple(files), has_files=has_files, disk_bytes=disk_bytes)


def _with_directory(layers: Sequence[str], path: str) -> list[str]:
    """Return the layers that have a directory at `path`. A link there must not lead the search to the host's files."""
    return [layer for layer, status in _statuses(layers, path) if stat.S_ISDIR(status.st_mode)]


def _is_in(layers: Sequence[str], path: str, own: os.stat_result) -> bool:
    """Return whether the image has the same file. An overlay keeps the time of modification when it copies one up."""
    for _, original in _statuses(layers, path):
        is_same = (original.st_size, original.st_mtime_ns) == (own.st_size, own.st_mtime_ns)
        return is_same and stat.S_ISREG(original.st_mode)
    return False


def _statuses(layers: Sequence[str], path: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield each layer that has an entry at `path`, with its status."""
    for layer in layers:
        with suppress(OSError):
            yield layer, os.lstat(layer + path)


def _entries(directory: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield what is in a directory. The container may delete any of it meanwhile."""
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(OSError):
                yield entry.name, entry.stat(follow_symlinks=False)
