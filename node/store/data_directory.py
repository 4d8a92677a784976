"""A node's data directory, locked by one process at a time."""

import fcntl
import os
import stat
from pathlib import Path
from types import TracebackType

from orca.errors import DataDirectoryLockedError, InvalidConfigError


class DataDirectory:
    """A directory that this process holds exclusively until `close` or exit.

    The kernel releases the flock however the process dies, so a leftover lock file is harmless.
    """

    def __init__(self, path: Path, lock_fd: int) -> None:
        self.path = path
        self._lock_fd: int | None = lock_fd

    @classmethod
    def open(cls, path: Path) -> DataDirectory:
        """Create the directory if needed, make it private and lock it.

        Raises `DataDirectoryLockedError` if another process holds it, or `InvalidConfigError` if it is inaccessible,
        owned by another user or shared by all users.
        """
        path = path.absolute()
        make_private_directory(path)
        lock_path = path / "lock"
        try:
            fd = os.open(lock_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        except OSError as error:
            raise InvalidConfigError(f"cannot open the lock file {lock_path}: {error.strerror}") from error
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
            os.close(fd)
            raise DataDirectoryLockedError(
                f"another node (process {holder}) is using the data directory {path}; stop it, or choose another "
                "directory with --data-dir"
            ) from error
        except OSError as error:
            os.close(fd)
            raise InvalidConfigError(f"cannot lock {lock_path}: {error.strerror}; use a local disk") from error
        os.fchmod(fd, 0o600)
        os.ftruncate(fd, 0)
        os.pwrite(fd, b"%d\n" % os.getpid(), 0)
        return cls(path, fd)

    @property
    def store_path(self) -> Path:
        """The directory of the LMDB environment."""
        return self.path / "store"

    @property
    def blobs_path(self) -> Path:
        """The directory of the blob store."""
        return self.path / "blobs"

    def close(self) -> None:
        """Release the lock. Idempotent."""
        if self._lock_fd is not None:
            os.close(self._lock_fd)
            self._lock_fd = None

    def __enter__(self) -> DataDirectory:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def make_private_directory(path: Path) -> None:
    """Create `path` and its parents if needed, and set its mode to 0700.

    Raises `InvalidConfigError` if that is not possible.
    """
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        found = path.stat()
    except FileExistsError as error:
        raise InvalidConfigError(f"{path} is a file, not a directory") from error
    except OSError as error:
        raise InvalidConfigError(f"cannot create the directory {path}: {error.strerror}") from error
    if found.st_uid != os.geteuid():
        raise InvalidConfigError(f"{path} is owned by user {found.st_uid}, but this process runs as {os.geteuid()}")
    if found.st_mode & stat.S_ISVTX:
        # Making a directory like /tmp private would lock out all other users.
        raise InvalidConfigError(f"{path} is shared by all users; use a dedicated directory such as {path}/orca")
    if stat.S_IMODE(found.st_mode) != 0o700:
        path.chmod(0o700)
