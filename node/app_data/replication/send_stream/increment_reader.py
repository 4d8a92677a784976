"""Run the process that takes the owner's snapshots while a response waits."""

import json
from contextlib import suppress
from pathlib import Path

import trio

from node.app_data.replication.send_stream import increment_process
from node.app_data.replication.send_stream.resident_process import Pipes, ResidentProcess


class IncrementReader:
    """Takes a snapshot and reads its whole stream in one step, while `run` runs.

    That takes a process because a call to a hung disk cannot be interrupted, and must not keep the daemon from exiting.
    """

    def __init__(self) -> None:
        self._process = ResidentProcess(increment_process.__name__)

    async def run(self) -> None:
        """Run until cancelled."""
        await self._process.run()

    async def take_snapshot(self, live: Path, snapshot: Path, parent: Path) -> bytes:
        """Create `snapshot`, and return the compressed stream from `parent`; nothing if that is too long."""
        request = json.dumps([str(live), str(snapshot), str(parent)]) + "\n"
        async with self._process.using() as pipes:
            with suppress(trio.BrokenResourceError):  # the process has failed, and says why
                await pipes.stdin.send_all(request.encode())
            length = await _read_exactly(pipes, increment_process.LENGTH_BYTES)
            return await _read_exactly(pipes, int.from_bytes(length, "little"))


async def _read_exactly(pipes: Pipes, size_bytes: int) -> bytes:
    received = bytearray()
    while len(received) < size_bytes:
        chunk = await pipes.stdout.receive_some(size_bytes - len(received))
        if not chunk:
            raise await pipes.failure("btrfs")
        received += chunk
    return bytes(received)
