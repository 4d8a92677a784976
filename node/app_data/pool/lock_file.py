"""Keep a pool to one node. Two nodes in one pool would each take the other's data for leftovers."""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

import psutil

from node.core.host.system_calls import copy_descriptor_of
from orca.errors import ConflictError


def lock_pool(path: Path) -> int:
    """Lock the file or device at `path`, and return the descriptor that has the lock. Blocks. Raises ConflictError."""
    descriptor = _descriptor_of_predecessor(path)
    if descriptor is None:
        descriptor = os.open(path, os.O_RDONLY | os.O_CREAT, 0o600)

    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(descriptor)
        raise ConflictError(f"another node uses {path}; give each its own failover.pool") from error
    return descriptor


def _descriptor_of_predecessor(path: Path) -> int | None:
    """Return a descriptor that shares the lock of the previous daemon, if a child of this process still has that.

    A reload leaves such a child to finish its connections. It never touches the pool, and waiting for it would make the
    owner's projects fail over.
    """
    wanted = path.resolve()
    for child in psutil.Process().children():
        with suppress(OSError):  # it has exited
            for link in Path(f"/proc/{child.pid}/fd").iterdir():
                with suppress(FileNotFoundError):  # it has closed a connection
                    if link.readlink() == wanted:
                        return copy_descriptor_of(child.pid, int(link.name))
    return None
