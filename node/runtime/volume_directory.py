"""A volume's place on this host's disk, and the copies beside it. Every method blocks and raises OSError.

Copies are staged on the volume's file system, so that they become the volume by a rename. They are in a hidden
directory next to it, or inside it if it is a mount point. Every operation can be repeated after a crash.
Workloads may be able to write to both places, so nothing is changed through a symbolic link.
"""

import errno
import os
import shutil
import stat
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.runtime.bind_source_inspection import PLACEHOLDERS
from node.runtime.inode_marks import birth_ns, inode_generation
from orca.host import safe_paths
from orca.host.atomic_files import replace_file, sync_directory
from orca.host.safe_paths import Directory
from orca.model.volumes.storage import COPIES

MARKER_ATTRIBUTE: Final = "user.orca.files"
"""The extended attribute that says which tracked files Orca has sent to a directory."""
_INSTALLED: Final = "installed"
"""Holds the path, relative to its own directory, that the volume's files came from."""
_SEAL: Final = ".seal"
"""The suffix of the file next to a staged copy that says which refresh completed it, and whether it had data."""
_GIT_IGNORE: Final = ".gitignore"
"""Keeps `git add` from committing the data that is set aside next to a bind in a checkout."""
_MOUNT_POINTS_MAX: Final = 100
"""More empty entries than this are an app's data."""


class VolumeDirectory:
    """The directory or file at `path`. One that `must_exist` is left as an empty directory instead of being removed.

    The links in `path` are trusted, unless it `is_resolved`: then any link is new, and none is followed.
    """

    def __init__(self, path: str | Path, *, must_exist: bool = False, is_resolved: bool = False) -> None:
        self.path = Path(path if is_resolved else os.path.realpath(path))
        self._must_exist = must_exist
        self._is_beneath_mount = False

    def beneath_mount(self) -> VolumeDirectory:
        """Return the directory that a mount at this path hides. Only its copies can be used while that is there."""
        hidden = VolumeDirectory(self.path, must_exist=self._must_exist, is_resolved=True)
        hidden._is_beneath_mount = True
        return hidden

    def identity(self) -> str:
        """Return a value that is equal only for the very same file, or empty if there is none."""
        if not self.path.exists():
            return ""
        info = self.path.stat()
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        return f"{boot}:{info.st_dev}:{info.st_ino}:{birth_ns(self.path)}:{inode_generation(self.path)}"

    def has_data(self) -> bool:
        """Return whether it holds anything but placeholders."""
        if not self.path.is_dir():
            return self.path.exists() and self.path.stat().st_size > 0
        with os.scandir(self.path) as entries:
            return any(one.name not in PLACEHOLDERS for one in entries)

    def has_contents(self) -> bool:
        """Return whether it holds more than mount points: the empty files and directories of mounts inside it.

        Docker makes those whenever it opens a container's files, even if the container never starts.
        """
        pending = [self.path] if self.has_data() else []
        for _ in range(_MOUNT_POINTS_MAX):
            if not pending:
                return False
            path = pending.pop()
            try:
                found = path.lstat()
                if stat.S_ISDIR(found.st_mode):
                    pending += (child for child in path.iterdir() if child.name != COPIES)
                elif found.st_size or not stat.S_ISREG(found.st_mode):
                    return True
            except FileNotFoundError:  # an app is working in it
                return True
        return True

    def last_change_ms(self) -> int | None:
        """Return the newest change time of the data, which programs cannot set; None without data."""
        if not self.has_data():
            return None
        newest_ns, pending = 0, [self.path]
        while pending:
            path = pending.pop()
            found = path.lstat()
            newest_ns = max(newest_ns, found.st_ctime_ns)
            if stat.S_ISDIR(found.st_mode):
                pending += (one for one in path.iterdir() if one.name != COPIES)
        return -(-newest_ns // 1_000_000)

    def has_copies(self) -> bool:
        """Return whether anything is staged or set aside."""
        return self._copies().exists()

    def stage(self, transfer: str, generation: str) -> Path:
        """Create the directory for one copy, if needed, and return it."""
        staged = self._make_copies() / transfer / generation
        Directory(staged, create=0o777).close()
        return staged

    def seal(self, transfer: str, generation: str, token: str) -> None:
        """Mark a staged copy as complete, so that no other directory in its place can pass for it."""
        staged = self._in_copies(transfer, generation)
        if not staged.exists():
            raise FileNotFoundError(errno.ENOENT, "the copy has been deleted", str(staged))
        _write(staged.with_suffix(_SEAL), f"{token} {VolumeDirectory(staged).has_data()}".encode())

    def has_copy(self, transfer: str, generation: str, token: str) -> bool:
        """Return whether the copy that was sealed with `token` is still there. Older releases sealed none."""
        files = self._files_of_copy(transfer, generation)
        if not token or not files.path.exists():
            return files.path.exists()
        try:
            seal = (self._copies() / transfer / generation).with_suffix(_SEAL).read_bytes()
        except FileNotFoundError:
            return False
        return seal in {f"{token} False".encode(), f"{token} {files.has_data()}".encode()}

    def copy_has_data(self, transfer: str, generation: str) -> bool:
        """Return whether a copy holds anything but placeholders."""
        return self._files_of_copy(transfer, generation).has_data()

    def _files_of_copy(self, transfer: str, generation: str) -> VolumeDirectory:
        staged = VolumeDirectory(self._in_copies(transfer, generation))
        is_installed = (self._copies() / transfer / _INSTALLED).exists() and not staged.has_data()
        return self if is_installed else staged

    def install(self, transfer: str, generation: str, *, file: str = "") -> None:
        """Make a staged copy, or the one `file` in it, the volume. Never replaces data."""
        marker, staged = self._in_copies(transfer, _INSTALLED), self._in_copies(transfer, generation, file)
        if not marker.exists():
            if not staged.exists():
                raise FileNotFoundError(errno.ENOENT, "the copy has been deleted", str(staged))
            if self.has_data():
                raise FileExistsError(errno.EEXIST, "it already has files", str(self.path))
            _write(marker, os.fsencode(staged.relative_to(marker.parent)))
        _move(staged, self.path, replaces_metadata=True)
        sync_file_system(self.path)

    def uninstall(self, transfer: str) -> None:
        """Undo an `install`, if there was one."""
        marker = self._in_copies(transfer, _INSTALLED)
        if marker.exists():
            staged = self._in_copies(transfer, os.fsdecode(marker.read_bytes()))
            if self.has_data() or not staged.exists():
                _move(self.path, staged, replaces_metadata=False)
            sync_file_system(marker)
            safe_paths.remove(marker)
            sync_file_system(marker.parent)
        self._restore_directory()

    def set_aside(self, transfer: str) -> str:
        """Move the data out of the volume and return its new path; empty if there is no data."""
        aside = self._in_copies(f"set-aside-{transfer}")
        if self.has_data():
            copies = self._make_copies()
            with suppress(OSError):  # the move needs no free space
                _write(copies / _GIT_IGNORE, b"*\n")
            _move(self.path, aside, replaces_metadata=False)
            sync_file_system(aside)
        self._restore_directory()
        return str(aside) if aside.exists() else ""

    def delete(self) -> None:
        """Delete the data, but not the copies."""
        for entry in list(self.path.iterdir()) if self.path.is_dir() else ():
            if entry.name != COPIES:
                safe_paths.remove(entry)

    def delete_copy(self, transfer: str, *, is_set_aside: bool = False) -> None:
        """Delete what a transfer staged or set aside, also before something was mounted at the path."""
        if not self._is_beneath_mount and self.path.name:
            self.beneath_mount().delete_copy(transfer, is_set_aside=is_set_aside)
        copies = self._copies()
        if copies.exists():
            safe_paths.remove(self._make_copies() / (f"set-aside-{transfer}" if is_set_aside else transfer))
            with suppress(OSError):  # other copies remain
                if [one.name for one in copies.iterdir()] == [_GIT_IGNORE]:
                    safe_paths.remove(copies / _GIT_IGNORE)
                copies.rmdir()

    def _copies(self) -> Path:
        is_mount_point = self.path.is_dir() and _mount_id(self.path) != _mount_id(self.path.parent)
        is_inside = is_mount_point and not self._is_beneath_mount
        return self.path / COPIES if is_inside else self.path.with_name(f".{self.path.name}{COPIES}")

    def _in_copies(self, *names: str) -> Path:
        """Return a path among the copies. Raises PermissionError if it has a link or leads elsewhere."""
        copies = self._copies()
        path = copies.joinpath(*names)
        if not path.is_relative_to(copies) or os.path.realpath(path) != str(path):
            raise PermissionError(errno.EACCES, "it has been replaced by a symbolic link", str(path))
        return path

    def _make_copies(self) -> Path:
        copies = self._copies()
        with Directory(copies.parent, create=0o777) as parent, suppress(FileExistsError):
            os.mkdir(copies.name, 0o700, dir_fd=parent.descriptor)
        info = copies.lstat()
        if not stat.S_ISDIR(info.st_mode) or info.st_uid != os.geteuid():  # others may be able to write next to it
            raise PermissionError(errno.EACCES, "it is not a directory of the node's user", str(copies))
        return copies

    def _restore_directory(self) -> None:
        if self._must_exist:
            self.path.mkdir(mode=0o755, exist_ok=True)


def sync_file_system(path: Path) -> None:
    """Write everything that is cached for the file system of `path` to disk."""
    done = subprocess.run(["sync", "-f", str(path)], capture_output=True, check=False)  # noqa: S603, S607
    if done.returncode:
        raise OSError(errno.EIO, done.stderr.decode(errors="replace").strip())


def write_durably(path: Path, content: bytes) -> None:
    """Replace one of the node's own small files atomically, and return once the change is on disk."""
    _write(path.parent.resolve() / path.name, content)


def _write(path: Path, content: bytes) -> None:
    with Directory(path.parent) as parent:
        replace_file(parent.pinned / path.name, content, is_synced=True, draft_name=f"{path.name}.new")
        sync_directory(parent.pinned)


def _mount_id(directory: Path) -> str:
    """Unlike the device number, this also tells a bind mount from its parent."""
    descriptor = os.open(directory, os.O_PATH)
    try:
        lines = Path(f"/proc/self/fdinfo/{descriptor}").read_text().splitlines()
    finally:
        os.close(descriptor)
    return next(line for line in lines if line.startswith("mnt_id:"))


def _move(source: Path, target: Path, *, replaces_metadata: bool) -> None:
    """Rename `source`, if it exists, or else its entries: a mount point cannot be renamed or replaced."""
    if not source.exists():
        return
    with Directory(source.parent) as source_parent, Directory(target.parent) as target_parent:
        old, new = source_parent.pinned / source.name, target_parent.pinned / target.name
        if old.is_symlink() or new.is_symlink():
            link = source if old.is_symlink() else target
            raise PermissionError(errno.EACCES, "it has been replaced by a symbolic link", str(link))
        if new.exists() and new.is_dir() != old.is_dir():  # an empty placeholder of the wrong type
            (new.rmdir if new.is_dir() else new.unlink)()
        try:
            old.rename(new)
        except OSError as error:
            if error.errno not in {errno.EBUSY, errno.EINVAL, errno.EXDEV, errno.ENOTEMPTY} or not old.is_dir():
                raise OSError(error.errno, error.strerror, str(source)) from error
            _move_entries(source, target, replaces_metadata=replaces_metadata)
            with suppress(OSError):  # a mount point
                old.rmdir()


def _move_entries(source: Path, target: Path, *, replaces_metadata: bool) -> None:
    copies_metadata = replaces_metadata or not target.exists()
    with Directory(source) as old, Directory(target, create=0o777) as new:
        if copies_metadata:
            info = old.pinned.stat()
            os.chown(new.pinned, info.st_uid, info.st_gid)
            with suppress(OSError):  # it describes the files that are being replaced
                os.removexattr(new.pinned, MARKER_ATTRIBUTE)
            shutil.copystat(old.pinned, new.pinned)
        for entry in list(old.pinned.iterdir()):
            if entry.name != COPIES and (replaces_metadata or entry.name != "lost+found"):
                entry.rename(new.pinned / entry.name)
