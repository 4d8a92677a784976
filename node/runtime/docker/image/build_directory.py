"""The private directory of a build, and the unpacking of its untrusted archive. Blocks; call from a thread."""

import fcntl
import os
import posixpath
import tarfile
import tempfile
import time
import zlib
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import BinaryIO, Final

import trio

from orca import safe_paths
from orca.errors import InvalidRequestError, RuntimeFailedError
from orca.image_build_fingerprint import bounded_members
from orca.model.build import CONTEXTS_DIRECTORY

_PREFIX: Final = "orca-buildkit-"
_LOCK_GRACE_S: Final = 60.0
_CHUNK_BYTES: Final = 2**20
_SECOND_NS: Final = 10**9


class BuildDirectory:
    """A temporary directory that is locked while in use, so that the next build can remove those of a killed node."""

    def __init__(self) -> None:
        for other in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*"):
            with suppress(OSError):
                status = other.lstat()
                if status.st_uid == os.geteuid() and status.st_mtime < time.time() - _LOCK_GRACE_S:
                    _remove(other, _lock(other))
        self.path = Path(tempfile.mkdtemp(prefix=_PREFIX))
        self._lock = _lock(self.path)

    def remove(self) -> None:
        """Delete the directory."""
        _remove(self.path, self._lock)


def _lock(path: Path) -> int:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _remove(path: Path, lock: int) -> None:
    try:
        pending = [path]
        while pending:
            directory = pending.pop()
            directory.chmod(0o700)  # a context may have read-only directories
            with os.scandir(directory) as entries:
                pending += [Path(one) for one in entries if one.is_dir(follow_symlinks=False)]
        safe_paths.remove(path.resolve())
    finally:
        os.close(lock)


def unpack(tar: BinaryIO | Path, context: Path, others: Sequence[Path]) -> None:
    """Unpack `tar` into the new directory `context`, and its additional contexts into `others`.

    Symbolic links are created but never followed. Raises InvalidRequestError, PayloadTooLargeError, RuntimeFailedError.
    """
    roots = {f"{CONTEXTS_DIRECTORY}/{index}/": root for index, root in enumerate(others)}
    tree = _Tree((context, *others))

    def place(name: str) -> Path:
        path = posixpath.normpath(name.lstrip("/"))
        if path.partition("/")[0] == "..":
            raise InvalidRequestError(f"invalid build context: {name[:200]!r} is outside it")
        prefix = next((one for one in roots if path.startswith(one)), "")
        return roots.get(prefix, context) / path.removeprefix(prefix)

    try:
        with tarfile.open(tar) if isinstance(tar, Path) else tarfile.open(fileobj=tar) as archive:
            for member in bounded_members(archive):
                trio.from_thread.check_cancelled()
                tree.add(archive, member, place(member.name), place(member.linkname) if member.islnk() else None)
        tree.finish()
    except (tarfile.TarError, EOFError, zlib.error, ValueError, OverflowError) as error:
        raise InvalidRequestError(f"invalid build context: {str(error).splitlines()[0]}") from error
    except OSError as error:
        raise RuntimeFailedError(f"cannot unpack the build context in {context.parent}: {error.strerror}") from error


class _Tree:
    """Writes entries only into directories that it created. `tarfile`'s filters reject links that contexts need."""

    def __init__(self, roots: Sequence[Path]) -> None:
        self._directories: dict[Path, tarfile.TarInfo | None] = dict.fromkeys(roots)
        self._files: set[Path] = set()
        for root in roots:
            root.mkdir()

    def add(self, archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path, linked: Path | None) -> None:
        if member.isdir():
            self._make_directory(path)
            self._directories[path] = member
            return
        if path in self._directories:
            raise ValueError(f"{member.name[:200]!r} is both a directory and a file")
        self._make_directory(path.parent)
        path.unlink(missing_ok=True)
        self._files.discard(path)
        if member.issym():
            path.symlink_to(member.linkname)
        elif linked is not None:
            if linked not in self._files:
                raise ValueError(f"{member.name[:200]!r} is a hard link to a file that it does not have")
            path.hardlink_to(linked)
        elif member.isfile() and (source := archive.extractfile(member)) is not None:
            checksum = 0
            with path.open("xb") as file:
                while chunk := source.read(_CHUNK_BYTES):
                    checksum = zlib.crc32(chunk, checksum)
                    file.write(chunk)
            # BuildKit skips a file whose size and time are as in the last build, and archives have whole seconds.
            _set_status(path, member, checksum % _SECOND_NS)
            self._files.add(path)

    def _make_directory(self, path: Path) -> None:
        missing = list(takewhile(lambda one: one not in self._directories, (path, *path.parents)))
        for one in reversed(missing):
            if os.path.lexists(one):
                raise ValueError(f"{one.name[:200]!r} is used as a directory, but is a file or a link")
            one.mkdir()
            one.chmod(0o755)
            self._directories[one] = None

    def finish(self) -> None:
        for path, member in reversed(self._directories.items()):
            if member is not None:
                _set_status(path, member, 0)


def _set_status(path: Path, member: tarfile.TarInfo, nanoseconds: int) -> None:
    at_ns = int(member.mtime) * _SECOND_NS + nanoseconds
    os.utime(path, ns=(at_ns, at_ns))
    path.chmod(member.mode & 0o7777)
