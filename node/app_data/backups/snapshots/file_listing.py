"""List a directory's files with all that shows a change, and open them without following links. Blocks."""

import errno
import os
import stat
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.runtime.volume_tar_validation import FILES
from orca.host import safe_paths

_TRACKING_FILE_SYSTEMS: Final = frozenset({"ext4", "xfs", "btrfs"})
_READ: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
_REPLACED: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO})


class FileState(NamedTuple):
    """The status of an entry. `link` is the target of a symbolic link, or the first name of a hard link."""

    mode: int
    uid: int
    gid: int
    size: int
    mtime_s: int
    ctime_ns: int
    device: int
    inode: int
    special_device: int
    link: str = ""

    @classmethod
    def of(cls, status: os.stat_result, link: str = "") -> FileState:
        """Return the parts of a status that reading does not change."""
        return cls(
            *(status.st_mode, status.st_uid, status.st_gid, status.st_size, int(status.st_mtime)),
            *(status.st_ctime_ns, status.st_dev, status.st_ino, status.st_rdev, link),
        )

    @property
    def has_content(self) -> bool:
        """Whether it is a file that is not empty, under its first name."""
        return stat.S_ISREG(self.mode) and self.size > 0 and not self.link

    def header(self, name: str) -> tarfile.TarInfo:
        """Return its header in an archive."""
        entry = tarfile.TarInfo(name)
        entry.type = (
            tarfile.LNKTYPE if stat.S_ISREG(self.mode) and self.link else safe_paths.TAR_TYPES[stat.S_IFMT(self.mode)]
        )
        entry.mode, entry.uid, entry.gid, entry.mtime = stat.S_IMODE(self.mode), self.uid, self.gid, self.mtime_s
        entry.devmajor, entry.devminor = os.major(self.special_device), os.minor(self.special_device)
        entry.linkname, entry.size = self.link, self.size if self.has_content else 0
        return entry


type Listing = dict[str, FileState]
"""Entries by their names in the archive, parents first."""


def list_files(root: Path) -> Listing:
    """Return all entries but sockets. Raises OSError."""
    listing: Listing = {}
    first_names: dict[tuple[int, int], str] = {}
    for parts, status, _, link in safe_paths.walk(root, opens_files=False):
        name = "/".join((FILES, *parts))
        if stat.S_ISDIR(status.st_mode):
            trio.from_thread.check_cancelled()
        if stat.S_ISREG(status.st_mode) and status.st_nlink > 1:
            first = first_names.setdefault((status.st_dev, status.st_ino), name)
            listing[name] = FileState.of(status, "" if first == name else first)
        elif not stat.S_ISSOCK(status.st_mode):
            listing[name] = FileState.of(status, link)
    return listing


@contextmanager
def opened(root: Path, name: str) -> Iterator[int | None]:
    """Yield the descriptor of a listed file, or None if no file has that name any more. Raises OSError."""
    path = root.joinpath(*name.split("/")[1:])
    try:
        with safe_paths.Directory(path.parent) as parent:
            descriptor = os.open(path.name, _READ, dir_fd=parent.descriptor)
    except OSError as error:
        if error.errno not in _REPLACED and not isinstance(error, safe_paths.UntrustedLinkError):
            raise OSError(error.errno, error.strerror, str(path)) from error
        descriptor = None
    try:
        yield descriptor if descriptor is not None and stat.S_ISREG(os.fstat(descriptor).st_mode) else None
    finally:
        if descriptor is not None:
            os.close(descriptor)


def tracks_mapped_writes(root: Path) -> bool:
    """Return whether, after a flush, even a write to a memory-mapped file below `root` updates its change time."""
    kinds: dict[Path, str] = {}
    for line in Path("/proc/self/mounts").read_bytes().splitlines():
        _, mount_point, kind, *_ = os.fsdecode(line).split(" ")
        kinds[Path(mount_point.replace("\\040", " "))] = kind
    own = max((path for path in kinds if root.is_relative_to(path)), key=lambda path: len(path.parts), default=root)
    return kinds.get(own) in _TRACKING_FILE_SYSTEMS and not any(root in path.parents for path in kinds)
