"""Run the process that writes a standby's snapshots."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import trio

from node.app_data.pool.file_system import Pool
from node.app_data.replication.send_stream import writer_process
from node.app_data.replication.send_stream.resident_process import ResidentProcess


class SnapshotWriter:
    """Writes one snapshot at a time into `directory`, while `run` runs.

    That takes a process because only a process can be confined to a directory, or killed in the middle of a snapshot.
    """

    def __init__(self, pool: Pool, directory: Path) -> None:
        self._pool = pool
        self._process = ResidentProcess(writer_process.__name__, str(directory))

    async def run(self) -> None:
        """Run until cancelled."""
        await self._process.run()

    async def write(self, next_chunk: Callable[[], Awaitable[bytes]]) -> None:
        """Create the snapshot of a stream, which ends with an empty chunk. It is not synced yet. Raises OrcaError."""
        async with self._process.using() as pipes:
            with suppress(trio.BrokenResourceError):  # the process has failed, and says why
                await self._feed(pipes.stdin, next_chunk)
            with self._pool.writing():
                response = await pipes.stdout.receive_some()
            if response != writer_process.DONE:
                raise await pipes.failure("writing the snapshot")

    async def _feed(self, pipe: trio.abc.SendStream, next_chunk: Callable[[], Awaitable[bytes]]) -> None:
        while True:
            chunk = await next_chunk()
            with self._pool.writing():
                await pipe.send_all(len(chunk).to_bytes(writer_process.LENGTH_BYTES, "little") + chunk)
            if not chunk:
                return
