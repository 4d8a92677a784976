"""The private directory of a build. Blocks; call from a thread."""

import fcntl
import os
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from orca.host import safe_paths

_PREFIX: Final = "orca-buildkit-"
_LOCK_GRACE_S: Final = 60.0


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
