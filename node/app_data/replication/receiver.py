"""Store the owner's snapshots on a standby, and compare their contents when it asks."""

import os
from collections.abc import Callable
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore, UnreadableSnapshotError
from node.app_data.replication.messages import Offer
from node.app_data.replication.record_changes import inventory_of, rejection_of, with_offered_pins, with_received
from node.app_data.replication.send_stream.writer import SnapshotWriter
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.mesh.chunk_stream import ChunkStream
from orca.errors import ConflictError
from orca.model.units import WallMs

FULL_STREAM_BYTES_MAX: Final = 8 * 2**20
"""What a full pool still accepts, so that deleting files can make room in it."""
DAMAGE_REPORT_S: Final = 3600.0
"""How long damage is reported. Small volumes are replaced before an alert could fire, but the disk may be failing."""
DIFFERED: Final = "differed between its owner and a standby, and either disk may be at fault; the standby's copy"


class Receiver:
    """Serves the offers to one member. `changed` is called when the member's report may have changed."""

    def __init__(self, store: MemberStore, changed: Callable[[], None]) -> None:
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
        """Whether the member's data has recently been found damaged, even if it has been replaced since."""
        return self._damaged_at is not None and trio.current_time() - self._damaged_at < DAMAGE_REPORT_S

    async def run(self) -> None:
        """Run until cancelled, for as long as offers are served."""
        await self._writer.run()

    def interrupt(self) -> None:
        """Abandon the snapshot that is arriving."""
        self._current.cancel()

    async def serve(self, offer: Offer, stream: ChunkStream) -> None:
        """Respond to an offer. Raises OrcaError."""
        _check_accepted(self._store.record, offer, stream)
        if offer.is_comparison:
            await self._compare(offer, stream)
            return

        self.interrupt()  # the owner has given up any earlier offer
        with trio.CancelScope() as self._current:
            async with self._lock:
                await self.check_intact()
                await self._store.update(lambda record: with_offered_pins(record, offer))
                record = await self._respond(offer, stream)
                if record.newest is None or record.newest < offer.snapshot:
                    await self._receive(offer, stream)
                    record = await self._respond(offer, stream)
                if record.newest == offer.snapshot:
                    self.current_at_ms = offer.data_at_ms

    async def check_intact(self) -> None:
        """Mark the member's data as damaged if its newest snapshot is not as it was stored."""
        tampering = await on_disk(self._store.find_tampering)
        if tampering:
            await self._mark_damaged(tampering)

    async def _respond(self, offer: Offer, stream: ChunkStream) -> MemberRecord:
        """Send the inventory, and return the record that it describes."""
        # This response can confirm writes, and an election may have been stored since the offer arrived.
        record = self._store.record
        _check_accepted(record, offer, stream)
        await stream.send(msgspec.msgpack.encode(replace(inventory_of(record), reads_extensions=True)))
        return record

    async def _receive(self, offer: Offer, stream: ChunkStream) -> None:
        """Write the offered snapshot, sync it, and only then add it to the record."""
        store = self._store
        # A sync reports only the writes that failed since its descriptor was opened, so open that first.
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
                await self._record_snapshot(offer, stream, seal=found.changed_in)
        finally:
            os.close(descriptor)
        self._changed()

    async def _record_snapshot(self, offer: Offer, stream: ChunkStream, seal: int) -> None:
        if self._store.pool.space.is_full:  # keep no parents for the other members
            offer = replace(offer, holdings={}, in_use=())

        def with_snapshot(record: MemberRecord) -> MemberRecord:
            # This runs under the store's lock, so no snapshot is added after the member has reported in an election.
            _check_accepted(record, offer, stream)
            record = record.with_current(record.newest, self.current_at_ms)
            return with_received(record, offer, seal)

        await self._store.update(with_snapshot)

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
        """Compare a snapshot with the owner's, and respond. The owner sends its digest only if it could read."""
        store = self._store
        if offer.snapshot not in store.record.intact_snapshots:
            raise ConflictError("it no longer has the snapshot")

        try:
            own_digest = await store.digest(offer.snapshot)
        except UnreadableSnapshotError as error:
            await self._fail_comparison(offer, error.message)
        else:
            owner_digest = await stream.frames.receive()
            if owner_digest != own_digest:
                # Both can be read, so nothing says which one is wrong: a file without checksums may have decayed on the
                # owner's disk. The owner's data is about to replace this snapshot, which may be the good one.
                if offer.snapshot in store.record.snapshots:
                    await store.set_snapshot_aside(offer.snapshot, DIFFERED)
                await self._fail_comparison(offer, "its contents differ from the owner's")

        await store.update(lambda record: replace(record, verified_at_ms=offer.data_at_ms))
        await self._respond(offer, stream)

    async def _fail_comparison(self, offer: Offer, damage: str) -> None:
        if offer.snapshot not in self._store.record.snapshots:
            raise ConflictError("it no longer has the snapshot")  # it was deleted while it was being read

        # What is arriving builds on the damaged snapshot, and would clear the mark when it is stored.
        self.interrupt()
        async with self._lock:
            await self._mark_damaged(damage)

    async def _mark_damaged(self, damage: str) -> None:
        await self._store.update(lambda record: replace(record, damage=damage))
        self._damaged_at = trio.current_time()
        self._changed()


def _check_accepted(record: MemberRecord, offer: Offer, stream: ChunkStream) -> None:
    rejection = rejection_of(record, stream.peer, offer)
    if rejection:
        raise ConflictError(rejection)
