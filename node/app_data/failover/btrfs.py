"""Ask the kernel about btrfs subvolumes, and run the programs that change them.

The plain functions block and raise OSError. The asynchronous ones raise ConflictError.
"""

import ctypes
import errno
import fcntl
import os
import re
import struct
import subprocess
import uuid
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import trio

from orca.errors import ConflictError
from orca.model.units import WallMs

PROGRAM_PATH: Final = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
ENVIRONMENT: Final = {"PATH": PROGRAM_PATH}
_FS_INFO: Final = 0x8400941F
_GET_SUBVOL_INFO: Final = 0x81F8943C
_GET_SUBVOL_ROOTREF: Final = 0xD000943D
_WORKING_DIRECTORY: Final = -100
_RENAME_EXCHANGE: Final = 2
_EXTENT: Final = re.compile(rb"update_extent .* len=(\d+)$")
_CHANGE_BYTES: Final = 100
"""About the metadata of any other change."""
_libc: Final = ctypes.CDLL(None, use_errno=True)


class Subvolume(NamedTuple):
    """`changed_in` and `created_in` are transaction numbers. Dirty pages count as a change only once written.

    A snapshot has the `id` of the subvolume that it was taken of as its `parent`.
    """

    id: bytes
    parent: bytes

    changed_in: int
    created_in: int
    changed_at_ms: WallMs
    is_read_only: bool
    is_received: bool


@contextmanager
def opened(directory: Path) -> Generator[int, None, None]:
    """Yield a descriptor of `directory`."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _query(directory: Path, request: int) -> bytearray:
    result = bytearray(request >> 16 & 0x3FFF)
    with opened(directory) as descriptor:
        fcntl.ioctl(descriptor, request, result)
    return result


def describe(subvolume: Path) -> Subvolume:
    """Return the state of a subvolume."""
    info = _query(subvolume, _GET_SUBVOL_INFO)
    flags, own, parent, received = struct.unpack_from("=Q16s16s16s", info, 288)
    changed_in, created_in, seconds, nanoseconds = struct.unpack_from("=QQ16xQI", info, 344)
    changed_at_ms = WallMs(seconds * 1000 + nanoseconds // 1_000_000)
    return Subvolume(
        own, parent, changed_in, created_in, changed_at_ms, is_read_only=bool(flags & 1), is_received=any(received)
    )


def has_nested_subvolumes(subvolume: Path) -> bool:
    """Return whether it contains others, which a snapshot leaves out."""
    try:
        return _query(subvolume, _GET_SUBVOL_ROOTREF)[4088] > 0
    except OSError as error:
        if error.errno == errno.EOVERFLOW:
            return True
        raise


def sysfs_directory(directory: Path) -> Path | None:
    """Return where the kernel describes the file system of `directory`; None unless that is btrfs."""
    try:
        info = _query(directory, _FS_INFO)
    except OSError as error:
        if error.errno in {errno.ENOTTY, errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP}:
            return None
        raise
    return Path("/sys/fs/btrfs", str(uuid.UUID(bytes=bytes(info[16:32]))))


def sync(descriptor: int) -> None:
    """Write the whole file system to disk. Fails if a write has failed since `descriptor` was opened."""
    if _libc.syncfs(descriptor):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def exchange(first: Path, second: Path) -> None:
    """Swap two subvolumes in one step, which a crash either completes or undoes."""
    if _libc.renameat2(_WORKING_DIRECTORY, bytes(first), _WORKING_DIRECTORY, bytes(second), _RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(second))


def bytes_only_in(snapshot: Path, other: Path) -> int:
    """Estimate the data that `snapshot` has and `other` lacks. This reads no data, and skips what they share."""
    pipe, quiet = subprocess.PIPE, subprocess.DEVNULL
    send, dump = ["btrfs", "send", "--no-data", "-p", str(other), str(snapshot)], ["btrfs", "receive", "--dump"]
    with (
        subprocess.Popen(send, stdout=pipe, stderr=quiet, env=ENVIRONMENT) as sender,  # noqa: S603 - our own paths
        subprocess.Popen(dump, stdin=sender.stdout, stdout=pipe, stderr=quiet, env=ENVIRONMENT) as reader,  # noqa: S603
    ):
        total = sum(int(found[1]) if (found := _EXTENT.match(line)) else _CHANGE_BYTES for line in reader.stdout or ())
        for _ in sender.stdout or ():  # the reader exits before the last bytes, and closing the pipe would kill `send`
            pass
    if sender.returncode or reader.returncode:
        raise OSError(errno.EIO, "cannot compare two snapshots", str(snapshot))
    return total


async def run(*command: str | Path) -> str:
    """Run a program and return its output."""
    try:
        done = await trio.run_process(
            list(map(str, command)),
            stdin=subprocess.DEVNULL,
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            env=ENVIRONMENT,
        )
    except OSError as error:
        raise ConflictError(f"cannot run {command[0]}: {error.strerror}") from error
    if done.returncode:
        raise failure(str(command[0]), done.stderr)
    return done.stdout.decode(errors="replace")


def failure(program: str, errors: bytes) -> ConflictError:
    """Return the error of a program that has failed."""
    lines = errors.decode(errors="replace").splitlines() or ["no reason given"]
    reason = next((line for line in lines if line.startswith("ERROR: ")), lines[0]).removeprefix("ERROR: ")
    return ConflictError(f"{program} failed: {reason[:300]}")
