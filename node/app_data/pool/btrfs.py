"""Work on a whole btrfs file system, and run the programs that manage it.

The plain functions block and raise OSError. The asynchronous ones raise ConflictError.
"""

import ctypes
import errno
import os
import re
import subprocess
import uuid
from pathlib import Path
from typing import Final

from node.app_data.pool.subvolumes import query
from orca.errors import ConflictError
from orca.host.child_processes import run_program

PROGRAM_PATH: Final = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
ENVIRONMENT: Final = {"PATH": PROGRAM_PATH}
_FS_INFO: Final = 0x8400941F
_WORKING_DIRECTORY: Final = -100
_RENAME_EXCHANGE: Final = 2
_EXTENT: Final = re.compile(rb"update_extent .* len=(\d+)$")
_CHANGE_BYTES: Final = 100
"""About the metadata of any other change."""
_libc: Final = ctypes.CDLL(None, use_errno=True)


def sysfs_directory(directory: Path) -> Path | None:
    """Return where the kernel describes the file system of `directory`; None unless that is btrfs."""
    try:
        info = query(directory, _FS_INFO)
    except OSError as error:
        if error.errno in {errno.ENOTTY, errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP}:
            return None
        raise
    return Path("/sys/fs/btrfs", str(uuid.UUID(bytes=bytes(info[16:32]))))


def exchange(first: Path, second: Path) -> None:
    """Swap two subvolumes in one step, which a crash either completes or undoes."""
    if _libc.renameat2(_WORKING_DIRECTORY, bytes(first), _WORKING_DIRECTORY, bytes(second), _RENAME_EXCHANGE):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(second))


def bytes_only_in(snapshot: Path, other: Path) -> int:
    """Estimate the data that `snapshot` has and `other` lacks. This reads no data, and skips what they share."""
    pipe = subprocess.PIPE
    quiet = subprocess.DEVNULL
    send = ["btrfs", "send", "--no-data", "-p", str(other), str(snapshot)]
    dump = ["btrfs", "receive", "--dump"]
    with (
        subprocess.Popen(send, stdout=pipe, stderr=quiet, env=ENVIRONMENT) as sender,  # noqa: S603 - our own paths
        subprocess.Popen(dump, stdin=sender.stdout, stdout=pipe, stderr=quiet, env=ENVIRONMENT) as reader,  # noqa: S603
    ):
        total = 0
        for line in reader.stdout or ():
            extent = _EXTENT.match(line)
            total += int(extent[1]) if extent else _CHANGE_BYTES
        for _ in sender.stdout or ():  # the reader exits before the last bytes, and closing the pipe would kill `send`
            pass
    if sender.returncode or reader.returncode:
        raise OSError(errno.EIO, "cannot compare two snapshots", str(snapshot))
    return total


async def run(*command: str | Path) -> str:
    """Run a program and return its output."""
    try:
        done = await run_program(list(map(str, command)), stdin=subprocess.DEVNULL, env=ENVIRONMENT)
    except OSError as error:
        raise ConflictError(f"cannot run {command[0]}: {error.strerror}") from error
    if done.returncode:
        raise failure(str(command[0]), done.stderr)
    return done.stdout.decode(errors="replace")


def failure(program: str, errors: bytes) -> ConflictError:
    """Return the error of a program that has failed."""
    lines = errors.decode(errors="replace").splitlines() or ["no reason given"]
    if lines[0].startswith("Traceback"):  # one of Orca's own programs has crashed
        lines.reverse()
    reason = next((line for line in lines if line.startswith("ERROR: ")), lines[0]).removeprefix("ERROR: ")
    return ConflictError(f"{program} failed: {reason[:300]}")
