"""`python -m tests.process.cluster.failing_disk FILE WORDS...`: `orca WORDS`, and the disk fails while FILE is there.

Every write of the log gets the error that a broken disk gives. Sound disks give none on request, and devices that
do (dm-error) are to be had on few computers.
"""

import errno
import os
import sys
from collections.abc import Callable
from pathlib import Path

from node.store.raft_log_store import FILE_NAME


def install(file: Path) -> None:
    """From now on `os.pwrite` fails for the log of Raft as long as `file` exists."""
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
