"""Unpack the untrusted archive of a build context, and update the result for a later build. Blocks; use a thread."""

# A context may have 100,000 files, and a Path costs more than the system call.
# ruff: noqa: PTH101, PTH102, PTH106, PTH108, PTH123, PTH208, PTH211

import os
import posixpath
import tarfile
import zlib
from collections.abc import Generator, Iterable
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, BinaryIO, Final, NamedTuple

import trio

from orca.errors import InvalidRequestError, RuntimeFailedError
from orca.image_build_fingerprint import bounded_members
from orca.model.images.build import CONTEXTS_DIRECTORY

_CHUNK_BYTES: Final = 2**20
_SECOND_NS: Final = 10**9


class _Status(NamedTuple):
    mode: int
    modified_ns: int


class ContextTree:
    """The directory `main` of a build, and the directories `others` of its additional contexts.

    Entries are written only into directories that this class created, so symbolic links are never followed.
    `tarfile`'s filters reject links that contexts need. After an error, the tree must not be used again.
    """

    def __init__(self, directory: Path, other_count: int) -> None:
        self.main = directory / "context"
        self.others = [directory / f"context-{index}" for index in range(other_count)]
        self._roots = {f"{CONTEXTS_DIRECTORY}/{index}/": str(root) for index, root in enumerate(self.others)}
        self._directories: dict[str, _Status | None] = {}
        self._opened: set[str] = set()
        """The directories whose status must be set when the changes are over."""
        self._files: set[str] = set()
        self._changed_at_ns: dict[str, int] = {}

    def is_untouched(self) -> bool:
        """Return whether no other program has added or deleted an entry since the last change."""
        try:
            return self._directory_times() == self._changed_at_ns
        except OSError:
            return False

    def _directory_times(self) -> dict[str, int]:
        return {path: os.lstat(path).st_ctime_ns for path in self._directories}

    def unpack(self, tar: BinaryIO | Path) -> list[str]:
        """Add the entries of `tar`, and return their normalized names in order.

        Raises InvalidRequestError, PayloadTooLargeError, RuntimeFailedError.
        """
        names = []
        with self._changing(), tarfile.open(tar) if isinstance(tar, Path) else tarfile.open(fileobj=tar) as archive:
            for member in bounded_members(archive):
                trio.from_thread.check_cancelled()
                self._add(archive, member)
                names.append(posixpath.normpath(member.name))
        return names

    def remove(self, names: Iterable[str]) -> None:
        """Remove entries that `unpack` has returned, except directories that still have others. Raises like it."""
        with self._changing():
            roots = {str(root) for root in (self.main, *self.others)}
            for path in sorted({self._place(name) for name in names} - roots, reverse=True):
                self._open(posixpath.dirname(path))
                if path not in self._directories:
                    self._unlink(path)
                elif not os.listdir(path):
                    os.rmdir(path)
                    del self._directories[path]
                    self._opened.discard(path)

    @contextmanager
    def _changing(self) -> Generator[None]:
        try:
            if not self._directories:
                for root in map(str, (self.main, *self.others)):
                    os.mkdir(root)
                    self._directories[root] = None
            yield
            for path in sorted(self._opened, reverse=True):
                if (status := self._directories[path]) is not None:
                    _set_status(path, status)
            self._opened.clear()
            self._changed_at_ns = self._directory_times()
        except (tarfile.TarError, EOFError, zlib.error, ValueError, OverflowError) as error:
            raise InvalidRequestError(f"invalid build context: {str(error).splitlines()[0]}") from error
        except OSError as error:
            message = f"cannot unpack the build context in {self.main.parent}: {error.strerror}"
            raise RuntimeFailedError(message) from error

    def _place(self, name: str) -> str:
        path = posixpath.normpath(name.lstrip("/"))
        if path.partition("/")[0] == "..":
            raise ValueError(f"{name[:200]!r} is outside it")
        for prefix, root in self._roots.items():
            if path.startswith(prefix):
                return f"{root}/{path.removeprefix(prefix)}"
        return str(self.main) if path == "." else f"{self.main}/{path}"

    def _add(self, archive: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        path = self._place(member.name)
        status = _Status(member.mode & 0o7777, int(member.mtime) * _SECOND_NS)
        if member.isdir():
            self._open(path)
            self._directories[path] = status
            return
        if path in self._directories:
            raise ValueError(f"{member.name[:200]!r} is both a directory and a file")

        self._open(posixpath.dirname(path))
        self._unlink(path)
        if member.issym():
            os.symlink(member.linkname, path)
        elif member.islnk():
            linked = self._place(member.linkname)
            if linked not in self._files:
                raise ValueError(f"{member.name[:200]!r} is a hard link to a file that it does not have")
            os.link(linked, path)
        elif member.isfile() and (source := archive.extractfile(member)) is not None:
            _write(source, path, status)
            self._files.add(path)

    def _unlink(self, path: str) -> None:
        with suppress(FileNotFoundError):
            os.unlink(path)
        self._files.discard(path)

    def _open(self, directory: str) -> None:
        """Make `directory` exist and be writable. A context may have read-only ones."""
        missing = []
        while directory not in self._directories:
            missing.append(directory)
            directory = posixpath.dirname(directory)
        if directory not in self._opened and self._directories[directory] is not None:
            os.chmod(directory, 0o700)
        self._opened.add(directory)

        for path in reversed(missing):
            if os.path.lexists(path):
                raise ValueError(f"{posixpath.basename(path)[:200]!r} is used as a directory, but is a file or a link")
            os.mkdir(path)
            os.chmod(path, 0o755)  # noqa: S103 - as Docker does for a directory that the archive does not list
            self._directories[path] = None
            self._opened.add(path)


def _write(source: IO[bytes], path: str, status: _Status) -> None:
    checksum = 0
    with open(path, "xb") as file:
        while chunk := source.read(_CHUNK_BYTES):
            checksum = zlib.crc32(chunk, checksum)
            file.write(chunk)
    # BuildKit skips a file whose size and time are as in the last build, and archives have whole seconds.
    _set_status(path, status._replace(modified_ns=status.modified_ns + checksum % _SECOND_NS))


def _set_status(path: str, status: _Status) -> None:
    os.utime(path, ns=(status.modified_ns, status.modified_ns))
    os.chmod(path, status.mode)
