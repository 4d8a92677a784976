"""Store the owner's snapshots on a standby, keep its journal, and compare its contents when the owner asks."""

import math
import os
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.app_data.pool import subvolumes
from node.app_data.pool.file_system import JOURNAL
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore, UnreadableSnapshotError
from node.app_data.replication.journal import Journal
from node.app_data.replication.journal_file import JournalFile
from node.app_data.replication.lease import GrantedLease
from node.app_data.replication.messages import Increment, Offer, Standing, read_offer, standing_of
from node.app_data.replication.patch_proofs import PatchProofs
from node.app_data.replication.record_changes import rejection_of, with_offered, with_received, with_replayed
from node.app_data.replication.replay_stream import stream_of
from node.app_data.replication.send_stream.writer import SnapshotWriter
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.host.system_calls import sync_file_system_of
from node.core.tasks.wakeup import Wakeup
from node.mesh.chunk_stream import ChunkStream
from orca.errors import ConflictError, NodeUnreachableError, OrcaError
from orca.model.failover.reports import SnapshotId
from orca.model.units import WallMs

FULL_STREAM_BYTES_MAX: Final = 8 * 2**20
"""What a full pool still accepts, so that deleting files can make room in it."""
DAMAGE_REPORT_S: Final = 3600.0
"""How long damage is reported. Small volumes are replaced before an alert could fire, but the disk may be failing."""
DIFFERED: Final = "differed between its owner and a standby, and either disk may be at fault; the standby's copy"
RECHECK_S: Final = 0.1
"""Increments can arrive hundreds of times a second, and a check of the newest snapshot serves those of this time."""
APPEND_RETRY_S: Final = 30.0
SYNC_BYTES: Final = 16 * 1024
"""About what a file system writes for a sync of the journal, beyond the data."""
REPLAY_POLL_S: Final = 0.25
REPLAY_RETRY_S: Final = 5.0


class Receiver:
    """Serves the offers to one member. `changed` is called when the member's report may have changed."""

    def __init__(self, store: MemberStore, changed: Callable[[], None]) -> None:
        self._store = store
        self._changed = changed
        self._writer = SnapshotWriter(store.pool, store.snapshots)
        self.proofs = PatchProofs(store, self._writer, changed)
        self._current = trio.CancelScope()
        self._lock = trio.Lock()
        self.lease = GrantedLease(trio.current_time())
        self.journal = Journal()
        """It is complete once `check_intact` has returned."""
        self._journal_file = JournalFile(store.journal, store.record.group.id)
        self._is_journal_read = False
        self._reading_journal = trio.Lock()
        self._journal_grew = Wakeup()
        self._offered_at = -math.inf
        self._checked_at = -math.inf
        self._append_failed_at = -math.inf
        self._current_until_ms: dict[SnapshotId | None, WallMs] = {}
        """When the owner last found that a snapshot had everything, for the newest one and for later ones."""
        self._damaged_at: float | None = None

    @property
    def current_at_ms(self) -> WallMs | None:
        """When the owner last found that the newest snapshot had everything."""
        return self._current_until_ms.get(self._store.record.newest)

    @property
    def was_damaged(self) -> bool:
        """Whether the member's data has recently been found damaged, even if it has been replaced since."""
        return self._damaged_at is not None and trio.current_time() - self._damaged_at < DAMAGE_REPORT_S

    async def run(self) -> None:
        """Run until cancelled, for as long as offers are served."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._writer.run)
                nursery.start_soon(self._replay_when_due)
                nursery.start_soon(self.proofs.run)
        finally:
            self.interrupt()  # an open stream must not go on using a journal that the next receiver reads

    def interrupt(self) -> None:
        """Abandon the snapshot that is arriving."""
        self._current.cancel()

    async def serve(self, offer: Offer, stream: ChunkStream) -> None:
        """Respond to an offer, and after a patch also to the next one on `stream`. Raises OrcaError."""
        _check_accepted(self._store.record, offer, stream)
        if offer.is_comparison:
            await self._compare(offer, stream)
            return

        self.interrupt()  # the owner has given up any earlier offer
        with trio.CancelScope() as self._current:
            await self._serve_exclusively(offer, stream)
            while offer.snapshot.is_patch:
                try:
                    frame = await stream.receive()
                except NodeUnreachableError:  # the owner has no further offer for now
                    return
                offer = read_offer(frame, stream.peer)
                _check_accepted(self._store.record, offer, stream)
                await self._serve_exclusively(offer, stream)

    async def _serve_exclusively(self, offer: Offer, stream: ChunkStream) -> None:
        async with self._lock:
            try:
                await self._serve(offer, stream)
            finally:
                self._offered_at = trio.current_time()

    async def _serve(self, offer: Offer, stream: ChunkStream) -> None:
        if not offer.increments or trio.current_time() >= self._checked_at + RECHECK_S:
            await self.check_intact()
        if with_offered(self._store.record, offer) is not self._store.record:
            await self._store.update(lambda record: with_offered(record, offer))
        await self._append(offer, stream)
        standing = await self._respond(offer, stream)
        if standing is Standing.BEHIND:
            await self._receive(offer, stream)
            standing = await self._respond(offer, stream)
            await self._clear_journal()
            self.proofs.request(offer.equal_patches, offer.snapshot)

        if standing in {Standing.JOURNALLED, Standing.STORED}:
            self._current_until_ms[offer.snapshot] = offer.data_at_ms

    async def check_intact(self) -> None:
        """Read the journal, and mark the member's data as damaged if that or the newest snapshot is not as stored."""
        if not self._is_journal_read:
            async with self._reading_journal:
                await self._read_journal()
        tampering = await on_disk(self._store.find_tampering)
        if tampering:
            await self._mark_damaged(tampering)
        self._checked_at = trio.current_time()

    async def _respond(self, offer: Offer, stream: ChunkStream) -> Standing:
        """Send the inventory, and return what it tells the owner."""
        # This response can confirm writes, and an election may have been stored since the offer arrived.
        record = self._store.record
        _check_accepted(record, offer, stream)
        inventory = self.journal.inventory(record, has_room=self._has_room())
        inventory = self.lease.renew(inventory, trio.current_time())
        await stream.send(msgspec.msgpack.encode(inventory))
        return standing_of(inventory, offer.snapshot, may_journal=offer.may_journal)

    def _has_room(self) -> bool:
        """Return whether the journal is likely to have the space for increments, and the pool sure to for a replay."""
        has_failed = trio.current_time() < self._append_failed_at + APPEND_RETRY_S
        return not (has_failed or self._store.pool.space.is_low)

    # Snapshots.

    async def _receive(self, offer: Offer, stream: ChunkStream) -> None:
        store = self._store
        received_bytes = 0

        async def next_chunk() -> bytes:
            nonlocal received_bytes
            chunk = await stream.receive()
            received_bytes += len(chunk)
            if received_bytes > FULL_STREAM_BYTES_MAX and store.pool.space.is_full:
                raise ConflictError("its pool is full")
            return chunk

        def with_snapshot(record: MemberRecord, seal: int) -> MemberRecord:
            # This runs under the store's lock, so no snapshot is added after the member has reported in an election.
            _check_accepted(record, offer, stream)
            if store.pool.space.is_full:  # keep no parents for the other members
                return with_received(record, replace(offer, holdings={}, in_use=()), seal)
            return with_received(record, offer, seal)

        # A first copy says nothing about what the next days will write.
        with store.measuring_wear() if store.record.intact_snapshots else nullcontext():
            await self._store_snapshot(offer.snapshot, next_chunk, with_snapshot)

    async def _store_snapshot(
        self,
        snapshot: SnapshotId,
        next_chunk: Callable[[], Awaitable[bytes]],
        with_snapshot: Callable[[MemberRecord, int], MemberRecord],
    ) -> None:
        """Write a snapshot, sync it, and only then add it to the record, with its seal."""
        store = self._store
        # A sync reports only the writes that failed since its descriptor was opened, so open that first.
        descriptor = await on_disk(os.open, store.snapshots, os.O_RDONLY)
        try:
            async with store.creating(snapshot) as path:
                await self._writer.write(next_chunk)

                def finish() -> subvolumes.Subvolume:
                    sync_file_system_of(descriptor)
                    return subvolumes.describe(path)

                with store.pool.writing():
                    found = await on_disk(finish)
                if not (found.is_received and found.is_read_only):
                    raise ConflictError("the snapshot is incomplete")

                def change(record: MemberRecord) -> MemberRecord:
                    return with_snapshot(record.with_current(record.newest, self.current_at_ms), found.changed_in)

                await store.update(change)
        finally:
            os.close(descriptor)

        known = self._current_until_ms.items()
        self._current_until_ms = {later: at_ms for later, at_ms in known if later is not None and later >= snapshot}
        self._changed()

    # The journal.

    async def _read_journal(self) -> None:
        if self._is_journal_read:  # an offer and the member's own check can both get here
            return
        await on_disk(self._journal_file.move_from, self._store.directory / JOURNAL)
        try:
            increments = await on_disk(self._journal_file.read)
        except ConflictError as error:
            # It may have had confirmed writes, so this member must not be elected with what is left.
            await self._mark_damaged(f"its journal cannot be read: {error.message}")
            increments = ()

        self._is_journal_read = True
        self.journal = Journal(increments, is_synced=False)  # a daemon may have died before its sync
        self._journal_grew.notify()

    async def _append(self, offer: Offer, stream: ChunkStream) -> None:
        """Add an offer's increments to the journal, if it can take them. Otherwise the snapshot's stream follows."""
        store = self._store
        record = store.record
        _check_accepted(record, offer, stream)
        if not self.journal.is_open(record, has_room=self._has_room()):
            return
        added = self.journal.continuation(record, offer)
        if not added:
            return

        # They count as pending before they are written. If an election is stored meanwhile, the member then waits for
        # their replay, instead of reporting a final snapshot that the replay would pass.
        pending = self.journal.pending(record)
        self.journal = Journal((*pending, *added), is_synced=False)
        self._journal_grew.notify()
        try:
            with store.pool.writing():
                written_bytes = await on_disk(self._journal_file.append, added, is_first=not pending)
        except ConflictError:
            # The host's disk can be full while the pool's file has room, and then snapshots still confirm writes.
            self._append_failed_at = trio.current_time()
            return
        self.journal = self.journal._replace(is_synced=True)
        store.wear.add(written_bytes + SYNC_BYTES)

    async def _clear_journal(self) -> None:
        if not self.journal.pending(self._store.record):
            self.journal = Journal()
            with suppress(ConflictError):  # the next increments replace them anyway
                await on_disk(self._journal_file.clear)

    async def _replay_when_due(self) -> None:
        while True:
            while not self.journal.pending(self._store.record):
                await self._journal_grew.wait(self._journal_grew.count)
            await trio.sleep(REPLAY_RETRY_S if self.journal.failure else REPLAY_POLL_S)

            silence_s = 0.0 if self._lock.locked() else trio.current_time() - self._offered_at
            if self.journal.is_replay_due(self._store.record, silence_s):
                await self.replay()

    async def replay(self) -> None:
        """Store the snapshots of the pending increments, in order. A failure is kept in `journal`."""
        async with self._lock:
            try:
                await self.check_intact()
                while increments := self.journal.next_replay(self._store.record):
                    await self._replay(increments)
            except OrcaError as error:
                self.journal = self.journal._replace(failure=error.message)
            await self._clear_journal()
        self._changed()

    async def _replay(self, increments: tuple[Increment, ...]) -> None:
        """Store the snapshot that `increments` lead to."""

        def check_is_next(record: MemberRecord) -> None:
            is_next = record.newest is not None and increments[0].follows(record.newest)
            if record.damage or not is_next or record.group.epoch != increments[0].snapshot.epoch:
                raise ConflictError("it does not continue the newest snapshot")

        def with_snapshot(record: MemberRecord, seal: int) -> MemberRecord:
            check_is_next(record)
            return with_replayed(record, increments[-1], seal)

        check_is_next(self._store.record)
        snapshot = increments[-1].snapshot
        next_chunk = await stream_of(self._store, increments, snapshot.name)
        await self._store_snapshot(snapshot, next_chunk, with_snapshot)

    # Comparisons.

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
