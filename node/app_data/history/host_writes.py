"""Keep through the undo of an update the files that the host has written into a bind, as a scanner or SFTP does.

Nothing makes such a writer wait. Its files are told from those of the failed release by the mount that they came
through: while the checkpoint is taken, the project runs no container, so every mount of the bind at that moment is the
host's.

Only this process knows of the files. After a restart or a takeover, they are set aside with the release's data.
"""

import os
import shutil
import stat
from contextlib import suppress
from pathlib import Path

from node.core.host.file_watch import FileWatch, Use
from node.core.host.system_calls import open_without_mounts
from node.runtime.sqlite_log import LOG_SUFFIXES, SQLITE_MAGIC
from orca.host import safe_paths
from orca.host.safe_paths import Directory

"""The host may have opened a database of the release. Its new journal would corrupt the earlier database."""


class HostWrites:
    """The files that the host writes at `place`, where `live` is mounted. Every method blocks and raises OSError."""

    def __init__(self, place: Path, live: Path) -> None:
        self._live = live
        self._place = place
        self._watch = FileWatch(Use.MODIFIED | Use.CLOSED_AFTER_WRITING)
        self._files: dict[int, int] = {}
        """A descriptor of each file by its inode. It follows a rename, and outlasts a release that deletes the file."""
        self._unfinished: set[int] = set()

    def watch(self) -> None:
        """Watch the present mounts of the bind. A service of systemd often has its own."""
        live = self._live.stat()
        for process in Path("/proc").glob("[0-9]*"):
            point = process / "root" / self._place.relative_to("/")
            with suppress(OSError):  # the process has ended, or does not see the bind
                if os.path.samestat(point.stat(), live):
                    self._watch.add_mount(point)

    def is_writing(self) -> bool:
        """Return whether the host has yet to close a file that it has written to."""
        self._take_events()
        return bool(self._unfinished)

    def copy_to(self, replacement: Path) -> None:
        """Copy the files to the directory that is about to take the place of `live`."""
        errors = []
        for path, descriptor in self._files_by_path().items():
            try:
                _copy(descriptor, replacement / path)
            except OSError as error:  # the other files can still be kept
                errors.append(error)
        if errors:
            raise errors[0]

    def catch_up(self, swapped_at_ns: int) -> None:
        """Add what the host has written while `live` was being replaced."""
        files = self._files_by_path()
        for path, descriptor in files.items():
            target = self._live / path
            if not os.path.lexists(target) or target.lstat().st_mtime_ns < os.fstat(descriptor).st_mtime_ns:
                _copy(descriptor, target)
        kept = [*files, *self._copy_hidden_files(swapped_at_ns)]

        # The undo may have to be repeated. The copies serve for that, so the space of the replaced data can be freed.
        self._forget_files()
        self.watch()
        for path in kept:
            file = self._place / path
            with suppress(FileNotFoundError), Directory(file.parent) as parent:
                descriptor = os.open(parent.pinned / file.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
                self._files[os.fstat(descriptor).st_ino] = descriptor

    def close(self) -> None:
        """Stop watching."""
        self._watch.close()
        self._forget_files()

    def _forget_files(self) -> None:
        self._unfinished.clear()
        while self._files:
            os.close(self._files.popitem()[1])

    def _take_events(self) -> None:
        for use, descriptor in self._watch.take_events():
            status = os.fstat(descriptor)
            # Opening a file for writing, as `flock` does, must not preserve what the release has done to it.
            is_written = Use.MODIFIED in use or status.st_size == 0
            if is_written and status.st_ino not in self._files:
                self._files[status.st_ino] = os.dup(descriptor)
            if Use.CLOSED_AFTER_WRITING in use:
                self._unfinished.discard(status.st_ino)
            else:
                self._unfinished.add(status.st_ino)

    def _files_by_path(self) -> dict[Path, int]:
        """Return the files to keep, by their paths inside the bind."""
        self._take_events()
        files: dict[Path, int] = {}
        for descriptor in self._files.values():
            status = os.fstat(descriptor)
            name = str(Path(f"/proc/self/fd/{descriptor}").readlink())
            is_deleted = status.st_nlink == 0
            file = Path(name.removesuffix(" (deleted)") if is_deleted else name)
            # Once its mount is detached, a file's path begins at the top of the bind.
            path = file.relative_to(self._place if file.is_relative_to(self._place) else "/")

            is_released_lock = is_deleted and status.st_size == 0
            if not is_released_lock and not path.name.endswith(LOG_SUFFIXES):
                files[path] = descriptor
        return files

    def _copy_hidden_files(self, since_ns: int) -> list[Path]:
        """Copy what was written in the moment without a mount. The new mount hides it."""
        copied = []
        parent = open_without_mounts(self._place.parent)
        try:
            hidden = Path(f"/proc/self/fd/{parent}", self._place.name)
            for file in hidden.rglob("*"):
                path = file.relative_to(hidden)
                status = file.lstat()
                is_new = stat.S_ISREG(status.st_mode) and status.st_ctime_ns >= since_ns
                if is_new and not os.path.lexists(self._live / path):
                    with file.open("rb") as source:
                        _copy(source.fileno(), self._live / path)
                    copied.append(path)
        finally:
            os.close(parent)
        return copied


def _copy(source: int, target: Path) -> None:
    """Copy a file with its owner, mode and time. The app may have planted links, so this follows none."""
    if os.path.lexists(target) and os.pread(source, len(SQLITE_MAGIC), 0) == SQLITE_MAGIC:
        return  # the host shares this database with the release, whose changes have to go

    status = os.fstat(source)
    for directory in reversed(target.parents):
        if not os.path.lexists(directory):
            with Directory(directory.parent) as parent:
                (parent.pinned / directory.name).mkdir()
                os.chown(parent.pinned / directory.name, status.st_uid, status.st_gid, follow_symlinks=False)

    with Directory(target.parent) as parent:
        place = parent.pinned / target.name
        if os.path.lexists(place) and not stat.S_ISREG(place.lstat().st_mode):
            safe_paths.remove(target)
        descriptor = os.open(place, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        shutil.copyfile(f"/proc/self/fd/{source}", f"/proc/self/fd/{descriptor}")
        os.fchown(descriptor, status.st_uid, status.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(status.st_mode))
        os.utime(descriptor, ns=(status.st_atime_ns, status.st_mtime_ns))
    finally:
        os.close(descriptor)
