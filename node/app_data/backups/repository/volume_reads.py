"""Send this node's volumes to the repository's runner, one request after the other."""

import math
from contextlib import closing
from typing import Final

import trio

from node.app_data.backups.repository.peer_rpc import ReadVolume, Result
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.volume_reader import SnapshotReader, VolumeReader
from node.app_data.backups.volumes import VolumeBackups
from node.core.tasks.wakeup import Wakeup
from orca.timing.clock_rng_ids import Clock

HOLD_S: Final = 600.0
"""How long snapshots wait for the next request of a runner, which may have died."""


class VolumeReads:
    """Holds the snapshots of a volume's companions until the same backup asks for them."""

    def __init__(self, volumes: VolumeBackups, clock: Clock) -> None:
        self._volumes, self._clock = volumes, clock
        self._held: dict[tuple[str, str], VolumeReader] = {}
        self._active = 0
        self._changed = Wakeup()

    async def run(self) -> None:
        """Run until cancelled: free the snapshots that nobody asks for."""
        try:
            while True:
                with trio.move_on_after(HOLD_S if self._held and not self._active else math.inf) as idle:
                    await self._changed.wait(self._changed.count)
                if idle.cancelled_caught and not self._active:
                    self._release()
        finally:
            self._release()

    def _release(self) -> None:
        while self._held:
            self._held.popitem()[1].close()

    async def read(self, request: ReadVolume, send: Send) -> Result:
        """Send a volume as a tar. Raises OrcaError."""
        self._active += 1
        try:
            with closing(await self._reader(request)) as reader:
                async with reader.open() as chunks:
                    async for chunk in chunks:
                        await send(chunk)
                result = self._describe(reader)
                if not isinstance(reader, SnapshotReader):  # it has the writes up to its end
                    await self._volumes.check_current(request.volume)
                return result
        finally:
            self._active -= 1
            self._changed.notify()

    async def _reader(self, request: ReadVolume) -> VolumeReader:
        if (held := self._held.pop((request.backup, request.volume), None)) is not None:
            return held
        companions = [volume for volume in request.companions if (request.backup, volume) not in self._held]
        readers = await self._volumes.unattended_readers(request.volume, companions)
        reader = readers.pop(request.volume)
        self._held |= {(request.backup, volume): companion for volume, companion in readers.items()}
        return reader

    def _describe(self, reader: VolumeReader) -> Result:
        until_ms, age_ms, pause_ms = self._clock.wall(), 0, 0
        if isinstance(reader, SnapshotReader):
            snapshot, pause_ms = reader.snapshot, reader.snapshot.pause_ms
            if not snapshot.problem:
                until_ms, age_ms = snapshot.at_ms, int((trio.current_time() - snapshot.at) * 1000)
        return Result(
            files=reader.summary.files,
            method=reader.method,
            storage=reader.storage,
            served_by=reader.served_by,
            until_ms=until_ms,
            age_ms=age_ms,
            pause_ms=pause_ms,
            omissions=tuple(reader.omissions),
        )
