"""Read the owner's snapshot as a stream. `send` gets each chunk, none of which is empty. Raises OrcaError."""

import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import trio

from node.app_data.pool import btrfs
from node.app_data.replication.send_stream.commands import InvalidStreamError
from node.app_data.replication.send_stream.extension import HoleFinder, opening
from node.app_data.replication.send_stream.file_flags import changed_flags
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.rsync import child_process, enlarge_buffer, read_start, run_together
from orca.errors import ConflictError

CHUNK_BYTES: Final = 192 * 1024
"""Each chunk is copied several times on its way. For a larger one, `malloc` would get new pages for every copy."""

type Send = Callable[[bytes], Awaitable[None]]


async def send_extended_stream(snapshot: Path, parent: Path | None, live: Path, send: Send) -> None:
    """Send how `snapshot` differs from `parent`, or all of it, with its holes and flags."""
    start = opening(await on_disk(changed_flags, snapshot, parent, live))
    for offset in range(0, len(start), CHUNK_BYTES):
        await send(start[offset : offset + CHUNK_BYTES])

    holes = HoleFinder()

    async def send_with_holes(chunk: bytes) -> None:
        try:
            commands = holes.convert(chunk)
        except InvalidStreamError as error:
            raise ConflictError(f"cannot read the output of btrfs send: {error}") from error
        if commands:
            await send(commands)

    await send_kernel_stream(snapshot, parent, send_with_holes)


async def send_kernel_stream(snapshot: Path, parent: Path | None, send: Send) -> None:
    """Send the output of `btrfs send` as it is."""
    base = () if parent is None else ("-p", str(parent))
    command = ["btrfs", "send", *base, str(snapshot)]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    errors = bytearray()
    async with child_process(command, env=btrfs.ENVIRONMENT, **pipes) as process:
        assert isinstance(process.stdout, trio.lowlevel.FdStream), "it is a pipe"
        pipe = process.stdout
        enlarge_buffer(pipe.fileno())

        async def forward() -> None:
            while chunk := await pipe.receive_some(CHUNK_BYTES):
                await send(bytes(chunk))

        await run_together(forward, lambda: read_start(process.stderr, errors))
        if await process.wait():
            raise btrfs.failure("btrfs send", bytes(errors))
