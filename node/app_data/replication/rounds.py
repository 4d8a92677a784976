"""Run one round of the owner's at a time, as `shipping` plans it: find no change, make a patch or take a snapshot."""

from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio
from msgspec.structs import replace

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.replication.increment_reader import IncrementReader
from node.app_data.replication.lane import Round
from node.app_data.replication.messages import Increment
from node.app_data.replication.record_changes import with_taken
from node.app_data.replication.shipping import Shipping
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.model.failover.reports import SnapshotId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock


class LeasedData(NamedTuple):
    """A standby has the subvolume `live_id` as of `transaction`, and elects no other owner before `until`."""

    live: Path
    live_id: bytes
    transaction: int
    until: float


class _LiveData(NamedTuple):
    """The subvolume `id` as of `transaction`."""

    id: bytes
    transaction: int


class _Result(NamedTuple):
    """What a round has ended with."""

    snapshot: SnapshotId
    data: _LiveData
    increment: Increment | None = None


class Rounds:
    """Works while `run` runs."""

    def __init__(self, store: MemberStore, shipping: Shipping, clock: Clock) -> None:
        self._store = store
        self._shipping = shipping
        self._clock = clock
        self._increments = IncrementReader()
        self._latest: _Result | None = None
        self.has_nested_subvolumes = False
        self._is_settled = False
        """Whether the last round found no change. Until one does, a cheap check could miss writes in memory."""

    async def run(self) -> None:
        """Run until cancelled."""
        await self._increments.run()

    def with_current(self, record: MemberRecord) -> MemberRecord:
        """Return `record` with the last time at which its newest snapshot was found to have everything."""
        latest = self._shipping.latest
        return record if latest is None else record.with_current(latest.snapshot, latest.data_at_ms)

    def leased(self, now: float) -> LeasedData | None:
        """Return the data that a standby's lease confirms for as long as it is unchanged, if there is any."""
        until = self._shipping.lease_ends_at()
        if self._latest is None or self.has_nested_subvolumes or now >= until:
            return None
        if not self._is_settled:  # after a write another is likely, and a check would commit it without its neighbours
            return None
        return LeasedData(self._store.live, *self._latest.data, until)

    async def run_one(self) -> None:
        """Run a round to its end. Raises OrcaError."""
        shipping = self._shipping
        store = self._store
        is_exact = shipping.has_new_tickets or not self._is_settled
        shipping.may_patch = store.record.trusts_patches and not self.has_nested_subvolumes
        tickets = shipping.begin_round(trio.current_time())
        began_ms = self._clock.wall()
        previous = store.record.newest
        worn_bytes = store.wear.total_bytes

        result = await self._try_without_snapshot(began_ms)
        if result is None:
            result = await self._snapshot_if_changed(began_ms, is_exact=is_exact)
        self._is_settled = self._latest is not None and result.snapshot == self._latest.snapshot
        self._latest = result

        # A snapshot lacks what was written to a nested subvolume, so such a round must confirm no new ticket.
        if self.has_nested_subvolumes:
            tickets = 0 if shipping.latest is None else shipping.latest.tickets

        history = store.record.history
        entry = None if result.snapshot.is_patch else history.entry_of(result.snapshot)
        ended = Round(tickets, result.snapshot, began_ms, None if entry is None else entry.at_ms)
        keeps_previous = history.entry_of(previous) is not None
        now = trio.current_time()
        shipping.on_written(store.wear.total_bytes - worn_bytes, now)
        shipping.end_round(ended, now, result.increment, keeps_previous=keeps_previous)

    async def _try_without_snapshot(self, began_ms: WallMs) -> _Result | None:
        """Return the latest result if nothing has changed since, or else a patch; None if that will not do."""
        latest = self._latest
        plan = self._shipping.plan
        if latest is None or not plan.wants_increment or not self._continues(latest):
            return None

        # After a write another is likely, and making a patch begins with the same check.
        if self._is_settled or not plan.wants_patch:
            with self._store.pool.writing():
                has_changed = await on_disk(subvolumes.has_changed_since, self._store.live, *latest.data)
            if not has_changed:
                return latest._replace(increment=None)
        return await self._patch(latest, began_ms) if plan.wants_patch else None

    def _continues(self, latest: _Result) -> bool:
        """Return whether the record ends with the snapshot of `latest`. A round that failed may have added another."""
        return latest.snapshot.base == self._store.record.newest

    async def _patch(self, latest: _Result, began_ms: WallMs) -> _Result | None:
        """Return the patch that follows `latest`, which has no increment if nothing has changed; None if it fails."""
        store = self._store
        base = store.path_of(latest.snapshot.base)
        with store.pool.writing(), store.measuring_wear():
            patch = await self._increments.make_patch(store.live, base, latest.data.transaction)
        if patch is None:
            return None
        if patch.transaction == latest.data.transaction:
            return latest._replace(increment=None)

        snapshot = replace(latest.snapshot, patch=patch.transaction)
        increment = Increment(snapshot=snapshot, parent=latest.snapshot, stream=patch.stream, data_at_ms=began_ms)
        return _Result(snapshot, _LiveData(latest.data.id, patch.transaction), increment)

    async def _snapshot_if_changed(self, began_ms: WallMs, *, is_exact: bool) -> _Result:
        """Return the newest snapshot, after taking one if that lacks anything."""
        shipping = self._shipping
        store = self._store
        latest = self._latest
        closing = None
        if shipping.plan.wants_proof and latest is not None and self._continues(latest):
            closing = await self._patch(latest, began_ms)

        increment = None
        if shipping.needs_snapshot or shipping.has_patches or await store.has_changed(is_exact=is_exact):
            increment = await self._take_snapshot(began_ms)
        newest = store.record.newest
        assert newest is not None, "without a snapshot, the data counts as changed"
        if latest is not None and latest.snapshot == newest:
            return latest._replace(increment=None)

        def inspect() -> tuple[subvolumes.Subvolume, bool]:
            return subvolumes.describe(store.path_of(newest)), subvolumes.has_nested_subvolumes(store.live)

        # Creating or deleting a nested subvolume is a change of the live data, which no patch describes.
        snapshot, self.has_nested_subvolumes = await on_disk(inspect)
        is_unchanged = closing is not None and snapshot.changed_in <= closing.data.transaction
        if closing is not None and is_unchanged and snapshot.parent == closing.data.id:
            shipping.on_patches_equalled(closing.increment, trio.current_time())
        return _Result(newest, _LiveData(snapshot.parent, snapshot.created_in), increment)

    async def _take_snapshot(self, began_ms: WallMs) -> Increment | None:
        """Add a snapshot to the record. Return its increment if that is wanted, and small enough."""
        store = self._store
        parent = store.record.newest
        snapshot = store.record.next_snapshot()
        async with store.creating(snapshot) as path:
            stream = b""
            with store.pool.writing(), store.measuring_wear():
                if self._shipping.plan.wants_increment and parent is not None:
                    stream = await self._increments.take_snapshot(store.live, path, store.path_of(parent))
                else:
                    await btrfs.run("btrfs", "subvolume", "snapshot", "-r", store.live, path)

            has_volumes = store.record.group.volumes or store.record.group.closed_ids
            taken_at_ms = WallMs(self._clock.wall() + 1) if has_volumes else None
            with_snapshot = partial(self._with_taken, snapshot, began_ms, taken_at_ms)
            if parent is None or not stream:
                await store.update(with_snapshot)
                return None
            await store.update_later(with_snapshot)  # the snapshot itself is on disk, and is found after a crash
        return Increment(snapshot=snapshot, parent=parent, stream=stream, data_at_ms=began_ms, taken_at_ms=taken_at_ms)

    def _with_taken(
        self, snapshot: SnapshotId, began_ms: WallMs, taken_at_ms: WallMs | None, record: MemberRecord
    ) -> MemberRecord:
        # A full pool keeps no parents for the standbys that do not follow.
        holdings = self._shipping.holdings(only_following=self._store.pool.space.is_full)
        in_use = self._shipping.in_use()
        return with_taken(self.with_current(record), snapshot, began_ms, holdings, in_use, taken_at_ms)
