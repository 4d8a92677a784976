"""Store the owner's snapshots on a standby, and compare their contents when it asks."""

import os
from collections.abc import Callable
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.member_record import CopyRecord
from node.app_data.pool.member_store import CopyStore, UnreadableCopyError
from node.app_data.replication.messages import Offer
from node.app_data.replication.send_stream.writer import SnapshotWriter
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.mesh.chunk_stream import ChunkStream
from orca.errors import ConflictError
from orca.model.units import WallMs

FULL_STREAM_BYTES_MAX: Final = 8 * 2**20
"""What a full pool still accepts, so that deleting files can make room in it."""
DAMAGE_REPORT_S: Final = 3600.0
"""How long damage is reported. A small copy is replaced before an alert could fire, but its disk may be failing."""
DIFFERED: Final = "differed between its owner and a standby, and either disk may be at fault; the standby's copy"


class Receiver:
    """`changed` is called when the member's report may have changed."""

    def __init__(self, store: CopyStore, changed: Callable[[], None]) -> None:
        self._store = store
        self._changed = changed
        self._writer = SnapshotWriter(store.pool, store.snapshots)
        self._current = trio.CancelScope()
        self._lock = trio.Lock()
        self.current_at_ms: WallMs | None = None
        """When the owner last found that the newest snapshot had everything."""
        self._damaged_at: float | None = None

    @property
    def was_damaged(self) -> bool:
        """Whether the copy has recently been found damaged, even if it has been replaced since."""
        return self._damaged_at is not None and trio.current_time() - self._damaged_at < DAMAGE_REPORT_S

    async def run(self) -> None:
        """Run until cancelled, for as long as offers are served."""
        await self._writer.run()

    def interrupt(self) -> None:
        """Abandon the snapshot that is arriving."""
        self._current.cancel()

    async def serve(self, offer: Offer, stream: ChunkStream) -> None:
        """Respond to an offer. Raises OrcaError."""
        self._accepted(self._store.record, offer, stream)
        if offer.is_comparison:
            await self._compare(offer, stream)
            return
        self.interrupt()
        with trio.CancelScope() as self._current:
            async with self._lock:
                await self.check_intact()
                await self._store.update(lambda old: _with_pins(old, offer))
                record = await self._respond(offer, stream)
                if record.newest is None or record.newest < offer.snapshot:
                    await self._receive(offer, stream)
                    record = await self._respond(offer, stream)
                if record.newest == offer.snapshot:
                    self.current_at_ms = offer.data_at_ms

    async def check_intact(self) -> None:
        """Mark the copy as damaged if its newest snapshot is not as it was stored."""
        if tampering := await on_disk(self._store.find_tampering):
            await self._mark_damaged(tampering)

    async def _respond(self, offer: Offer, stream: ChunkStream) -> CopyRecord:
        record = self._accepted(self._store.record, offer, stream)
        await stream.send(msgspec.msgpack.encode(replace(record.inventory(), reads_extensions=True)))
        return record

    def _accepted(self, record: CopyRecord, offer: Offer, stream: ChunkStream) -> CopyRecord:
        if refusal := record.refusal(stream.peer, offer):
            raise ConflictError(refusal)
        return record

    async def _receive(self, offer: Offer, stream: ChunkStream) -> None:
        store = self._store
        descriptor = await on_disk(os.open, store.snapshots, os.O_RDONLY)
        try:
            async with store.creating(offer.snapshot) as path:
                await self._write(stream)

                def finish() -> subvolumes.Subvolume:
                    btrfs.sync(descriptor)
                    return subvolumes.describe(path)

                with store.pool.writing():
                    found = await on_disk(finish)
                if not (found.is_received and found.is_read_only):
                    raise ConflictError("the snapshot is incomplete")
                kept = replace(offer, holdings={}, in_use=()) if store.pool.space.is_full else offer

                def with_received(old: CopyRecord) -> CopyRecord:
                    current = self._accepted(old, offer, stream).with_current(old.newest, self.current_at_ms)
                    return current.with_received(kept, found.changed_in)

                await store.update(with_received)
        finally:
            os.close(descriptor)
        self._changed()

    async def _write(self, stream: ChunkStream) -> None:
        received_bytes = 0

        async def next_chunk() -> bytes:
            nonlocal received_bytes
            chunk = await stream.receive()
            received_bytes += len(chunk)
            if received_bytes > FULL_STREAM_BYTES_MAX and self._store.pool.space.is_full:
                raise ConflictError("its pool is full")
            return chunk

        await self._writer.write(next_chunk)

    async def _compare(self, offer: Offer, stream: ChunkStream) -> None:
        """Both sides read at once. The owner keeps the snapshot in use, and sends its digest only if it could read."""
        store = self._store
        if offer.snapshot not in store.record.inventory().snapshots:
            raise ConflictError("it no longer has the snapshot")
        try:
            own = await store.digest(offer.snapshot)
        except UnreadableCopyError as error:
            await self._mark_damaged(error.message, offer)
        else:
            if await stream.frames.receive() != own:
                # Both copies can be read, so nothing says which one is wrong: a file without checksums may have
                # decayed on the owner's disk. The owner's copy is about to replace this one, which may be the good one.
                if offer.snapshot in store.record.snapshots:
                    await store.set_snapshot_aside(offer.snapshot, DIFFERED)
                await self._mark_damaged("its contents differ from the owner's", offer)
        await store.update(lambda record: replace(record, verified_at_ms=offer.data_at_ms))
        await self._respond(offer, stream)

    async def _mark_damaged(self, damage: str, compared: Offer | None = None) -> None:
        if compared is not None:
            if compared.snapshot not in self._store.record.snapshots:
                raise ConflictError("it no longer has the snapshot")  # it was deleted while it was being read
            self.interrupt()
            async with self._lock:  # what is arriving builds on the damaged snapshot
                await self._mark_damaged(damage)
            return
        await self._store.update(lambda record: replace(record, damage=damage))
        self._damaged_at = trio.current_time()
        self._changed()


def _with_pins(record: CopyRecord, offer: Offer) -> CopyRecord:
    """Those of a snapshot that is yet to arrive are stored with it."""
    pins = [pin for pin in offer.pins if record.newest is not None and pin.snapshot <= record.newest]
    return replace(record, history=record.history.with_pins(pins))
