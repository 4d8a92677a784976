"""`python -m tests.process.cluster.failing_disk FILE ARGS`: Orca with a disk that fails while FILE exists.

Every write to the Raft log fails with EIO. Few hosts have a device that can do this on demand (dm-error).
"""

import errno
import os
import sys
from collections.abc import Callable
from pathlib import Path

from node.store.raft_log_store import FILE_NAME


def install(file: Path) -> None:
    """Make `os.pwrite` fail for the Raft log while `file` exists."""
    real: Callable[[int, bytes, int], int] = os.pwrite

    def pwrite(fd: int, data: bytes, place: int) -> int:
        if file.exists() and FILE_NAME in Path(f"/proc/self/fd/{fd}").readlink().name:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return real(fd, data, place)

    os.pwrite = pwrite  # type: ignore[assignment]


if __name__ == "__main__":
    install(Path(sys.argv.pop(1)))
    from orca.cli.main import main

    main()
