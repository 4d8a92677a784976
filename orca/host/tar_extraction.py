"""Extract an untrusted tar archive. Blocking; call it from a thread.

Every path is opened one component at a time without following symbolic links, so no entry can reach outside the
destination, whatever links the archive or the destination contain. `tarfile`'s own filters reject the absolute links
that are common in containers.
"""

import os
import secrets
import shutil
import tarfile
from collections.abc import Generator
from contextlib import ExitStack, contextmanager, suppress
from itertools import groupby
from pathlib import Path
from typing import IO, Final

from orca.errors import InvalidRequestError
from orca.host.safe_paths import Directory
from orca.model.replicas.paths import Placement

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_Parts = tuple[str, ...]


def extract(archive: IO[bytes], placement: Placement, *, has_root: bool, keeps_owner: bool) -> list[str]:
    """Extract `archive` and return the names of the devices and pipes that were skipped.

    `has_root` means that all entries are below one top-level entry, which is renamed. Set-user-ID and set-group-ID bits
    are kept only with `keeps_owner`. Raises InvalidRequestError.
    """
    current = placement.directory
    try:
        with tarfile.open(fileobj=archive, mode="r:") as tar:
            extractor = _Extractor(tar, placement, has_root=has_root, keeps_owner=keeps_owner)
            members = [(extractor.parts_of(member.name), member) for member in tar]
            skipped = []
            # Opening a directory costs more than writing a small file, so neighbours share that.
            for above, neighbours in groupby(members, key=lambda entry: entry[0][:-1]):
                with ExitStack() as stack:
                    parent = None
                    for parts, member in neighbours:
                        current = os.path.join(placement.directory, *parts)  # noqa: PTH118
                        if member.isdev():
                            skipped.append(current)
                        elif parts:
                            parent = stack.enter_context(extractor.opened(above)) if parent is None else parent
                            extractor.create(parent, parts[-1], member)
            # Last, because a directory may be read-only, and adding an entry changes its time.
            for parts, member in reversed(members):
                if parts and member.isdir():
                    extractor.finish_directory(parts, member)
            return skipped
    except OSError as error:
        raise InvalidRequestError(f"cannot write {current}: {error.strerror or error}") from error
    except (tarfile.TarError, ValueError, OverflowError) as error:
        raise InvalidRequestError(f"received an invalid archive: {error}") from error


class _Extractor:
    def __init__(self, tar: tarfile.TarFile, placement: Placement, *, has_root: bool, keeps_owner: bool) -> None:
        self._tar = tar
        self._placement = placement
        self._has_root = has_root
        self._keeps_owner = keeps_owner

    def parts_of(self, name: str) -> _Parts:
        """Return the components of an entry's path below the destination directory."""
        parts = [part for part in name.split("/") if part not in {"", "."}]
        if ".." in parts:
            raise tarfile.TarError(f"{name!r} leads outside the destination")
        return tuple(filter(None, (self._placement.name, *parts[self._has_root :])))

    def create(self, parent: int, name: str, member: tarfile.TarInfo) -> None:
        """Create a directory, or else replace the entry atomically."""
        if member.isdir():
            with suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=parent)
            os.close(os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=parent))
            return
        partial = f".orca-cp-{secrets.token_hex(8)}"
        try:
            self._write(parent, partial, member)
            os.replace(partial, name, src_dir_fd=parent, dst_dir_fd=parent)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(partial, dir_fd=parent)

    def finish_directory(self, parts: _Parts, member: tarfile.TarInfo) -> None:
        """Set a directory's owner, mode and time."""
        with self.opened(parts) as directory:
            self._set_attributes(directory, member)

    def _write(self, parent: int, name: str, member: tarfile.TarInfo) -> None:
        if member.issym():
            os.symlink(member.linkname, name, dir_fd=parent)
            if self._keeps_owner:
                os.chown(name, member.uid, member.gid, dir_fd=parent, follow_symlinks=False)
        elif member.islnk():
            *directories, target = self.parts_of(member.linkname)
            with self.opened(tuple(directories)) as directory:
                os.link(target, name, src_dir_fd=directory, dst_dir_fd=parent, follow_symlinks=False)
        elif (content := self._tar.extractfile(member)) is not None:
            with os.fdopen(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent), "wb") as file:
                shutil.copyfileobj(content, file)
                file.flush()
                self._set_attributes(file.fileno(), member)

    def _set_attributes(self, descriptor: int, member: tarfile.TarInfo) -> None:
        if self._keeps_owner:
            os.fchown(descriptor, member.uid, member.gid)
        os.fchmod(descriptor, member.mode & (0o7777 if self._keeps_owner else 0o1777))
        os.utime(descriptor, (member.mtime, member.mtime))

    @contextmanager
    def opened(self, parts: _Parts) -> Generator[int]:
        """Yield a descriptor of a directory below the destination."""
        with Directory(Path(self._placement.directory, *parts)) as directory:
            descriptor = os.open(".", _DIRECTORY, dir_fd=directory.descriptor)
        try:
            yield descriptor
        finally:
            os.close(descriptor)
