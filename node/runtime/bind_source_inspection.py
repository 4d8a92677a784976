"""Inspect the source of a bind mount on this host."""

import enum
import functools
import hashlib
import os
import stat
from pathlib import Path
from typing import Final

import msgspec
import trio

from node.runtime.inode_marks import birth_ns, inode_generation
from node.runtime.volume_identity import Fingerprint
from orca.model.sources.directories import GIT_PLACEHOLDERS
from orca.model.volumes.storage import COPIES

PLACEHOLDERS: Final = GIT_PLACEHOLDERS | {"lost+found", COPIES}
"""Entries that do not count as data."""


class PathKind(enum.Enum):
    """The type of a path. `SPECIAL` is a socket, device or pipe; `HIDDEN` is a path that the node may not inspect."""

    MISSING = "missing"
    DIRECTORY = "directory"
    FILE = "file"
    SPECIAL = "special"
    HIDDEN = "hidden"


class PathInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a path. `fingerprint` is a stored `Fingerprint`, or empty if the path is missing."""

    kind: PathKind = PathKind.MISSING
    has_data: bool = False
    fingerprint: str = ""

    @property
    def exists(self) -> bool:
        """Whether the path exists."""
        return self.kind is not PathKind.MISSING


def has_contents(fingerprint: str) -> bool:
    """Return whether `fingerprint` belongs to a directory or a regular file."""
    return fingerprint.partition(":")[0] in {PathKind.DIRECTORY.value, PathKind.FILE.value}


async def inspect_path(path: str) -> PathInfo:
    """Inspect `path`; can be cancelled while a network file system hangs."""
    return await trio.to_thread.run_sync(_inspect, Path(path), abandon_on_cancel=True)


def _inspect(path: Path) -> PathInfo:
    try:
        info = path.stat()
    except FileNotFoundError, NotADirectoryError:
        return PathInfo()
    except OSError:  # the engine runs as root and may still be able to mount it
        return PathInfo(kind=PathKind.HIDDEN, has_data=True, fingerprint=f"hidden:{_host_id()}")
    if stat.S_ISDIR(info.st_mode):
        kind, has_data = PathKind.DIRECTORY, _has_entries(path)
    elif stat.S_ISREG(info.st_mode):
        kind, has_data = PathKind.FILE, info.st_size > 0
    else:
        return PathInfo(kind=PathKind.SPECIAL, has_data=True, fingerprint=f"special:{_host_id()}:{info.st_ino}")
    fingerprint = Fingerprint(
        place=f"{kind.value}:{_host_id()}:{info.st_ino}",
        inode=info.st_ino,
        birth_ns=birth_ns(path),
        generation=inode_generation(path),
        is_empty=not has_data,
    )
    return PathInfo(kind=kind, has_data=has_data, fingerprint=str(fingerprint))


def _has_entries(directory: Path) -> bool:
    try:
        with os.scandir(directory) as entries:
            return any(entry.name not in PLACEHOLDERS for entry in entries)
    except OSError:
        return True  # databases deny other users access to their directory


@functools.cache
def _host_id() -> str:
    try:
        identity = Path("/etc/machine-id").read_bytes()
    except OSError:
        identity = b""
    return hashlib.sha256(b"orca " + (identity or os.fsencode(os.uname().nodename))).hexdigest()[:16]
