"""Store a backup file in a directory, or pipe it to an upload command."""

import os
import re
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final, NamedTuple

import structlog
import trio

from node.app_data.backups.thread_streams import unwrap_single_exception
from orca.client.backups import write_atomically
from orca.errors import NotAvailableError
from orca.host.child_processes import helper_process, kill_group, last_line
from orca.model.backups.views import BackupSection

_log = structlog.get_logger("orca.backup")
_STDERR_BYTES: Final = 2_000
_STDERR_DRAIN_S: Final = 1.0
_TIME: Final = r"\d{8}T\d{6}Z"


class StoredBackup(NamedTuple):
    """A stored backup: its location, its size and the older backups that were pruned."""

    place: str
    size_bytes: int
    removed: tuple[str, ...] = ()


class FileStorage:
    """The configured directory or command. It may hang (a network mount, for example) and is still retried."""

    def __init__(self, section: BackupSection) -> None:
        self._section = section
        # Hung threads must not exhaust the node's shared thread pool.
        self._limiter = trio.CapacityLimiter(2)

    async def store(self, prefix: str, time: str, chunks: AsyncIterator[bytes]) -> StoredBackup:
        """Store a backup and prune old ones with the same `prefix`. Raises OrcaError."""
        name = f"{prefix}-{time}.age"
        if self._section.command:
            size = await pipe_to_command(self._section.command, name, chunks)
            return StoredBackup(place=f"{self._section.command[0]}: {name}", size_bytes=size)
        path = Path(self._section.directory) / name
        size = await write_atomically(path, chunks, self._limiter)
        removed: tuple[str, ...] = ()
        try:
            removed = await trio.to_thread.run_sync(
                prune, path, prefix, self._section.keep, abandon_on_cancel=True, limiter=self._limiter
            )
        except OSError as error:
            _log.warning("failed to prune old backups", reason=str(error))
        return StoredBackup(place=str(path), size_bytes=size, removed=removed)


def prune(latest: Path, prefix: str, keep: int) -> tuple[str, ...]:
    """Delete all but the newest `keep` scheduled backups up to `latest`, and return the deleted paths. Blocks.

    The whole file name must match, so a file that a user copied or renamed is kept. Files with a later time do not
    count: after the clock was set back, they would push out every new backup, including `latest`.
    """
    pattern = re.compile(re.escape(prefix) + "-" + _TIME + r"\.age")
    made = sorted(path for path in latest.parent.iterdir() if pattern.fullmatch(path.name) and path <= latest)
    for old in made[:-keep]:
        old.unlink(missing_ok=True)
    return tuple(map(str, made[:-keep]))


async def pipe_to_command(command: tuple[str, ...], name: str, chunks: AsyncIterator[bytes]) -> int:
    """Pipe the backup into `command` and return the number of bytes written. Raises NotAvailableError."""
    stderr = bytearray()

    async def listen(stream: trio.abc.ReceiveStream) -> None:
        async for chunk in stream:
            stderr.extend(chunk)
            del stderr[:-_STDERR_BYTES]

    async with helper_process(
        command,
        start_error=lambda reason: NotAvailableError(f"cannot run {command[0]}: {reason}"),
        stop=kill_group,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        env={**os.environ, "ORCA_BACKUP_NAME": name},
        start_new_session=True,
    ) as process:
        assert process.stdin is not None, "stdin is a pipe"
        assert process.stderr is not None, "stderr is a pipe"
        with unwrap_single_exception():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(listen, process.stderr)
                size, is_whole = await _feed(process.stdin, chunks)
                code = await process.wait()
                # A leftover child process may keep stderr open forever.
                nursery.cancel_scope.deadline = trio.current_time() + _STDERR_DRAIN_S

    if code or not is_whole:
        early = "" if is_whole else " before reading all input"
        reason = last_line(bytes(stderr)) or "no output"
        raise NotAvailableError(f"{command[0]} exited with code {code}{early}: {reason}")
    return size


async def _feed(stdin: trio.abc.SendStream, chunks: AsyncIterator[bytes]) -> tuple[int, bool]:
    """Return the bytes written and whether that was all. Stdin is closed only after a complete file."""
    size = 0
    async for chunk in chunks:
        try:
            await stdin.send_all(chunk)
        except trio.BrokenResourceError:
            return size, False
        size += len(chunk)
    await stdin.aclose()
    return size, True
