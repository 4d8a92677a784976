"""Work in directories that untrusted code can change, without being redirected by a symbolic link. Blocks.

`resolve` decides which links of a path may be followed. The other functions follow none: they open one name at a time,
relative to a descriptor, so a link that appears after that decision is an error and not a way out.
"""

import errno
import os
import stat
import subprocess
import tarfile
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Final, NamedTuple, Self

DEPTH_MAX: Final = 512
"""A walk keeps one descriptor open per level."""
_LINKS_MAX: Final = 40
_OPEN_ATTEMPTS: Final = 3
_SEARCH: Final = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW
_READ: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
TAR_TYPES: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


class UntrustedLinkError(PermissionError):
    """A symbolic link that must not be followed. `strerror` says which."""


def resolve(path: Path, could_plant: Callable[[Path, os.stat_result], bool]) -> Path:
    """Return `path` as an absolute path without links. It need not exist. Raises OSError.

    `could_plant(directory, link)` says whether untrusted code that writes below `directory` may have created a link
    with that status. If so, the result must be inside `directory`.
    """
    current, pending, links = Path("/"), list(reversed(path.absolute().parts)), 0
    fences: dict[Path, Path] = {}
    while pending:
        name = pending.pop()
        step = current.parent if name == ".." else current / name
        try:
            status, target = step.lstat(), step.readlink()
        except OSError:  # not a link, or whoever opens the result fails too
            current = step
            continue
        if (links := links + 1) > _LINKS_MAX:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
        fences |= {directory: step for directory in step.parents if could_plant(directory, status)}
        pending += reversed(target.parts)
    for directory, link in fences.items():
        if not current.is_relative_to(directory):
            message = f"the symbolic link {link} leads out of {directory}, which a replica or container can write to"
            raise UntrustedLinkError(errno.EACCES, message)
    return current


class Directory:
    """The directory at `path`, which has no links. Raises OSError. `create` is the mode for missing directories.

    It stays open until it is closed or no longer referred to.
    """

    descriptor = -1

    def __init__(self, path: Path, *, create: int | None = None) -> None:
        self.path = path
        current = Path("/")
        self.descriptor = os.open(current, _SEARCH)
        try:
            for name in path.absolute().parts[1:]:
                current /= name
                parent, self.descriptor = self.descriptor, self._enter(name, create)
                os.close(parent)
        except OSError as error:
            self.close()
            if os.path.islink(current):  # noqa: PTH114 - never raises
                raise UntrustedLinkError(errno.EACCES, f"{current} has been replaced by a symbolic link") from error
            raise OSError(error.errno, error.strerror, str(current)) from error

    def _enter(self, name: str, create: int | None) -> int:
        try:
            return os.open(name, _SEARCH, dir_fd=self.descriptor)
        except FileNotFoundError:
            if create is None:
                raise
        with suppress(FileExistsError):
            os.mkdir(name, create, dir_fd=self.descriptor)
        return os.open(name, _SEARCH, dir_fd=self.descriptor)

    @property
    def pinned(self) -> Path:
        """A path to this very directory, wherever it is now. A child process has to inherit `descriptor`."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    def close(self) -> None:
        """Close the descriptor, unless it is closed."""
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()


class Entry(NamedTuple):
    """A file of a walk. `parts` is its path below the root. `file` is open until the walk continues."""

    parts: tuple[str, ...]
    status: os.stat_result
    file: IO[bytes] | None = None
    link: str = ""


def walk(root: Path, *, opens_files: bool = True) -> Generator[Entry]:
    """Yield `root` and everything below it in name order, parents first. Raises OSError.

    An entry's status and content belong to the same file. Entries that are removed meanwhile are left out.
    """
    with Directory(root.parent) as parent:
        first = root.name or "."
        os.lstat(first, dir_fd=parent.descriptor)
        levels: list[tuple[int, tuple[str, ...], Iterator[str]]] = [(os.dup(parent.descriptor), (), iter([first]))]
    try:
        while levels:
            directory, above, names = levels[-1]
            if (name := next(names, None)) is None:
                os.close(levels.pop()[0])
                continue
            parts = (*above, name) if len(levels) > 1 else ()
            try:
                found = _open_entry(directory, name, opens_files=opens_files)
            except OSError as error:
                raise OSError(error.errno, error.strerror, str(root.joinpath(*parts))) from error
            if found is None:
                continue
            status, descriptor, link = found
            if opens_files and stat.S_ISREG(status.st_mode):
                with os.fdopen(descriptor, "rb") as file:
                    yield Entry(parts, status, file)
                continue
            if stat.S_ISDIR(status.st_mode):
                levels.append((descriptor, parts, _names(descriptor)))
                if len(parts) > DEPTH_MAX:
                    raise OSError(errno.ENAMETOOLONG, f"directories are nested more than {DEPTH_MAX} deep", str(root))
            yield Entry(parts, status, link=link)
    finally:
        for directory, _, _ in levels:
            os.close(directory)


def _names(directory: int) -> Iterator[str]:
    yield from sorted(os.listdir(directory))


def _open_entry(directory: int, name: str, *, opens_files: bool) -> tuple[os.stat_result, int, str] | None:
    """Return the status, the descriptor of a file or directory, and the target of a link; None if it is gone."""
    for _ in range(_OPEN_ATTEMPTS):
        try:
            status = os.lstat(name, dir_fd=directory)
            if stat.S_ISLNK(status.st_mode):
                return status, -1, os.readlink(name, dir_fd=directory)
            if not ((opens_files and stat.S_ISREG(status.st_mode)) or stat.S_ISDIR(status.st_mode)):
                return status, -1, ""
            descriptor = os.open(name, _READ, dir_fd=directory)
        except OSError as error:
            if error.errno == errno.ENOENT:
                return None
            if error.errno not in {errno.ELOOP, errno.EINVAL, errno.ENXIO}:  # these mean that its type has changed
                raise
            continue
        opened = os.fstat(descriptor)
        if stat.S_IFMT(opened.st_mode) == stat.S_IFMT(status.st_mode):
            return opened, descriptor, ""
        os.close(descriptor)
    raise OSError(errno.EBUSY, "it keeps changing its type")


def tar_members(root: Path, name: str) -> Generator[tuple[tarfile.TarInfo, IO[bytes] | None]]:
    """Yield the header and content of each entry of `walk`, with `root` called `name`. Sockets are left out."""
    first_names: dict[tuple[int, int], str] = {}
    for parts, status, file, link in walk(root):
        if stat.S_ISSOCK(status.st_mode):
            continue
        member = tarfile.TarInfo("/".join((name, *parts)))
        member.type, member.linkname = TAR_TYPES[stat.S_IFMT(status.st_mode)], link
        member.mode, member.mtime = stat.S_IMODE(status.st_mode), status.st_mtime
        member.uid, member.gid = status.st_uid, status.st_gid
        member.devmajor, member.devminor = os.major(status.st_rdev), os.minor(status.st_rdev)
        if file is not None and status.st_nlink > 1:
            first = first_names.setdefault((status.st_dev, status.st_ino), member.name)
            if first != member.name:
                member.type, member.linkname = tarfile.LNKTYPE, first
        member.size = status.st_size if member.isreg() else 0
        yield member, file if member.isreg() else None


def link_target(link: Path) -> bytes:
    """Return the target of a symbolic link as it is written. `Path.readlink` would normalize it. Raises OSError."""
    return os.readlink(bytes(link))  # noqa: PTH115


def remove(path: Path) -> None:
    """Delete a file, link or tree if it exists. Its parent's path has no links. Raises OSError."""
    with suppress(FileNotFoundError), Directory(path.parent) as parent:
        if not stat.S_ISDIR(os.lstat(path.name, dir_fd=parent.descriptor).st_mode):
            os.unlink(path.name, dir_fd=parent.descriptor)
            return
        # `shutil.rmtree` recurses, so anyone who can create a thousand nested directories makes it fail.
        command = ["rm", "-rf", "--", path.name]
        done = subprocess.run(command, cwd=parent.pinned, capture_output=True, check=False)  # noqa: S603
        if done.returncode:
            raise OSError(errno.EIO, done.stderr.decode(errors="replace").partition("\n")[0][-300:], str(path))


def discard(path: Path) -> None:
    """Delete a tree in one of the node's own directories, as far as possible."""
    with suppress(OSError):
        remove(path.parent.resolve() / path.name)
