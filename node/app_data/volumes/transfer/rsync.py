"""Run rsync across a mesh stream: a read-only daemon on the source, and a client on the target."""

import fcntl
import os
import re
import shlex
import socket
import stat
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

import msgspec
import trio

from node.app_data.volumes.transfer.local_volumes import on_disk
from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import ConflictError, OrcaError
from orca.host.child_processes import helper_process, kill_group, run_program
from orca.host.safe_paths import Directory
from orca.model.volumes.storage import COPIES

CHUNK_BYTES: Final = 2**20
BULK_BYTES: Final = 32 * 1024
FILL_S: Final = 0.001
OUTPUT_BYTES_MAX: Final = 2_000
_OPTIONS: Final = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--numeric-ids", "--super"),
    *("--delete", "--modify-window=-1", "--timeout=600"),
    # An SELinux label belongs to its host. Any such filter replaces rsync's own one for `system.*`.
    *("--filter=-x security.selinux", "--filter=-x system.*"),
)
SPARSE_IN_PLACE_SINCE: Final = (3, 3, 0)
"""Earlier versions, given `--inplace --sparse`, keep the old bytes where a file now has zeros, and report success."""
_SO_SNDBUFFORCE: Final = 32
_CHANGED_MEANWHILE: Final = frozenset({23, 24})
_REMOTE_SHELL: Final = "import socket, sys; socket.send_fds(socket.socket(fileno=int(sys.argv[1])), [bytes(1)], [0, 1])"
"""rsync's remote shell. It hands its pipes to the node and exits, which saves copying the data once more."""
_CONFIG: Final = """\
log file = /dev/null
reverse lookup = no
[volume]
path = %ORCA_VOLUME%
read only = yes
numeric ids = yes
munge symlinks = no
"""
# A replica could replace a directory with a symbolic link to the host's files while it is being read.
_AS_ROOT: Final = "use chroot = yes\nuid = 0\ngid = 0\n"


class RsyncResult(msgspec.Struct, frozen=True, kw_only=True):
    """The exit status, and the beginning of the output."""

    code: int
    output: str
    errors: str

    @property
    def is_partial(self) -> bool:
        """Whether some files were skipped, as happens when they change while they are read."""
        return self.code in _CHANGED_MEANWHILE

    def error(self) -> ConflictError:
        """Return the failure, with rsync's first message."""
        return ConflictError(f"rsync failed: {next(iter(self.errors.splitlines()), f'exit status {self.code}')}")


async def installed_version() -> tuple[int, ...]:
    """Return the version of rsync, or (0,) if it states none. Raises ConflictError if rsync is missing."""
    try:
        done = await run_program(["rsync", "--version"], env=_environment())
    except OSError as error:
        raise ConflictError("rsync is not installed; install it on both nodes") from error
    found = re.match(rb"rsync +version v?(\d+)\.(\d+)\.(\d+)", done.stdout)
    return (0,) if found is None else tuple(map(int, found.groups()))


def write_options(versions: Sequence[tuple[int, ...]], *, is_in_place: bool, is_sparse: bool) -> tuple[str, ...]:
    """Return how the receiver writes files, given the versions of both sides."""
    if is_sparse and min(versions) < SPARSE_IN_PLACE_SINCE:
        return ("--sparse",)
    return (*(("--inplace",) if is_in_place else ()), *(("--sparse",) if is_sparse else ()))


async def has_holes(path: Path) -> bool:
    """Return whether `path` is or contains a sparse file.

    Only then is `--sparse` worth it: it doubles the receiver's CPU time, and also makes holes in preallocated files.
    """
    command = ["find", str(path), "-name", COPIES, "-prune", "-o", "-type", "f", "-size", "+4k", "-printf", "%S "]
    async with child_process(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=_environment()) as find:
        assert find.stdout is not None, "it is a pipe"
        rest = b""
        async for chunk in find.stdout:
            *shares, rest = (rest + chunk).split(b" ")
            if any(float(one) < 1 for one in shares):
                return True
    return False


def _environment() -> dict[str, str]:
    """Leave out the locale, and the variables that configure rsync."""
    return {"PATH": os.environ.get("PATH", os.defpath)}


async def serve(frames: FrameStream, directory: Path) -> None:
    """Let the peer's client read `directory`."""
    with await on_disk(Directory, directory) as opened, await on_disk(_write_config) as config:
        async with child_process(
            ["rsync", "--server", "--daemon", f"--config={config.name}", "."],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=(opened.descriptor,),
            env={**_environment(), "ORCA_VOLUME": str(opened.pinned)},
        ) as daemon:
            assert isinstance(daemon.stdout, trio.lowlevel.FdStream), "it is a pipe"
            assert daemon.stdin is not None, "it is a pipe"
            enlarge_buffer(daemon.stdout.fileno())
            await run_together(partial(_send, daemon.stdout, frames), partial(_receive, frames, daemon.stdin, len))


def _write_config() -> IO[bytes]:
    config = tempfile.NamedTemporaryFile(buffering=0, prefix="orca-rsyncd-")  # noqa: SIM115 - closed by the caller
    config.write((_CONFIG + (_AS_ROOT if os.geteuid() == 0 else "use chroot = no\n")).encode())
    return config


async def pull(
    frames: FrameStream, into: Path, options: Sequence[str], *, file: str, on_data: Callable[[bytes], object]
) -> RsyncResult:
    """Make `into` equal to the directory that the peer serves, or to its one `file`."""
    opened = await on_disk(Directory, into)
    ours, theirs = socket.socketpair()
    shell = shlex.join((sys.executable, "-I", "-S", "-c", _REMOTE_SHELL, str(theirs.fileno())))
    command = ["rsync", *_OPTIONS, *options, *_filters(file), f"--rsh={shell}", "source::volume/", "./"]
    output, errors = bytearray(), bytearray()
    with opened, ours, theirs:
        async with child_process(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            pass_fds=(theirs.fileno(),),
            cwd=opened.pinned,
            env=_environment(),
        ) as client:
            theirs.close()
            await trio.lowlevel.wait_readable(ours)
            pipes = socket.recv_fds(ours, 1, 2, socket.MSG_CMSG_CLOEXEC)[1]
            if not pipes:
                await read_start(client.stderr, errors)
                raise RsyncResult(code=await client.wait(), output="", errors=errors.decode(errors="replace")).error()
            enlarge_buffer(pipes[1])
            async with trio.lowlevel.FdStream(pipes[0]) as sent, trio.lowlevel.FdStream(pipes[1]) as received:
                await run_together(
                    partial(_send, sent, frames),
                    partial(_receive, frames, received, on_data),
                    partial(read_start, client.stdout, output),
                    partial(read_start, client.stderr, errors),
                )
            code = await client.wait()
    return RsyncResult(code=code, output=output.decode(errors="replace"), errors=errors.decode(errors="replace"))


async def copy_locally(directory: Path, into: Path, options: Sequence[str], *, file: str) -> RsyncResult:
    """Make `into` equal to a directory on this host, or to its one `file`. It is read as it would be for a peer."""
    output, errors = bytearray(), bytearray()
    with (
        await on_disk(Directory, directory) as source,
        await on_disk(Directory, into) as target,
        await on_disk(_write_config) as config,
    ):
        daemon = shlex.join(("exec", "rsync", "--server", "--daemon", f"--config={config.name}", "."))
        shell = f"--rsh={shlex.join(('sh', '-c', daemon))}"
        async with child_process(
            # The lock makes it wait for an rsync that has outlived the previous daemon.
            ["flock", ".", "rsync", *_OPTIONS, *options, *_filters(file), shell, "source::volume/", "./"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            pass_fds=(source.descriptor,),
            cwd=target.pinned,
            env={**_environment(), "ORCA_VOLUME": str(source.pinned)},
        ) as client:
            await run_together(partial(read_start, client.stdout, output), partial(read_start, client.stderr, errors))
            code = await client.wait()
    return RsyncResult(code=code, output=output.decode(errors="replace"), errors=errors.decode(errors="replace"))


def _filters(file: str) -> tuple[str, ...]:
    escaped = re.sub(r"([*?[\\])", r"\\\1", file) if re.search(r"[*?[]", file) else file
    return (f"--include=/{escaped}", "--exclude=*", "--omit-dir-times") if file else (f"--exclude=/{COPIES}",)


def child_process(command: Sequence[str], **options: Any) -> AbstractAsyncContextManager[trio.Process]:
    """Run a program for the duration of the block, and then kill it with its children. Raises ConflictError."""
    inherited = {"stdin": None, "stdout": None, "stderr": None}
    return helper_process(
        command,
        start_error=lambda reason: ConflictError(f"cannot run {command[0]}: {reason}"),
        stop=kill_group,
        start_new_session=True,
        **(inherited | options),
    )


def enlarge_buffer(descriptor: int) -> None:
    """Let a pipe or socket buffer a whole chunk, if the kernel allows that."""
    with suppress(OSError):
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, CHUNK_BYTES)
            return  # `fromfd` would fail, and leak a descriptor that keeps the pipe open
        with socket.fromfd(descriptor, socket.AF_UNIX, socket.SOCK_STREAM) as duplicate:
            duplicate.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, CHUNK_BYTES)


async def run_together(*tasks: Callable[[], Awaitable[None]]) -> None:
    """Run `tasks` concurrently, and raise the first error by itself."""
    errors: list[OrcaError] = []

    async def run(task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except OrcaError as error:  # in a group with a cancellation, it would pass every handler and stop the node
            errors.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(run, task)
    if errors:
        raise errors[0]


async def _send(pipe: trio.abc.ReceiveStream, frames: FrameStream) -> None:
    with suppress(trio.BrokenResourceError):  # rsync has exited, and its peer will report that
        while chunk := await pipe.receive_some(CHUNK_BYTES):
            await frames.send((bytes(chunk),))
            if BULK_BYTES <= len(chunk) < CHUNK_BYTES // 2:
                await trio.sleep(FILL_S)  # let the pipe fill: each chunk has a fixed cost
    await frames.send((b"",))


async def _receive(frames: FrameStream, pipe: trio.abc.SendStream, on_data: Callable[[bytes], object]) -> None:
    while chunk := await frames.receive():
        on_data(chunk)
        with suppress(trio.BrokenResourceError):
            await pipe.send_all(chunk)
    await pipe.aclose()


async def read_start(pipe: trio.abc.ReceiveStream | None, start: bytearray) -> None:
    """Read `pipe` to its end, and keep the beginning in `start`."""
    assert pipe is not None, "the output is captured"
    async for chunk in pipe:
        start += chunk[: OUTPUT_BYTES_MAX - len(start)]
