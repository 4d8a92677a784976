"""Keep a member's history within its time and space, and respond to queries about it. `retention` has the rules."""

from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import pairwise
from typing import Final, Protocol, assert_never

import structlog
import trio
from msgspec.structs import replace

from consensus.state.queries.backups import needed_sources
from node.app_data.history.failed_update import FailedUpdateSnapshots
from node.app_data.history.retention import RELEASE_PIN_MS, exceeds_budget, expendable, thinned
from node.app_data.history.rpc import FindSnapshot, FoundSnapshot, HistoryReply, ListSnapshots, PinForRelease, Query
from node.app_data.pool import btrfs
from node.app_data.pool.history_record import Entry, History, Pin
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.clock.node_clock import earliest_time, is_in_doubt
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.failover.reports import SnapshotId
from orca.model.restores.views import UNDO_MS
from orca.model.units import WallMs

_log = structlog.get_logger("orca.storage")
CHECK_S: Final = 30.0
"""btrfs takes about this long to free the space of a deleted snapshot."""
FOUND_PIN_MS: Final = 3_600_000
"""Time for a user to read a plan, and for the restore to reach this snapshot."""
BRIEF_PIN_MS: Final = 60_000
"""Time to find out which release a snapshot is for."""
RELEASE_SKEW_MS: Final = 600_000
"""A pin that is further from its release was made for a deploy that changed nothing, or for a project since removed."""
SNAPSHOT_BYTES: Final = 2**20
"""About the metadata that any snapshot keeps."""
SNAPSHOT_TIMEOUT_S: Final = 120.0
STANDBYS_TIMEOUT_S: Final = 5.0
QUORUM_TIMEOUT_S: Final = 5.0
PARENT_ROUNDS_MAX: Final = 3


class SnapshotTaker(Protocol):
    """The part of an owner that takes its snapshots."""

    failure: str
    """Why no snapshot can be taken."""

    async def take_snapshot(self, *, even_if_unchanged: bool = False) -> None:
        """Wait until the newest snapshot has all that was written so far."""

    async def wait_for_standbys(self) -> None:
        """Wait until each standby has all that was written so far, or is failing."""

    def with_current(self, record: MemberRecord) -> MemberRecord:
        """Return `record` with the last time at which its newest snapshot was found to have everything."""


class HistoryKeeper:
    """Thins and pins the history of one member.

    `in_use` returns the snapshots that must stay for other reasons. `dropped` is called when some can be deleted.
    """

    def __init__(
        self,
        context: TransferContext,
        store: MemberStore,
        in_use: Callable[[], Collection[SnapshotId]],
        dropped: Callable[[], None],
    ) -> None:
        self._context = context
        self._store = store
        self._in_use = in_use
        self._dropped = dropped
        self._sizes: dict[tuple[SnapshotId, SnapshotId], int] = {}
        self._failed_update = FailedUpdateSnapshots(store)
        self._freeing = trio.Lock()
        """Keeps other history from giving way for space that an undo is about to free."""

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await trio.sleep(CHECK_S)
            with suppress(OrcaError):  # it is tried again
                async with self._freeing:
                    await self.maintain()

    async def maintain(self) -> None:
        """Drop what is too old, and the oldest of the rest while it takes too much space. Raises OrcaError."""
        settings = self._store.record.group.settings.history
        space = self._store.pool.space
        try:
            await self._drop_expired(settings.keep_s)
        except ConflictError:
            if not space.is_full:  # there the record can only be stored with the reserve
                raise

        if space.is_low:
            if await self._drop_failed_update(is_undoing=False):
                return
            sizes = await self._measure()
            if sum(sizes) > space.negligible_bytes:
                snapshots = await self._expendable()
                first_half = snapshots[: (len(snapshots) + 1) // 2]
                await self._drop(snapshots if space.is_full else first_half, "pool space")
                return

        budget_bytes = settings.bytes_max or space.history_bytes
        if space.used <= budget_bytes:  # the history cannot take more than the whole pool does
            return
        while True:
            sizes = await self._measure()
            if not exceeds_budget(sizes, budget_bytes):
                return
            snapshots = await self._expendable()
            if not snapshots:
                return
            await self._drop(snapshots[:1], "budget")

    async def size_bytes(self) -> int:
        """Estimate the space that only the history takes. Raises OrcaError."""
        return sum(await self._measure())

    async def respond(self, query: Query, taker: SnapshotTaker) -> HistoryReply:
        """Respond as the owner. Raises OrcaError."""
        match query:
            case ListSnapshots():
                return HistoryReply(history=self._redated(self._store.record.history))
            case PinForRelease():
                await self._pin_for_release(taker)
                return HistoryReply()
            case FindSnapshot():
                return HistoryReply(found=await self._find(query, taker))
            case _:
                assert_never(query)

    async def keep_for_undo(self, taker: SnapshotTaker) -> SnapshotId:
        """Pin the present data, which must not be changing, and give each standby a moment to get it."""
        entry = await self._pin_present(taker, UNDO_MS)
        with trio.move_on_after(STANDBYS_TIMEOUT_S):
            await taker.wait_for_standbys()
        return entry.snapshot

    async def make_room_after_undo(self, taker: SnapshotTaker) -> None:
        """Free the space that a failed update has taken, before the earlier release needs it. Raises OrcaError."""
        store = self._store
        with trio.move_on_after(CHECK_S):
            async with self._freeing:
                await taker.take_snapshot()  # the newest one always stays, so it must have the earlier data
                await self._drop_failed_update(is_undoing=True)

                # The last two snapshots that a standby has got stay as parents, until it has later ones.
                parents = set(store.record.snapshots).difference(store.record.history.snapshots)
                for _ in range(PARENT_ROUNDS_MAX):
                    if parents.isdisjoint(store.record.snapshots):
                        break
                    with trio.move_on_after(STANDBYS_TIMEOUT_S):
                        await taker.wait_for_standbys()
                    await taker.take_snapshot(even_if_unchanged=True)
                await store.wait_for_freed_space()

    async def _drop_failed_update(self, *, is_undoing: bool) -> bool:
        """Drop the snapshots of a failed update that no restore needs. Return whether there were any."""
        checkpoint = self._context.state.restores.get(self._store.record.group.project)
        snapshots = await self._failed_update.expendable(checkpoint, is_undoing=is_undoing)
        if not snapshots:
            return False
        unneeded = [snapshot for snapshot in await self._expendable() if snapshot in snapshots]
        await self._drop(unneeded, "a failed update has taken the pool's space")
        return bool(unneeded)

    async def _drop_expired(self, keep_s: float) -> None:
        """Renew the pins that are still needed, and drop what is too old."""
        record = self._store.record
        now_ms = self._context.clock.wall()
        earliest_ms = earliest_time(self._context.clock)
        renewed = [Pin(snapshot, WallMs(now_ms + FOUND_PIN_MS)) for snapshot in self._needed_by_restores()]

        # Thinning keeps only the last snapshot of a period, which after a removal is one without the removed volumes.
        deletion = record.group.recent_deletion(earliest_ms)
        if deletion is not None:
            before_deletion = record.history.at(deletion.at_ms)
            if before_deletion is not None:
                renewed.append(Pin(before_deletion.snapshot, deletion.until_ms))

        # If it is this clock that is behind, the stored dates are right and will be needed again.
        if not is_in_doubt(self._context.clock):
            await self._change(self._redated)
        else:
            await self._change(lambda history: history.with_reading(self._context.clock.wall()))
        await self._change(lambda history: thinned(history.with_pins(renewed), now_ms, keep_s, earliest_ms))

    def _redated(self, history: History) -> History:
        now_ms = self._context.clock.wall()
        return history.with_reading(now_ms).redated(now_ms)

    async def _pin_for_release(self, taker: SnapshotTaker) -> None:
        entry = await self._pin_present(taker, BRIEF_PIN_MS)

        # The number is read after the snapshot. Otherwise that could already have the migration of its release.
        await self._context.replica.read_barrier()
        last = self._context.state.releases.get(self._store.record.group.project)
        release = last.number + 1 if last else 1
        await self._pin(lambda history: history.entry_of(entry.snapshot), RELEASE_PIN_MS, release)

    async def _find(self, query: FindSnapshot, taker: SnapshotTaker) -> FoundSnapshot | None:
        if query.snapshot is None and query.at_ms is None:
            present = await self._pin_present(taker, FOUND_PIN_MS)
            query = replace(query, snapshot=present.snapshot, at_ms=self._context.clock.wall())
        await self._store.update(taker.with_current)
        entry = await self._pin(lambda history: _choose(self._redated(history), query), FOUND_PIN_MS)
        if entry is None:
            return None

        path = self._store.path_of(entry.snapshot)
        names = await on_disk(lambda: sorted(child.name for child in path.iterdir()))
        at_ms = entry.at_ms if query.at_ms is None else entry.instant(query.at_ms)
        history = self._redated(self._store.record.history)
        is_ambiguous = query.snapshot is None and history.is_ambiguous(query.at_ms or at_ms)
        return FoundSnapshot(snapshot=entry.snapshot, at_ms=at_ms, entries=tuple(names), is_ambiguous=is_ambiguous)

    async def _pin_present(self, taker: SnapshotTaker, duration_ms: int) -> Entry:
        with trio.move_on_after(SNAPSHOT_TIMEOUT_S) as waiting:
            await taker.take_snapshot()
        if waiting.cancelled_caught:
            raise NotAvailableError(taker.failure or "no snapshot could be taken; see `orca status`")

        newest = await self._pin(lambda history: history.entry_of(self._store.record.newest), duration_ms)
        if newest is None:
            raise ConflictError("the newest snapshot is not in the history yet; try again")
        return newest

    async def _pin(self, choose: Callable[[History], Entry | None], duration_ms: int, release: int = 0) -> Entry | None:
        """Choose an entry and pin it. That is one step, because a new snapshot can thin the history at any time."""
        chosen: Entry | None = None

        def with_pin(history: History) -> History:
            nonlocal chosen
            chosen = choose(history)
            if chosen is None:
                return history
            until_ms = WallMs(self._context.clock.wall() + duration_ms)
            return history.with_pins([Pin(chosen.snapshot, until_ms, release)])

        await self._store.update(lambda record: replace(record, history=with_pin(record.history)))
        return chosen

    async def _expendable(self) -> list[SnapshotId]:
        """Return the snapshots that may give way, in order. One that a restore needs never does."""
        # Without a current state, any pin that is not for a release may be for a restore.
        needed = [pin.snapshot for pin in self._store.record.history.pins if not pin.release]
        with trio.move_on_after(QUORUM_TIMEOUT_S), suppress(OrcaError):
            await self._context.replica.read_barrier()
            needed = self._needed_by_restores()
        return expendable(self._store.record.history, needed)

    def _needed_by_restores(self) -> list[SnapshotId]:
        sources = needed_sources(self._context.state, earliest_time(self._context.clock))
        group = self._store.record.group
        return [source.snapshot for source in sources if source.snapshot and source.group == group.id]

    async def _measure(self) -> list[int]:
        """Return for each snapshot the bytes that it has and the next one lacks."""
        sizes = {}
        for pair in pairwise(self._store.record.history.snapshots):
            size = self._sizes.get(pair)
            if size is None:
                earlier, later = map(self._store.path_of, pair)
                size = await on_disk(btrfs.bytes_only_in, earlier, later)
                self._sizes[pair] = size
            sizes[pair] = size
        self._sizes = sizes
        return [size + SNAPSHOT_BYTES for size in sizes.values()]

    async def _drop(self, snapshots: Collection[SnapshotId], reason: str) -> None:
        if snapshots:
            project = self._store.record.group.project
            _log.info("dropping snapshots from the history", project=project, count=len(snapshots), reason=reason)
            if self._store.pool.space.is_full:
                await self._store.pool.history_reserve.release()
            await self._change(lambda history: history.only(set(history.snapshots).difference(snapshots)))

    async def _change(self, change: Callable[[History], History]) -> None:
        before = self._store.record
        await self._store.update(lambda record: record.with_history(change(record.history), self._in_use()))
        if self._store.record.snapshots != before.snapshots:
            self._dropped()


def _choose(history: History, query: FindSnapshot) -> Entry | None:
    """Return the entry that a query asks for."""
    if query.snapshot is not None or query.at_ms is None:
        return history.entry_of(query.snapshot)
    pinned = history.before_release(query.release) if query.release else None
    if pinned is not None and abs(pinned.instant(query.at_ms) - query.at_ms) < RELEASE_SKEW_MS:
        return pinned
    return history.at(query.at_ms)
