"""Pause the containers that write to a volume, through `node.runtime.docker.pause_guard`."""

import subprocess
import sys
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from node.app_data.volumes.transfer.local_volumes import on_disk
from node.runtime.pause_lock import PauseLock
from orca.errors import ConflictError
from orca.model.units import format_duration

if TYPE_CHECKING:
    from node.runtime.docker.volume.paths import ContainerMount


class WriterPause:
    """Pauses containers. `directory` lists them meanwhile, in case the guard is killed along with the daemon."""

    def __init__(self, engine: str, directory: Path, pause_lock: PauseLock) -> None:
        self._engine = engine
        self._directory = directory
        self._pause_lock = pause_lock

    async def recover(self) -> None:
        """Resume the containers that an earlier daemon left paused."""
        for note in await on_disk(lambda: list(self._directory.glob("*.paused"))):
            await self._resume(note)

    @asynccontextmanager
    async def paused(self, transfer: str, writers: Sequence[ContainerMount], limit_s: float) -> AsyncGenerator[None]:
        """Keep `writers` paused during the block. Raises ConflictError afterwards if they ran before it ended."""
        from node.runtime.docker import pause_guard  # its package is slow to import

        containers = sorted({one.container for one in writers})
        if not containers:
            yield
            return
        note = self._directory / f"{transfer}.paused"
        await on_disk(self._directory.mkdir, mode=0o700, exist_ok=True)
        await on_disk(note.write_text, " ".join(containers))
        allocations = {one.allocation for one in writers if one.allocation is not None}
        await self._pause_lock.wait_for_all(allocations)  # the end of another pause would resume them too early
        with self._pause_lock.closed(allocations):
            guard = await trio.lowlevel.open_process(
                self._command(limit_s, containers),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            assert guard.stdio is not None, "both are pipes"
            said = b""
            try:
                said = bytes(await guard.stdio.receive_some())
                if said.startswith(b"paused\n"):
                    yield
            finally:
                with trio.CancelScope(shield=True):
                    await guard.stdio.send_eof()
                    said += b"".join([chunk async for chunk in guard.stdio])
                    await guard.stdio.aclose()
                    await (self._resume(note) if await guard.wait() < 0 else on_disk(note.unlink))
        if guard.returncode == pause_guard.EXPIRED:
            raise ConflictError(
                f"the last changes were not copied within the pause limit of {format_duration(limit_s)}; "
                "raise it with --max-pause"
            )
        if guard.returncode:
            reason = said.removeprefix(b"paused\n").decode(errors="replace").strip()
            raise ConflictError(f"cannot keep the writers paused: {reason or 'the guard process was killed'}")

    async def _resume(self, note: Path) -> None:
        containers = (await on_disk(note.read_text)).split()
        await trio.run_process(self._command(0, containers), check=False)
        await on_disk(note.unlink)

    def _command(self, limit_s: float, containers: Sequence[str]) -> list[str]:
        from node.runtime.docker import pause_guard

        return [sys.executable, "-I", "-S", pause_guard.__file__, self._engine, str(limit_s), *containers]
