"""Run the process that makes the owner's patches and takes its snapshots while a response waits."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
import trio

from node.app_data.replication import increment_process
from node.app_data.replication.increment_process import RESPONSE_HEADER, MakePatch, TakeSnapshot
from node.app_data.replication.send_stream.resident_process import Pipes, ResidentProcess


class PatchStream(NamedTuple):
    """The compressed commands that lead to the live data as of `transaction`."""

    transaction: int
    stream: bytes


class IncrementReader:
    """Makes a patch, or takes a snapshot and reads its whole stream, while `run` runs.

    That takes a process because a call to a hung disk cannot be interrupted, and must not keep the daemon from exiting.
    """

    def __init__(self) -> None:
        self._process = ResidentProcess(increment_process.__name__)

    async def run(self) -> None:
        """Run until cancelled."""
        await self._process.run()

    async def take_snapshot(self, live: Path, snapshot: Path, parent: Path) -> bytes:
        """Create `snapshot`, and return the compressed stream from `parent`; nothing if that is too long."""
        _, stream = await self._ask(TakeSnapshot(str(live), str(snapshot), str(parent)))
        return stream

    async def make_patch(self, live: Path, base: Path, since: int) -> PatchStream | None:
        """Return the patch after the transaction `since`, on top of the snapshot `base`; None if there is none."""
        transaction, stream = await self._ask(MakePatch(str(live), str(base), since))
        return PatchStream(transaction, stream) if stream else None

    async def _ask(self, request: TakeSnapshot | MakePatch) -> tuple[int, bytes]:
        async with self._process.using() as pipes:
            with suppress(trio.BrokenResourceError):  # the process has failed, and says why
                await pipes.stdin.send_all(msgspec.json.encode(request) + b"\n")
            response = bytearray()
            await _read_at_least(pipes, response, RESPONSE_HEADER.size)
            transaction, length = RESPONSE_HEADER.unpack_from(response)
            await _read_at_least(pipes, response, RESPONSE_HEADER.size + length)
            return transaction, bytes(response[RESPONSE_HEADER.size :])


async def _read_at_least(pipes: Pipes, response: bytearray, size_bytes: int) -> None:
    while len(response) < size_bytes:
        chunk = await pipes.stdout.receive_some()
        if not chunk:
            raise await pipes.failure("btrfs")
        response += chunk
