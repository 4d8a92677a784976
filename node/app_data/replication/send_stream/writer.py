"""Run the process that writes a standby's snapshots."""

import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final

import trio

from node.app_data.pool import btrfs
from node.app_data.pool.file_system import Pool
from node.app_data.replication.send_stream import writer_process
from node.app_data.volumes.transfer.rsync import child_process, enlarge_buffer, read_start
from orca.errors import ConflictError

IDLE_S: Final = 300.0
"""How long an unused process stays. Starting one for each snapshot would delay every held response."""


class SnapshotWriter:
    """Writes one snapshot at a time into `directory`, while `run` runs.

    That takes a process because only a process can be confined to a directory, or killed in the middle of a snapshot.
    """

    def __init__(self, pool: Pool, directory: Path) -> None:
        self._pool = pool
        self._directory = directory
        self._process: trio.Process | None = None
        self._process_lifetime = AsyncExitStack()
        self._lock = trio.Lock()
        self._used_at = 0.0

    async def run(self) -> None:
        """Run until cancelled, and end the process while it is not needed."""
        try:
            while True:
                await trio.sleep(IDLE_S)
                async with self._lock:
                    if trio.current_time() - self._used_at >= IDLE_S:
                        await self._stop()
        finally:
            await self._stop()

    async def write(self, next_chunk: Callable[[], Awaitable[bytes]]) -> None:
        """Create the snapshot of a stream, which ends with an empty chunk. It is not synced yet. Raises OrcaError."""
        async with self._lock:
            try:
                await self._write(await self._running_process(), next_chunk)
            except BaseException:
                # The process would take the next stream for the rest of this one.
                await self._stop()
                raise
            self._used_at = trio.current_time()

    async def _write(self, process: trio.Process, next_chunk: Callable[[], Awaitable[bytes]]) -> None:
        assert process.stdin is not None, "it is a pipe"
        assert process.stdout is not None, "it is a pipe"
        try:
            with suppress(trio.BrokenResourceError):  # the process has failed, and says why
                await self._feed(process.stdin, next_chunk)
            with self._pool.writing():
                if await process.stdout.receive_some() == writer_process.DONE:
                    return
            errors = bytearray()
            await read_start(process.stderr, errors)
        except trio.ClosedResourceError as error:
            raise ConflictError("it is closing its copy") from error
        raise btrfs.failure("writing the snapshot", bytes(errors))

    async def _feed(self, pipe: trio.abc.SendStream, next_chunk: Callable[[], Awaitable[bytes]]) -> None:
        while True:
            chunk = await next_chunk()
            with self._pool.writing():
                await pipe.send_all(len(chunk).to_bytes(writer_process.LENGTH_BYTES, "little") + chunk)
            if not chunk:
                return

    async def _running_process(self) -> trio.Process:
        if self._process is not None and self._process.poll() is None:
            return self._process
        await self._stop()

        command = [sys.executable, "-P", "-m", writer_process.__name__, str(self._directory)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self._process = await self._process_lifetime.enter_async_context(child_process(command, **pipes))
        assert isinstance(self._process.stdin, trio.lowlevel.FdStream), "it is a pipe"
        enlarge_buffer(self._process.stdin.fileno())
        return self._process

    async def _stop(self) -> None:
        self._process = None
        await self._process_lifetime.aclose()
