"""Check that a standby's patches gave the same files as the snapshot that followed them.

Both subvolumes began as snapshots of one base, so they are equal wherever neither has changed. The comparison lists
only the directories that have changed, and reads only the data that the two do not share (`comparison_trees`).

The files are an app's. A path is used only after each of its directories was found to be one in both subvolumes, which
are read-only, so no symbolic link is followed. Only regular files and directories are opened.

The daemon runs this as a process, with the three paths of `find_difference`. It prints the difference, if there is one,
and exits with 0. If it cannot compare, it prints the reason to the standard error and exits with 1.
"""

# ruff: noqa: PTH115, PTH118  paths are bytes, as the kernel returns them

import errno
import fcntl
import os
import stat
import sys
from collections import Counter, defaultdict
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.replication.patches.comparison_trees import changed_paths, unshared_ranges
from node.app_data.replication.send_stream.file_changes import COMPRESSION_XATTR
from node.app_data.replication.send_stream.file_flags import COPIED_FLAGS

_GET_FLAGS: Final = 0x80086601
_READ_BYTES: Final = 2**20
_SHOWN_PATH_CHARACTERS: Final = 200
_TOP: Final = b""
_NESTED_SUBVOLUME_INODE: Final = 2
"""The empty directory that a snapshot has in place of a nested subvolume. The kernel makes up its attributes."""


class _DifferenceError(Exception):
    """The comparison has found a difference, and ends."""

    def __init__(self, path: bytes, difference: str) -> None:
        name = os.fsdecode(path)
        if len(name) > _SHOWN_PATH_CHARACTERS:
            name = "..." + name[-_SHOWN_PATH_CHARACTERS:]
        super().__init__(f"{name!r} {difference}")  # repr escapes control characters and invalid bytes


class _File(NamedTuple):
    """A file of any type in one of the two subvolumes."""

    path: bytes
    status: os.stat_result


class _InodePair(NamedTuple):
    """The inode numbers that one path has in the two subvolumes."""

    patched: int
    snapshot: int


def find_difference(base: Path, patched: Path, snapshot: Path) -> str:
    """Return one way in which `patched` differs from `snapshot`, as printable text, or "" if they are equal.

    Both must be read-only, and must have been made from `base`. Data that is not on the disk yet may be overlooked.
    Blocks, and raises OSError if it cannot compare them.
    """
    base_id = subvolumes.describe(base).id
    for path in (patched, snapshot):
        subvolume = subvolumes.describe(path)
        if subvolume.parent != base_id or not subvolume.is_read_only:
            raise OSError(errno.EINVAL, "it is not a read-only snapshot of the base", str(path))

    try:
        _Comparison(patched, snapshot).run()
    except _DifferenceError as difference:
        return str(difference)
    return ""


class _Comparison:
    """One walk through both subvolumes. Paths are relative to them. Raises _DifferenceError and OSError."""

    def __init__(self, patched: Path, snapshot: Path) -> None:
        self._patched = bytes(patched)
        self._snapshot = bytes(snapshot)
        self._changed = {_TOP, *changed_paths(patched), *changed_paths(snapshot)}
        self._leading_to_changes = _names_on_the_way_to(self._changed)
        self._first_paths: dict[_InodePair, bytes] = {}
        """The path under which each file with several names was compared."""
        self._names_to_find: Counter[_InodePair] = Counter()

    def run(self) -> None:
        """Compare everything but the attributes of the top directory, which no app sees."""
        pending = self._entries_to_compare(_TOP)
        while pending:
            pending += self._compare(pending.pop())

        for inodes, count in self._names_to_find.items():
            if count:
                raise _DifferenceError(self._first_paths[inodes], "differs in its hard links")

    def _compare(self, path: bytes) -> list[bytes]:
        """Compare one file of any type, and return the paths in it that have to be compared too."""
        patched = _file_in(self._patched, path)
        snapshot = _file_in(self._snapshot, path)
        inodes = _InodePair(patched.status.st_ino, snapshot.status.st_ino)
        if _NESTED_SUBVOLUME_INODE in inodes:
            return []
        _compare_metadata(path, patched, snapshot)

        if stat.S_ISDIR(patched.status.st_mode):
            if path in self._changed or inodes.patched != inodes.snapshot:
                return self._entries_to_compare(path)
            return [os.path.join(path, name) for name in self._leading_to_changes[path]]

        is_first_name = self._count_name(path, inodes, patched.status.st_nlink)
        if is_first_name and stat.S_ISREG(patched.status.st_mode):
            _compare_contents(path, patched, snapshot)
        return []

    def _entries_to_compare(self, directory: bytes) -> list[bytes]:
        """Compare the names in a directory, and return the paths of those that may differ in another way."""
        patched = _inodes_by_name(os.path.join(self._patched, directory))
        snapshot = _inodes_by_name(os.path.join(self._snapshot, directory))
        if missing := snapshot.keys() - patched.keys():
            raise _DifferenceError(os.path.join(directory, min(missing)), "is missing after the patches")
        if surplus := patched.keys() - snapshot.keys():
            raise _DifferenceError(os.path.join(directory, min(surplus)), "exists only after the patches")

        names = {name for name, inode in patched.items() if inode != snapshot[name]}
        names |= self._leading_to_changes[directory]
        return [os.path.join(directory, name) for name in sorted(names)]

    def _count_name(self, path: bytes, inodes: _InodePair, links: int) -> bool:
        """Note a name of a file, and return whether it is the first.

        The walk reaches every name whose inode numbers differ. So the hard links are equal if it finds each such pair
        of numbers as often as the file has links.
        """
        if links == 1:
            return True
        is_first = inodes not in self._first_paths
        if is_first:
            self._first_paths[inodes] = path
        if inodes.patched != inodes.snapshot:
            self._names_to_find.setdefault(inodes, links)
            self._names_to_find[inodes] -= 1
        return is_first


def _names_on_the_way_to(paths: set[bytes]) -> defaultdict[bytes, set[bytes]]:
    """Return, by directory, the names in it that are one of `paths` or lead to one."""
    names: defaultdict[bytes, set[bytes]] = defaultdict(set)
    for path in paths:
        directory = path
        while directory != _TOP:
            directory, name = os.path.split(directory)
            if name in names[directory]:
                break
            names[directory].add(name)
    return names


def _file_in(subvolume: bytes, path: bytes) -> _File:
    full_path = os.path.join(subvolume, path)
    return _File(full_path, os.lstat(full_path))


def _inodes_by_name(directory: bytes) -> dict[bytes, int]:
    with os.scandir(directory) as entries:
        return {entry.name: entry.inode() for entry in entries}


def _compare_metadata(path: bytes, patched: _File, snapshot: _File) -> None:
    expected = _metadata_of(snapshot)
    for subject, value in _metadata_of(patched).items():
        if value != expected[subject]:
            raise _DifferenceError(path, f"differs in its {subject}")


def _metadata_of(file: _File) -> dict[str, object]:
    """Return what a standby keeps of a file besides its contents, by the words for it."""
    status = file.status
    is_directory = stat.S_ISDIR(status.st_mode)
    is_regular = stat.S_ISREG(status.st_mode)
    return {
        "type": stat.S_IFMT(status.st_mode),
        "size": status.st_size if is_regular else None,
        "target": os.readlink(file.path) if stat.S_ISLNK(status.st_mode) else None,
        "device number": status.st_rdev,
        "hard links": None if is_directory else status.st_nlink,
        "owner": (status.st_uid, status.st_gid),
        "mode": stat.S_IMODE(status.st_mode),
        "extended attributes": _extended_attributes_of(file.path),
        "flags": _copied_flags_of(file.path) if is_regular or is_directory else None,
        "modification time": status.st_mtime_ns,
    }


def _extended_attributes_of(path: bytes) -> dict[str, bytes]:
    """Return those that every standby keeps, which includes ACLs and capabilities."""
    names = set(os.listxattr(path, follow_symlinks=False)) - {COMPRESSION_XATTR.decode()}
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


def _copied_flags_of(path: bytes) -> int:
    with _opened(path) as descriptor:
        flags = int.from_bytes(fcntl.ioctl(descriptor, _GET_FLAGS, bytes(4)), sys.byteorder)
    return flags & sum(COPIED_FLAGS.values())


def _compare_contents(path: bytes, patched: _File, snapshot: _File) -> None:
    size = patched.status.st_size
    with _opened(patched.path) as first, _opened(snapshot.path) as second:
        for unshared in unshared_ranges(first, patched.status.st_ino, second, snapshot.status.st_ino, size):
            for start in unshared[::_READ_BYTES]:
                length = min(_READ_BYTES, unshared.stop - start)
                if _read(first, start, length) != _read(second, start, length):
                    raise _DifferenceError(path, f"differs in its contents, in the {length} bytes at offset {start}")


def _read(file: int, offset: int, length: int) -> bytes:
    data = os.pread(file, length, offset)
    if len(data) != length:  # an error of the disk must not look like a difference
        raise OSError(errno.EIO, os.strerror(errno.EIO))
    return data


@contextmanager
def _opened(path: bytes) -> Generator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def main(base: str, patched: str, snapshot: str) -> int:
    """Print the difference, and return the exit status."""
    try:
        difference = find_difference(Path(base), Path(patched), Path(snapshot))
    except OSError as error:
        sys.stderr.write(f"{error.strerror}\n")
        return 1
    sys.stdout.buffer.write(difference.encode())
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
