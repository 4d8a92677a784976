"""Keep a member's history within its time and space, and respond to queries about it. `history` has the rules."""

from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import pairwise
from typing import Final, assert_never

import structlog
import trio
from msgspec.structs import replace

from consensus.state.backup_queries import needed_sources
from node.app_data.history.retention import RELEASE_PIN_MS, Entry, History, Pin, exceeds_budget
from node.app_data.history.rpc import (
    FindSnapshot,
    FoundSnapshot,
    HistoryReply,
    ListSnapshots,
    PinForRelease,
    Query,
)
from node.app_data.pool import btrfs
from node.app_data.pool.member_store import CopyStore
from node.app_data.replication.sender import Sender
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.clock_jumps import ClockJumps
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model._restore import UNDO_MS
from orca.model.failover import SnapshotId
from orca.model.units import WallMs

_log = structlog.get_logger("orca.storage")
CHECK_S: Final = 30.0
"""btrfs takes about this long to free the space of a deleted snapshot."""
FOUND_PIN_MS: Final = 3_600_000
"""Time for a user to read a plan, and for the restore to reach this snapshot."""
RELEASE_SKEW_MS: Final = 600_000
"""A pin that is further from its release was made for a deploy that changed nothing, or for a project since removed."""
SNAPSHOT_BYTES: Final = 2**20
"""About the metadata that any snapshot keeps."""
SNAPSHOT_TIMEOUT_S: Final = 120.0
STANDBYS_TIMEOUT_S: Final = 5.0


class HistoryKeeper:
    """`in_use` returns the snapshots that must stay for other reasons. `dropped` is called when some can be deleted."""

    def __init__(
        self,
        context: TransferContext,
        store: CopyStore,
        in_use: Callable[[], Collection[SnapshotId]],
        dropped: Callable[[], None],
    ) -> None:
        self._context, self._store, self._in_use, self._dropped = context, store, in_use, dropped
        self._sizes: dict[tuple[SnapshotId, SnapshotId], int] = {}
        self._jumps = ClockJumps()

    async def run(self) -> None:
        """Run until cancelled."""
        self._jumps.has_jumped_ahead(self._context.clock.wall(), trio.current_time())  # the first reading
        while True:
            await trio.sleep(CHECK_S)
            with suppress(OrcaError):  # it is tried again
                await self.maintain()

    async def maintain(self) -> None:
        """Drop what is too old, and the oldest of the rest while it takes too much space. Raises OrcaError."""
        settings, space = self._store.record.group.settings.history, self._store.pool.space
        now_ms = self._context.clock.wall()
        renewed = [Pin(snapshot, WallMs(now_ms + FOUND_PIN_MS)) for snapshot in self._needed()]
        deletion = self._store.record.group.recent_deletion(now_ms)
        if deletion is not None and (last := self._store.record.history.at(deletion.at_ms)) is not None:
            # Thinning keeps only the last snapshot of a period, which is the one without the removed volumes.
            renewed.append(Pin(last.snapshot, deletion.until_ms))
        if not self._jumps.has_jumped_ahead(now_ms, trio.current_time()):
            await self._change(lambda history: history.with_pins(renewed).thinned(now_ms, settings.keep_s))

        if space.is_low and sum(await self._measure()) > space.negligible_bytes:
            expendable = await self._expendable()
            await self._drop(expendable if space.is_full else expendable[: (len(expendable) + 1) // 2], "pool space")
            return
        budget_bytes = settings.bytes_max or space.history_bytes
        while space.size - space.free > budget_bytes and exceeds_budget(await self._measure(), budget_bytes):
            if not (expendable := await self._expendable()):
                return
            await self._drop(expendable[:1], "budget")

    async def respond(self, query: Query, sender: Sender) -> HistoryReply:
        """Respond as the owner. Raises OrcaError."""
        match query:
            case ListSnapshots():
                return HistoryReply(history=self._store.record.history)
            case PinForRelease():
                await self._pin_for_release(sender)
                return HistoryReply()
            case FindSnapshot():
                return HistoryReply(found=await self._find(query, sender))
            case _:
                assert_never(query)

    async def keep_for_undo(self, sender: Sender) -> SnapshotId:
        """Pin the present data, which must not be changing, and give each standby a moment to get it."""
        snapshot = (await self._pin_present(sender, UNDO_MS)).snapshot
        shipping = sender.shipping
        ticket = shipping.take_ticket(trio.current_time())
        with trio.move_on_after(STANDBYS_TIMEOUT_S):
            await sender.wait_until(
                lambda: all(lane.failures or shipping.has_reached(ticket, at) for at, lane in shipping.lanes.items())
            )
        return snapshot

    async def _pin_for_release(self, sender: Sender) -> None:
        """The number is read afterwards. A snapshot that may have a release's migration is never pinned for it."""
        entry, project = await self._pin_present(sender, FOUND_PIN_MS // 60), self._store.record.group.project
        await self._context.replica.read_barrier()
        last = self._context.state.releases.get(project)
        await self._pin(
            lambda history: history.entry_of(entry.snapshot), RELEASE_PIN_MS, last.number + 1 if last else 1
        )

    async def _find(self, query: FindSnapshot, sender: Sender) -> FoundSnapshot | None:
        if query.snapshot is None and query.at_ms is None:
            present = await self._pin_present(sender, FOUND_PIN_MS)
            query = replace(query, snapshot=present.snapshot, at_ms=self._context.clock.wall())
        await self._store.update(sender.with_current)
        if (entry := await self._pin(lambda history: _choose(history, query), FOUND_PIN_MS)) is None:
            return None
        path = self._store.path_of(entry.snapshot)
        names = await on_disk(lambda: sorted(child.name for child in path.iterdir()))
        at_ms = entry.at_ms if query.at_ms is None else entry.instant(query.at_ms)
        return FoundSnapshot(snapshot=entry.snapshot, at_ms=at_ms, entries=tuple(names))

    async def _pin_present(self, sender: Sender, duration_ms: int) -> Entry:
        with trio.move_on_after(SNAPSHOT_TIMEOUT_S) as waiting:
            await sender.take_snapshot()
        if waiting.cancelled_caught:
            raise NotAvailableError(sender.failure or "no snapshot could be taken; see `orca status`")
        newest = await self._pin(lambda history: history.entry_of(self._store.record.newest), duration_ms)
        if newest is None:
            raise ConflictError("the newest snapshot is not in the history yet; try again")
        return newest

    async def _pin(self, choose: Callable[[History], Entry | None], duration_ms: int, release: int = 0) -> Entry | None:
        """Choosing and pinning are one step, because a new snapshot can thin the history at any time."""
        chosen: Entry | None = None

        def with_pin(history: History) -> History:
            nonlocal chosen
            if (chosen := choose(history)) is None:
                return history
            return history.with_pins([Pin(chosen.snapshot, WallMs(self._context.clock.wall() + duration_ms), release)])

        await self._store.update(lambda record: replace(record, history=with_pin(record.history)))
        return chosen

    async def _expendable(self) -> list[SnapshotId]:
        """Without a current state, any pin that is not for a release may be for a restore."""
        needed = [pin.snapshot for pin in self._store.record.history.pins if not pin.release]
        with trio.move_on_after(STANDBYS_TIMEOUT_S), suppress(OrcaError):
            await self._context.replica.read_barrier()
            needed = self._needed()
        return self._store.record.history.expendable(needed)

    def _needed(self) -> list[SnapshotId]:
        sources, group = needed_sources(self._context.state, self._context.clock.wall()), self._store.record.group
        return [source.snapshot for source in sources if source.snapshot and source.group == group.id]

    async def _measure(self) -> list[int]:
        """Return what each snapshot has that the next one lacks."""
        sizes = {}
        for pair in pairwise(self._store.record.history.snapshots):
            if (size := self._sizes.get(pair)) is None:
                size = self._sizes[pair] = await on_disk(btrfs.bytes_only_in, *map(self._store.path_of, pair))
            sizes[pair] = size
        self._sizes = sizes
        return [size + SNAPSHOT_BYTES for size in sizes.values()]

    async def _drop(self, snapshots: Collection[SnapshotId], reason: str) -> None:
        if snapshots:
            project = self._store.record.group.project
            _log.info("dropping snapshots from the history", project=project, count=len(snapshots), reason=reason)
            await self._change(lambda history: history.only(set(history.snapshots).difference(snapshots)))

    async def _change(self, change: Callable[[History], History]) -> None:
        before = self._store.record
        await self._store.update(lambda record: record.with_history(change(record.history), self._in_use()))
        if self._store.record.snapshots != before.snapshots:
            self._dropped()


def _choose(history: History, query: FindSnapshot) -> Entry | None:
    if query.snapshot is not None or query.at_ms is None:
        return history.entry_of(query.snapshot)
    pinned = history.before_release(query.release) if query.release else None
    if pinned is not None and abs(pinned.instant(query.at_ms) - query.at_ms) < RELEASE_SKEW_MS:
        return pinned
    return history.at(query.at_ms)
