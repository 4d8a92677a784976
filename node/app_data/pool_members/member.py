"""Make this node's copy of one group follow the group's record."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.failover_records import FailoverGroup, FailoverPhase
from node.app_data.history.keeper import HistoryKeeper
from node.app_data.pool import subvolumes
from node.app_data.pool.context import FailoverContext
from node.app_data.pool.member_record import CopyRecord
from node.app_data.pool.member_store import CopyStore
from node.app_data.pool.volume_mounts import VolumeMounts
from node.app_data.pool_members.ownership import Ownership
from node.app_data.replication.receiver import Receiver
from node.app_data.replication.sender import NESTED, Sender
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.stoppable_task import StoppableTask
from node.core.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.failover import CopyFault, CopyReport, SnapshotId, WriteHold
from orca.model.ids import NodeId
from orca.model.volume_view import describe_lost_span

RETRY_S: Final = 1.0
RECHECK_S: Final = 60.0
"""A copy is also checked at each offer, and the live data at each round."""
GARBAGE_S: Final = 3.0
CHANGE_TIMEOUT_S: Final = 3600.0
OUTDATED: Final = "a standby has later data, so its disk must have been restored"
FAILURE_KEPT_S: Final = 30.0
"""How long a failure to take snapshots is reported after the last attempt. An election stops the attempts."""
FULL: Final = "its pool is full and cannot grow; free some space on its disk"


class Member:
    """`publish` is called when the report may have changed."""

    def __init__(self, shared: FailoverContext, store: CopyStore, publish: Callable[[], None]) -> None:
        self._shared, self._context, self._changed = shared, shared.transfers, shared.changed
        self.store, self._publish = store, publish
        self._progress = Wakeup()
        self.mounts = VolumeMounts(shared.transfers, store, shared.restores)
        self.receiver = Receiver(store, self._progress.notify)
        self.history = HistoryKeeper(shared.transfers, store, self._in_use, self._progress.notify)
        self.sender: Sender | None = None
        self.ownership: Ownership | None = None
        self._sending: StoppableTask | None = None
        self._owning: StoppableTask | None = None
        self._failure = ""
        self._send_failure = ("", 0.0)
        self._is_checked = False

    def report(self) -> CopyReport | None:
        """Return the report; None until the copy has been checked against its record."""
        record, pool = self.store.record, self.store.pool
        own, now = record.report(pool.mount), trio.current_time()
        if self.sender is not None:
            self._send_failure = (self.sender.failure, now + FAILURE_KEPT_S)
        send_failure, until = self._send_failure
        failure = self._failure or (send_failure if now < until and record.has_live else "")
        if not (self._is_checked or failure):
            return None
        if own.final is not None and not record.is_owner and self.receiver.current_at_ms is not None:
            own = replace(own, final_at_ms=max(self.receiver.current_at_ms, own.final_at_ms or 0))
        if failure:
            own = replace(own, fault=CopyFault.UNAVAILABLE, problem=FULL if pool.space.is_full else failure, final=None)
        elif pool.space.is_full and own.fault is CopyFault.NONE:
            own = replace(own, fault=CopyFault.FULL, problem=FULL)
        if self.receiver.was_damaged:
            own = replace(own, was_damaged=True)
        if self.ownership is not None:
            own = self.ownership.report(own, now)
        if self.sender is not None:
            own = self.sender.shipping.report(own, self._context.clock.wall())
            own = replace(own, problem=NESTED) if self.sender.has_nested_subvolumes else own
        return own

    async def confirm(self, hold: WriteHold, standby: NodeId | None = None) -> None:
        """Wait until `standby`, or else any that counts, has all that was written so far.

        Raises ConflictError if the epoch of `hold` has ended, and NotAvailableError if its time has.
        """
        with trio.move_on_after(hold.timeout_s):
            sender, ticket = None, 0
            while True:
                group, heard = self.store.record.group, self._progress.count
                if group.id != hold.group or group.epoch > hold.epoch:
                    raise ConflictError("the owner of the volumes has changed")
                if self.sender is not None and self.sender is not sender and group.epoch == hold.epoch:
                    sender, ticket = self.sender, self.sender.shipping.take_ticket(trio.current_time())
                    self._progress.notify()
                if sender is not None and sender is self.sender:
                    shipping = sender.shipping
                    if shipping.is_confirmed(ticket) if standby is None else shipping.has_reached(ticket, standby):
                        return
                await self._progress.wait(heard)
        raise NotAvailableError("no standby has confirmed the data")

    async def run(self) -> None:
        """Run until this node no longer has a part in the group, and its copy is gone."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._collect_garbage)
            nursery.start_soon(self._publish_progress)
            nursery.start_soon(self.history.run)
            nursery.start_soon(self.receiver.run)
            while True:
                seen = self._current()
                try:
                    if await self._follow(nursery):
                        break
                    self._failure = ""
                except OrcaError as error:
                    self._failure = failure_text(error)
                self._progress.notify()
                with trio.move_on_after(RETRY_S if self._failure or seen is None else RECHECK_S):
                    while self._current() is seen and (self._failure or not self._must_give_up()):
                        await self._changed.wait(self._changed.count)
            nursery.cancel_scope.cancel()

    def _in_use(self) -> tuple[SnapshotId, ...]:
        """A standby's next snapshot may build on any that its owner has."""
        record = self.store.record
        return record.holdings.get(record.group.owner, ()) if self.sender is None else self.sender.shipping.in_use()

    def _must_give_up(self) -> bool:
        return self._shared.is_removed() or self._is_outdated()

    def _is_outdated(self) -> bool:
        return self.sender is not None and self.sender.shipping.is_outdated

    def _current(self) -> FailoverGroup | None:
        stored = self.store.record.group
        group = self._context.state.failover.get(stored.project)
        return group if group is not None and group.id == stored.id else None

    async def _follow(self, nursery: trio.Nursery) -> bool:
        """Take one step; return whether the copy is gone."""
        store, mount = self.store, self.store.pool.mount
        if (
            self._shared.is_removed() or store.record.node != self._context.node
        ):  # it may have joined again, as a new node
            await self._leave(is_known_to_be_safe=False)
            return True
        if (group := self._current()) is None and await self._has_ended():
            await self._leave(is_known_to_be_safe=not store.record.group.volumes)
            return True
        await self._check()
        if group is not None and group.version > store.record.group.version:
            await self._adopt(group)
        record = store.record
        if record.node not in record.group.members:
            await self._leave(is_known_to_be_safe=True)
            return True
        if not record.has_live and await on_disk(store.live.exists):
            await store.set_live_aside("is no longer current on its node; what that had")
        if not record.has_live:
            await self.mounts.forget_unused()
            await store.delete_replacement()
        if (source := record.live_source(mount)) is not None:
            await store.make_live(source)
            await store.update(lambda record: replace(record, has_live=True, seal=0))
        self._start_tasks(nursery)
        return False

    async def _has_ended(self) -> bool:
        """A state that is being replayed may not have the group yet."""
        with trio.move_on_after(RETRY_S), suppress(OrcaError):
            await self._context.replica.read_barrier()
            return self._current() is None
        return False

    async def _check(self) -> None:
        store = self.store
        if self._is_outdated():
            await store.update(lambda record: replace(record, has_live=False, damage=OUTDATED))
            await self._stop_tasks(may_serve=False)
        if store.record.has_live and not await on_disk(store.live.exists):
            await self._stop_tasks(may_serve=False)
            await store.update(lambda record: replace(record, has_live=False))
        if not store.record.has_live:
            await self.receiver.check_intact()
        self._is_checked = True

    async def _adopt(self, group: FailoverGroup) -> None:
        store, mount = self.store, self.store.pool.mount
        after, is_same_epoch = store.record.adopted(group), group.epoch == store.record.group.epoch
        if not (is_same_epoch and after.may_send(mount)):
            await self._stop_tasks(may_serve=is_same_epoch and after.may_serve(mount))
        if not is_same_epoch or group.phase is FailoverPhase.ELECTING:
            self.receiver.interrupt()
        before = store.record
        if before.has_live and not after.has_live:
            await self._give_up_live(before, group)
        elif before.newest is not None and not group.descends_from(before.newest):
            await store.set_snapshot_aside(before.newest, "went on from earlier data than this node had; its copy")
        await store.update(lambda record: record.adopted(group))
        if self.sender is not None:
            await self.sender.adopt(group)
        self._changed.notify()

    async def _give_up_live(self, record: CopyRecord, group: FailoverGroup) -> None:
        store = self.store
        has_no_writers = record.group.is_switching_over or record.group.mount != store.pool.mount
        is_shipped = record.newest is not None and group.descends_from(record.newest)
        if has_no_writers and is_shipped and not await store.has_changed(is_exact=True):
            await store.delete_live()
            return
        reason = "has another owner now; the former one's data"
        data_at_ms = None if group.takeover is None else group.takeover.data_at_ms
        changed_at_ms = (await on_disk(subvolumes.describe, store.live)).changed_at_ms
        span = (data_at_ms, changed_at_ms) if data_at_ms is not None and changed_at_ms > data_at_ms else None
        if span is not None:
            reason += f", which last changed {describe_lost_span(*span)} after the copy that took over,"
        await store.set_live_aside(reason, span)

    async def _leave(self, *, is_known_to_be_safe: bool) -> None:
        """A group that simply is not there any more may have been lost with the cluster's state."""
        store = self.store
        await self._stop_tasks(may_serve=False)
        self.receiver.interrupt()
        if await on_disk(store.live.exists):
            if is_known_to_be_safe and store.record.has_live:
                await self.mounts.release_others()
            is_empty = await on_disk(lambda: all(path.name.startswith(".") for path in store.live.iterdir()))
            await (store.delete_live() if is_empty else store.set_live_aside("no longer fails over; its former copy"))
        elif not is_known_to_be_safe and store.record.newest is not None:
            await store.set_snapshot_aside(store.record.newest, "no longer fails over; the copy of its standby")
        await store.delete()

    def _start_tasks(self, nursery: trio.Nursery) -> None:
        context, store = self._context, self.store
        if self.sender is None and store.record.may_send(store.pool.mount):
            self.sender = Sender(store, context.mesh, context.clock, self._progress)
            self._sending = StoppableTask(nursery, self.sender.run)
        if self.ownership is None and store.record.may_serve(store.pool.mount):
            group = store.record.group
            hold = WriteHold(project=group.project, group=group.id, epoch=group.epoch, timeout_s=CHANGE_TIMEOUT_S)
            self.ownership = Ownership(
                self._shared,
                store,
                self.mounts,
                confirm=lambda standby: self._confirm_own(hold, standby),
                keep=self._keep,
                publish=self._publish,
            )
            self._owning = StoppableTask(nursery, self.ownership.run)

    async def _confirm_own(self, hold: WriteHold, standby: NodeId | None) -> None:
        """While replicas are stopped for it, a confirmation may take no longer than that of a response."""
        group = self.store.record.group
        await self.confirm(
            replace(hold, timeout_s=group.settings.hold_timeout_s) if group.closed_ids else hold, standby
        )

    async def _keep(self) -> SnapshotId:
        if self.sender is None:
            raise NotAvailableError("the owner of the volumes is being elected")
        return await self.history.keep_for_undo(self.sender)

    async def _stop_tasks(self, *, may_serve: bool) -> None:
        self.sender = None
        if self._sending is not None:
            await self._sending.stop()
        if not may_serve and self._owning is not None:
            self.ownership = None
            self._publish()
            await self._owning.stop()

    async def _publish_progress(self) -> None:
        while True:
            heard = self._progress.count
            self._publish()
            if self._is_outdated():
                self._changed.notify()
            await self._progress.wait(heard)

    async def _collect_garbage(self) -> None:
        while True:
            heard = self._progress.count
            with suppress(OrcaError):  # it is tried again after the next snapshot
                await self.store.collect_garbage()
            await self._progress.wait(heard)
            await trio.sleep(GARBAGE_S)
