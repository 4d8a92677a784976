"""Send a base backup and its WAL from the repository to the node that replays them."""

import shutil
from dataclasses import dataclass
from pathlib import Path

import trio
from msgspec.structs import replace

from node.app_data.backups.repository.catalog import Bundle, Catalog
from node.app_data.backups.repository.peer_rpc import WriteVolume
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.session import RepositorySession
from node.app_data.backups.repository.wal_archive import RecoveryPoint, WalArchive
from node.app_data.backups.repository.wal_positions import Replay
from node.app_data.backups.thread_streams import CHUNK_BYTES
from orca.errors import NotAvailableError, NotFoundError
from orca.messages.times import format_time
from orca.model.ids import NodeId
from orca.model.units import WallMs


def recorded_point(catalog: Catalog, bundle: str, at_ms: WallMs) -> RecoveryPoint:
    """Return the point that was chosen earlier. Raises NotFoundError."""
    point = WalArchive(catalog).point(catalog.bundles[bundle], at_ms) if bundle in catalog.bundles else None
    if point is None or point.at_ms != at_ms:
        raise NotFoundError(f"its WAL up to {format_time(at_ms)} is no longer in the repository")
    return point


@dataclass(frozen=True)
class Recovery:
    """The session must have the runner's turn."""

    session: RepositorySession
    catalog: Catalog
    point: RecoveryPoint

    @property
    def replay(self) -> Replay:
        """A base backup begins a new segment, so the rest of the one before is not needed."""
        base, bundle, at_ms = self.point
        start = base.start + -base.start % bundle.mark.segment_bytes
        return Replay(volume=bundle.volume, base_bytes=base.size_bytes, start=start, mark=bundle.mark, at_ms=at_ms)

    async def write(self, node: NodeId, request: WriteVolume) -> None:
        """Replace a volume with the recovered database. Raises OrcaError."""

        async def produce(send: Send) -> None:
            await self.session.restic.read(self.catalog.snapshots[self.point.base.id], send)
            await self.send_wal(send)

        await self.session.peers.call(node, replace(request, replay=self.replay), produce=produce)

    async def send_wal(self, send: Send) -> None:
        """Send only the WAL. Raises OrcaError."""
        position, scratch = self.replay.start, self.session.directory / "bundle"
        try:
            for bundle, end in reversed(list(WalArchive(self.catalog).ranges(self.point.base, self.point.bundle))):
                if position < end:
                    await self._send_range(bundle, position, end, scratch, send)
                    position = end
        except OSError as error:
            raise NotAvailableError(f"cannot unpack the WAL of {self.point.bundle.volume}: {error}") from error
        finally:
            shutil.rmtree(scratch, ignore_errors=True)

    async def _send_range(self, bundle: Bundle, position: int, end: int, scratch: Path, send: Send) -> None:
        await trio.to_thread.run_sync(lambda: shutil.rmtree(scratch, ignore_errors=True))
        await trio.Path(scratch).mkdir(mode=0o700, parents=True)
        await self.session.restic.extract(self.catalog.snapshots[bundle.id], scratch)
        for path in sorted(await trio.Path(scratch).iterdir()):
            if (start := int(path.name, 16)) <= position:
                async with await path.open("rb") as file:
                    await file.seek(position - start)
                    while piece := await file.read(min(CHUNK_BYTES, end - position)):
                        position += len(piece)
                        await send(piece)
        if position != end:
            raise NotAvailableError(f"the repository lacks WAL of {bundle.volume} after {format_time(bundle.at_ms)}")
