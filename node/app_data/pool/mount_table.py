"""Read this host's mounts, and add or remove bind mounts. Every function blocks and raises OSError."""

import ctypes
import os
import re
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from orca.host import safe_paths
from orca.host.safe_paths import Directory

_TABLE: Final = Path("/proc/self/mountinfo")
_MS_BIND: Final = 4096
_DETACH_WITHOUT_FOLLOWING: Final = 2 | 8
_libc: Final = ctypes.CDLL(None, use_errno=True)


class Mount(NamedTuple):
    """The directory `root` of the file system on `device` is mounted at `point`.

    `kind` is the type of the file system. Its `options` are those that all of its mounts share.
    """

    device: str
    root: Path
    point: Path
    source: str
    kind: str = ""
    options: tuple[str, ...] = ()


def read_mounts() -> tuple[Mount, ...]:
    """Return the mounts, the oldest first."""
    return _parse(_TABLE.read_bytes())


@lru_cache(maxsize=1)
def _parse(table: bytes) -> tuple[Mount, ...]:
    return tuple(map(_parse_line, table.splitlines()))


def _parse_line(line: bytes) -> Mount:
    _, _, device, root, point, *_, kind, source, options = map(_text, line.split(b" "))
    return Mount(device, Path(root), Path(point), source, kind, tuple(options.split(",")))


def _text(field: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), field))


def mount_of(path: Path, mounts: Sequence[Mount]) -> Mount:
    """Return the mount that has `path`, which has no links."""
    # Of several at the same point, the latest hides the others.
    by_point = {mount.point: mount for mount in mounts}
    return next(by_point[point] for point in (path, *path.parents) if point in by_point)


def bind_mounts_from(directory: Path) -> tuple[tuple[Path, Path], ...]:
    """Return the paths in `directory` that are mounted elsewhere, relative to it, each with its mount point."""
    return _bind_mounts_in(read_mounts(), directory)


@lru_cache(maxsize=32)  # each owner looks regularly, and the table rarely changes
def _bind_mounts_in(mounts: tuple[Mount, ...], directory: Path) -> tuple[tuple[Path, Path], ...]:
    own = mount_of(directory, mounts)
    root = own.root / directory.relative_to(own.point)
    return tuple(
        (mount.root.relative_to(root), mount.point)
        for mount in mounts
        if mount.device == own.device and mount.root != root and mount.root.is_relative_to(root)
    )


def bind(source: Path, target: Path) -> None:
    """Mount a directory or file at `target`, which has no links.

    This deletes a file that is in the way of a directory, or the reverse, so the caller must set its data aside first.
    """
    with Directory(target.parent, create=0o755) as parent:
        place = parent.pinned / target.name
        if place.exists() and place.is_dir() != source.is_dir():
            safe_paths.remove(target)
        if not os.path.lexists(place):
            if source.is_dir():
                place.mkdir(0o755)
            else:
                place.touch(exist_ok=False)
        descriptor = os.open(place, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)

    # Mounting on the descriptor keeps a link that appears in the meantime from leading the mount elsewhere.
    try:
        _check(_libc.mount(bytes(source), f"/proc/self/fd/{descriptor}".encode(), None, _MS_BIND, None), target)
    finally:
        os.close(descriptor)


def unbind(point: Path) -> None:
    """Remove a mount. Whatever has it open keeps its files."""
    _check(_libc.umount2(bytes(point), _DETACH_WITHOUT_FOLLOWING), point)


def _check(result: int, path: Path) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
