"""Read the properties of an inode that a later one with the same number cannot have. Every function blocks."""

import ctypes
import fcntl
import functools
import os
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Final

_AT_FDCWD: Final = -100
_STATX_BTIME: Final = 0x800
_STATX_BYTES: Final = 256
_STATX_BTIME_OFFSET: Final = 80
_FS_IOC_GETVERSION: Final = 0x80007601 | struct.calcsize("l") << 16


def birth_ns(path: Path) -> int:
    """Return when the inode was created, or 0 if the file system, the kernel or the C library does not say."""
    statx, result = _statx(), ctypes.create_string_buffer(_STATX_BYTES)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, result):
        return 0
    (mask,) = struct.unpack_from("I", result)
    seconds, nanoseconds = struct.unpack_from("qI", result, _STATX_BTIME_OFFSET)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0


def inode_generation(path: Path) -> int:
    """Return the number that tells apart the uses of an inode number, or 0 if there is none or it may not be read."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except OSError:
        return 0
    try:
        return int(struct.unpack_from("I", fcntl.ioctl(descriptor, _FS_IOC_GETVERSION, bytes(8)))[0])
    except OSError:
        return 0
    finally:
        os.close(descriptor)


@functools.cache
def _statx() -> Callable[..., int] | None:
    return getattr(ctypes.CDLL(None), "statx", None)
