"""Inspect and change the tracked files of a directory. Blocks, and raises OSError.

An app writes to the directory, perhaps at this very moment, so no link in it is followed. New contents are on disk
before the first file changes, and each file is replaced by a rename. Only a file that is mounted by itself is
overwritten, because a replica that still runs would go on writing to the replaced one, where nobody finds it.
"""

import errno
import hashlib
import os
import shutil
import stat
from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from node.app_data.volumes.sent_files.changes import Changes, Found, Obstacle
from node.runtime.volume_directory import sync_file_system
from orca.host import safe_paths
from orca.host.atomic_files import sync_directory
from orca.host.safe_paths import Directory
from orca.model.sources.directories import GIT_PLACEHOLDERS, Permissions
from orca.model.sources.sent_files import SentFile

_STAGING: Final = ".orca-incoming"
_SINGLE_SYNCS_MAX: Final = 200
"""With more files, one sync of the whole file system is faster."""
_LINK_BYTES_MAX: Final = 4096
OpenContent = Callable[[bytes], IO[bytes]]
"""Opens the content that has a SHA-256."""


@contextmanager
def opened(path: Path, flags: int = os.O_RDONLY) -> Generator[int]:
    """Yield a descriptor of the file or directory at `path`, which has no links."""
    with Directory(path.parent) as parent:
        descriptor = os.open(path.name, flags | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY, dir_fd=parent.descriptor)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


class SentDirectory:
    """The directory or single file at `root`, which has no links and need not exist."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._stamps: dict[bytes, tuple[int, int] | None] = {}
        self.changed_at_ms = 0
        """When an inspected file other than a placeholder last changed. Programs cannot set that time."""

    def inspect(self, path: bytes) -> Found:
        """Return what is at `path`. `apply` changes that file only if it is still the same."""
        self._stamps[path] = None
        try:
            with Directory(self._full(path).parent) as parent:
                return self._inspect_entry(path, parent.pinned / self._full(path).name)
        except FileNotFoundError:
            return None
        except NotADirectoryError, safe_paths.UntrustedLinkError:
            parts = path.split(b"/")
            above = (b"/".join(parts[:length]) for length in range(len(parts)))
            return Obstacle((next((step for step in above if not _is_directory(self._full(step))), path),))

    def _inspect_entry(self, path: bytes, entry: Path) -> Found:
        status = entry.lstat()
        if stat.S_ISDIR(status.st_mode):
            inner = safe_paths.walk(self._full(path), opens_files=False)
            files = ("/".join(parts) for parts, found, _, _ in inner if not stat.S_ISDIR(found.st_mode))
            return Obstacle(tuple(path + b"/" + os.fsencode(file) for file in files) if path else (path,))

        self._stamps[path] = _stamp(status)
        if entry.name not in GIT_PLACEHOLDERS:
            self.changed_at_ms = max(self.changed_at_ms, status.st_ctime_ns // 1_000_000)
        if stat.S_ISLNK(status.st_mode):
            return SentFile(hashlib.sha256(safe_paths.link_target(entry)).digest(), 0o777, is_link=True)
        if not stat.S_ISREG(status.st_mode):
            return Obstacle((path,))
        with opened(self._full(path)) as descriptor, os.fdopen(descriptor, "rb", closefd=False) as file:
            return SentFile(hashlib.file_digest(file, "sha256").digest(), status.st_mode & 0o777)

    def apply(self, changes: Changes, open_content: OpenContent, mounted: Collection[bytes]) -> None:
        """Make `changes`, durably. Directories that they empty are removed, unless they are `mounted`."""
        is_single_file = b"" in changes.writes or b"" in changes.modes
        top = self._root.parent if is_single_file else self._root
        staging_path = top / (_STAGING + (f"-{self._root.name}" if is_single_file else ""))
        touched = [*changes.deletions, *changes.writes, *changes.modes]
        is_bulk = len(touched) > _SINGLE_SYNCS_MAX

        Directory(top, create=0o755).close()
        safe_paths.remove(staging_path)  # an earlier attempt may have been interrupted
        try:
            with Directory(staging_path, create=0o700) as staging:
                for number, file in enumerate(changes.writes.values()):
                    _stage(staging.pinned / str(number), file, open_content, is_synced=not is_bulk)
                if is_bulk:
                    sync_file_system(top)

                for path in changes.deletions:
                    self._delete(path, mounted)
                for number, path in enumerate(changes.writes):
                    self._install(staging.pinned / str(number), path, changes.permissions)
        finally:
            safe_paths.remove(staging_path)

        for path, mode in changes.modes.items():
            with opened(self._full(path)) as descriptor:
                os.fchmod(descriptor, mode)
        if is_bulk:
            sync_file_system(top)
        else:
            self._sync_parents(touched, top)

    def _delete(self, path: bytes, mounted: Collection[bytes]) -> None:
        with Directory(self._full(path).parent) as parent:
            entry = parent.pinned / self._full(path).name
            self._require_unchanged(path, entry)
            entry.unlink()

        directory = path.rpartition(b"/")[0]
        with suppress(OSError):  # it has other files
            while directory and directory not in mounted:
                with Directory(self._full(directory).parent) as parent:
                    os.rmdir(self._full(directory).name, dir_fd=parent.descriptor)
                directory = directory.rpartition(b"/")[0]

    def _install(self, staged: Path, path: bytes, permissions: Permissions | None) -> None:
        """Put `staged` at `path`, with the owner of the file that it replaces, or else of its directory."""
        full = self._full(path)
        with _make_directory(full.parent) as parent:
            entry = parent.pinned / full.name
            if _is_directory(entry):
                _remove_empty_tree(full)
            replaced = self._require_unchanged(path, entry)
            _copy_owner(replaced or os.fstat(parent.descriptor), staged)
            if not path and replaced is None and permissions is not None:
                _set_first_permissions(staged, permissions)
            # It cannot be opened if it is a program that runs, and then nothing writes to it either.
            if not path and replaced is not None and stat.S_ISREG(replaced.st_mode) and _can_overwrite(full):
                _overwrite(staged, full)
                return
            try:
                staged.rename(entry)
            except OSError as error:
                if replaced is None or error.errno not in {errno.EBUSY, errno.EXDEV}:
                    raise OSError(error.errno, error.strerror, str(full)) from error
                _overwrite(staged, full)  # a file in a pool is a mount point, which cannot be replaced

    def _require_unchanged(self, path: bytes, entry: Path) -> os.stat_result | None:
        """Return the status of `entry`, if it exists. Another replica may have written to it since `inspect`."""
        status = entry.lstat() if os.path.lexists(entry) else None
        if (None if status is None else _stamp(status)) != self._stamps[path]:
            raise OSError(errno.EBUSY, "it was changed during the update", str(self._full(path)))
        return status

    def _sync_parents(self, paths: Iterable[bytes], top: Path) -> None:
        parents = {parent for path in paths for parent in self._full(path).parents if parent.is_relative_to(top)}
        for parent in parents:
            is_gone = suppress(FileNotFoundError, NotADirectoryError, safe_paths.UntrustedLinkError)
            with is_gone, Directory(parent) as directory:
                sync_directory(directory.pinned)

    def _full(self, path: bytes) -> Path:
        return self._root / os.fsdecode(path)


def _stage(staged: Path, file: SentFile, open_content: OpenContent, *, is_synced: bool) -> None:
    with open_content(file.sha256) as content:
        if file.is_link:
            staged.symlink_to(os.fsdecode(content.read(_LINK_BYTES_MAX)))
            return
        with staged.open("xb") as output:
            shutil.copyfileobj(content, output)
            output.flush()
            os.fchmod(output.fileno(), file.mode)
            if is_synced:
                os.fsync(output.fileno())


def _set_first_permissions(staged: Path, permissions: Permissions) -> None:
    """Whether it is executable is up to the release."""
    mode = permissions.mode & 0o666
    if staged.stat().st_mode & stat.S_IXUSR:
        mode |= (mode & 0o444) >> 2
    staged.chmod(mode)
    if os.geteuid() == 0:
        os.chown(staged, permissions.uid, permissions.gid)


def _can_overwrite(path: Path) -> bool:
    try:
        with opened(path, os.O_WRONLY):
            return True
    except OSError:
        return False


def _overwrite(staged: Path, path: Path) -> None:
    with (
        os.fdopen(os.open(staged, os.O_RDONLY | os.O_NOFOLLOW), "rb") as content,
        opened(path, os.O_WRONLY) as descriptor,
        os.fdopen(descriptor, "wb", closefd=False) as output,
    ):
        shutil.copyfileobj(content, output)
        output.truncate()
        os.fchmod(descriptor, os.fstat(content.fileno()).st_mode & 0o777)
        os.fsync(descriptor)


def _make_directory(path: Path) -> Directory:
    """Open `path`. A missing directory gets the owner and the mode of its parent, so the app can use it alike."""
    with suppress(FileNotFoundError):
        return Directory(path)
    with _make_directory(path.parent) as parent:
        status = os.fstat(parent.descriptor)
        os.mkdir(path.name, dir_fd=parent.descriptor)
    made = Directory(path)
    _copy_owner(status, made.pinned, follows=True)
    made.pinned.chmod(stat.S_IMODE(status.st_mode))
    return made


def _copy_owner(model: os.stat_result, path: Path, *, follows: bool = False) -> None:
    if os.geteuid() == 0:
        os.chown(path, model.st_uid, model.st_gid, follow_symlinks=follows)


def _remove_empty_tree(path: Path) -> None:
    for entry in reversed(list(safe_paths.walk(path, opens_files=False))):
        directory = path.joinpath(*entry.parts)
        with Directory(directory.parent) as parent:
            os.rmdir(directory.name, dir_fd=parent.descriptor)


def _is_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _stamp(status: os.stat_result) -> tuple[int, int]:
    return status.st_ino, status.st_mtime_ns
