"""Linux system calls that some builds of Python do not offer.

Python includes a call only if the C library that it was built against has it. Portable builds, such as conda-forge's,
are built against a very old one. These functions always use the host's C library, so every build runs the same code.
"""

import ctypes
import os
import struct
from pathlib import Path
from typing import Final

_MFD_CLOEXEC: Final = 0x1
_RWF_APPEND: Final = 0x10
_PUNCH_HOLE_AND_KEEP_SIZE: Final = 0x2 | 0x1
_SYS_OPEN_TREE: Final = 428
_OPEN_TREE_CLONE: Final = 0x1
_WORKING_DIRECTORY: Final = -100
_SYS_PIDFD_OPEN: Final = 434
_SYS_PIDFD_GETFD: Final = 438
_libc: Final = ctypes.CDLL(None, use_errno=True)


class _IoVector(ctypes.Structure):
    """C's `struct iovec`."""

    _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


def create_memory_file(name: str) -> int:
    """Create a file that is on no disk and return its descriptor, as `os.memfd_create` does. Raises OSError.

    Child processes do not inherit the descriptor. `name` is only a label, which appears in /proc.
    """
    return _checked(_libc.memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def append_atomically(descriptor: int, content: bytes) -> int:
    """Write at the end of a file, even if it is open without O_APPEND. Return the bytes written. Raises OSError."""
    vector = _IoVector(content, len(content))
    ignored_offset = ctypes.c_long(0)
    return _checked(_libc.pwritev2(descriptor, ctypes.byref(vector), 1, ignored_offset, _RWF_APPEND))


def copy_range(source: int, source_offset: int, target: int, target_offset: int, length: int) -> int:
    """Copy up to `length` bytes between files, as `os.copy_file_range` does, and return how many. Raises OSError."""
    source_position = ctypes.byref(ctypes.c_int64(source_offset))
    target_position = ctypes.byref(ctypes.c_int64(target_offset))
    # ctypes takes the result for a C `int`, so it must stay below 2 GiB.
    count = ctypes.c_size_t(min(length, 2**30))
    return _checked(_libc.copy_file_range(source, source_position, target, target_position, count, 0))


def punch_hole(descriptor: int, offset: int, length: int) -> None:
    """Free a range of a file, which then reads as zeros. The file keeps its size. Raises OSError."""
    _checked(_libc.fallocate(descriptor, _PUNCH_HOLE_AND_KEEP_SIZE, ctypes.c_int64(offset), ctypes.c_int64(length)))


def copy_descriptor_of(pid: int, descriptor: int) -> int:
    """Return a duplicate of another process's descriptor. Child processes do not inherit it. Raises OSError."""
    process = _checked(_libc.syscall(_SYS_PIDFD_OPEN, pid, 0))
    try:
        return _checked(_libc.syscall(_SYS_PIDFD_GETFD, process, descriptor, 0))
    finally:
        os.close(process)


def open_inotify() -> int:
    """Return the descriptor of a new inotify instance. Child processes do not inherit it. Raises OSError."""
    return _checked(_libc.inotify_init1(os.O_CLOEXEC))


def add_inotify_watch(descriptor: int, path: Path, mask: int) -> int:
    """Watch `path` for the events in `mask`, and return the number that those events carry. Raises OSError."""
    return _checked(_libc.inotify_add_watch(descriptor, os.fsencode(path), ctypes.c_uint32(mask)))


def open_fanotify(flags: int, file_flags: int) -> int:
    """Return the descriptor of a new fanotify group, whose events open files with `file_flags`. Raises OSError."""
    return _checked(_libc.fanotify_init(flags, file_flags))


def mark_fanotify(descriptor: int, flags: int, mask: int, path: Path) -> None:
    """Change which events a fanotify group gets for `path`. Raises OSError."""
    _checked(_libc.fanotify_mark(descriptor, flags, ctypes.c_uint64(mask), _WORKING_DIRECTORY, os.fsencode(path)))


def open_without_mounts(directory: Path) -> int:
    """Return a descriptor of `directory` as it is beneath the mounts inside it. Raises OSError."""
    flags = _OPEN_TREE_CLONE | os.O_CLOEXEC
    return _checked(_libc.syscall(_SYS_OPEN_TREE, _WORKING_DIRECTORY, os.fsencode(directory), flags))


def open_by_handle(mount: int, handle_type: int, handle: bytes, flags: int) -> int:
    """Open the file with `handle` in the file system of the descriptor `mount`. Raises OSError."""
    encoded = struct.pack("=Ii", len(handle), handle_type) + handle
    return _checked(_libc.open_by_handle_at(mount, encoded, flags | os.O_CLOEXEC))


def sync_file_system_of(descriptor: int) -> None:
    """Write a whole file system to disk. Raises OSError, also if a write has failed since `descriptor` was opened."""
    _checked(_libc.syncfs(descriptor))


def current_cpu() -> int:
    """Return the number of the CPU that runs this thread. Raises OSError."""
    return _checked(_libc.sched_getcpu())


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
