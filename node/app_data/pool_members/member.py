"""Make this node's data of one group follow the group's record in the state."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from consensus.failover.ownership import is_versioned_in
from consensus.state.queries.updates.status import running_update
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.history.keeper import HistoryKeeper
from node.app_data.pool import subvolumes
from node.app_data.pool.context import PoolContext
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.volume_mounts import VolumeMounts
from node.app_data.pool_members.ownership import Ownership
from node.app_data.replication.confirmation import OnProgress
from node.app_data.replication.lease import may_grant_permit
from node.app_data.replication.patience import Patience, RecentDelays
from node.app_data.replication.receiver import Receiver
from node.app_data.replication.rounds import LeasedData
from node.app_data.replication.sender import NESTED, Sender
from node.app_data.replication.trial_writes import TRIAL_EVERY_S, TrialWrites
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.clock.polling import sleep_until_poll
from node.core.tasks.stoppable_task import StoppableTask
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.failover.reports import CopyFault, CopyReport, SnapshotId
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from orca.model.updates.progress import UpdatePhase
from orca.model.volumes.views import describe_lost_span

KEEP_ATTEMPTS: Final = 3
RETRY_S: Final = 1.0
RECHECK_S: Final = 60.0
"""A standby's data is also checked at each offer, and the live data at each round."""
GARBAGE_S: Final = 1.0
PUBLISH_PAUSE_S: Final = 0.05
"""Each held response makes progress several times, and a report covers every project in the pool."""
CHANGE_TIMEOUT_S: Final = 3600.0
OUTDATED: Final = "a standby has later data, so its disk must have been restored"
DIVERGED: Final = "may have had another history on this node before the quorum was recovered; its copy"
FAILURE_KEPT_S: Final = 30.0
"""How long a failure to take snapshots is reported after the last attempt. An election stops the attempts."""
FULL: Final = "its pool is full and cannot grow; free some space on its disk"


class Member:
    """A node's part in one group, as its owner or a standby.

    `publish` is called when the report may have changed, and `lease_changed` when the result of `leased` may have.
    """

    def __init__(
        self, shared: PoolContext, store: MemberStore, publish: Callable[[], None], lease_changed: Callable[[], None]
    ) -> None:
        self._shared = shared
        self._context = shared.transfers
        self._changed = shared.changed
        self.store = store
        self._publish = publish
        self._lease_changed = lease_changed
        self._is_running = True
        self._progress = Wakeup()
        self.mounts = VolumeMounts(shared.transfers, store, shared.restores)
        self.receiver = Receiver(store, self._progress.notify)
        self.history = HistoryKeeper(shared.transfers, store, self._in_use, self._progress.notify)
        self.sender: Sender | None = None
        self.ownership: Ownership | None = None
        self._sending: StoppableTask | None = None
        self._owning: StoppableTask | None = None
        self._failure = ""
        self._send_failure = ""
        self._send_failure_until = 0.0
        self._is_checked = False
        self._live_position: SnapshotId | None = None
        """How far the owner's live data had passed its newest snapshot when it last stopped sending."""
        self._delays = RecentDelays()
        self._trial_writes = TrialWrites()

    def report(self) -> CopyReport | None:
        """Return the report; None until the member's data has been checked against its record."""
        record = self.store.record
        pool = self.store.pool
        now = trio.current_time()
        failure = self._failure_to_report(now)
        if not (self._is_checked or failure):
            return None

        own = self.receiver.journal.report(record.report(pool.mount, self._live_position), record)
        if not record.is_owner:
            own = self.receiver.lease.report(own, record.group, now)
            own = replace(own, is_slow=self._trial_writes.pace.is_slow(now))
        own = replace(own, daily_write_bytes=self.store.wear.daily_bytes(now))
        if own.final is not None and not record.is_owner and self.receiver.current_at_ms is not None:
            own = replace(own, final_at_ms=max(self.receiver.current_at_ms, own.final_at_ms or 0))
        if failure:
            own = replace(own, fault=CopyFault.UNAVAILABLE, problem=FULL if pool.space.is_full else failure, final=None)
        elif pool.space.is_full and own.fault is CopyFault.NONE:
            own = replace(own, fault=CopyFault.FULL, problem=FULL)
        if self.receiver.was_damaged:
            own = replace(own, was_damaged=True)
        own = replace(own, wrong_patch=self.receiver.proofs.recent_difference(now))

        if self.ownership is not None:
            own = self.ownership.report(own, now)
        if self.sender is not None:
            own = self.sender.shipping.report(own, now, self._context.clock.wall())
            own = replace(own, delay=self._delays.worst(now), distrusts_patches=not record.trusts_patches)
            if self.sender.has_nested_subvolumes:
                own = replace(own, problem=NESTED)
        return own

    def _failure_to_report(self, now: float) -> str:
        if self.sender is not None:
            self._send_failure = self.sender.failure
            self._send_failure_until = now + FAILURE_KEPT_S
        if self._failure:
            return self._failure
        return self._send_failure if now < self._send_failure_until and self.store.record.has_live else ""

    async def confirm_response(self, hold: WriteHold, on_progress: OnProgress, *, may_use_lease: bool) -> None:
        """Wait until a standby has all that was written so far, for as long as one receives data.

        Raises ConflictError if the epoch of `hold` has ended, and NotAvailableError if nothing progresses for its time.
        """
        patience = Patience(hold.timeout_s, self._delays, trio.current_time())
        is_confirmed = self._confirmation(hold, None, may_journal=True, may_use_lease=may_use_lease)
        look_at = trio.current_time() + patience.look_every_s
        try:
            while True:
                heard = self._progress.count
                if self.lets_pass(hold) or is_confirmed():
                    return

                now = trio.current_time()
                if now >= look_at:
                    look_at = now + patience.look_every_s
                    if self.sender is not None and patience.look(self.sender.progress_at(now), now):
                        await on_progress()
                    if now >= patience.deadline:
                        raise NotAvailableError("no standby has confirmed the data")
                await self._progress.wait(heard, look_at - now)
        except BaseException:
            patience.on_unconfirmed(trio.current_time())
            raise

    def lets_pass(self, hold: WriteHold) -> bool:
        """Return whether this node sends under the hold's epoch, and output under `hold` needs no confirmation."""
        return self.sender is not None and self.sender.shipping.lets_pass(hold)

    def leased(self, hold: WriteHold) -> LeasedData | None:
        """Return the data that a lease covers under the hold's epoch, and under the state's version of the group."""
        in_state = self._group_in_state()
        if self.sender is None or in_state is None or not self._is_running:
            return None
        return self.sender.leased() if may_grant_permit(hold, self.sender.shipping.group, in_state) else None

    def renew_lease(self) -> None:
        """Take a ticket that nothing waits for. Its round asks the standbys again if their lease is getting old."""
        if self.sender is not None:
            self.sender.take_ticket(may_journal=True, may_use_lease=True)

    def _confirmation(
        self, hold: WriteHold, standby: NodeId | None, *, may_journal: bool, may_use_lease: bool = False
    ) -> Callable[[], bool]:
        """Return a check whether `standby`, or else any that counts, has all that was written before its first call.

        Call the check after each progress. It raises ConflictError if the epoch of `hold` has ended.
        """
        sender: Sender | None = None
        ticket = 0

        def is_confirmed() -> bool:
            nonlocal sender, ticket
            group = self.store.record.group

            # The write went to the live data of the hold's epoch. A later epoch may lack it, even on this node: a
            # reboot loses what was not synced. Its snapshots would confirm a write that they do not have.
            if group.id != hold.group or group.epoch > hold.epoch:
                raise ConflictError("the owner of the volumes has changed")

            # An election that is called off gives the epoch a new sender, which knows nothing of earlier tickets.
            if self.sender is not None and self.sender is not sender and group.epoch == hold.epoch:
                sender = self.sender
                ticket = sender.take_ticket(may_journal=may_journal, may_use_lease=may_use_lease)

            if sender is None or sender is not self.sender:
                return False
            if standby is None:
                return sender.shipping.is_confirmed(ticket)
            return sender.shipping.has_reached(ticket, standby)

        return is_confirmed

    async def run(self) -> None:
        """Run until this node no longer has a part in the group, and the member's directory is gone."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._collect_garbage)
            nursery.start_soon(self._publish_progress)
            nursery.start_soon(self._watch_lease)
            nursery.start_soon(self.history.run)
            nursery.start_soon(self.receiver.run)
            nursery.start_soon(self._time_writes)
            while True:
                seen = self._group_in_state()
                try:
                    has_left = await self._follow(nursery)
                    if has_left:
                        break
                    self._failure = ""
                except OrcaError as error:
                    self._failure = failure_text(error)
                self._progress.notify()
                await self._wait_for_change(seen)
            nursery.cancel_scope.cancel()

    async def _wait_for_change(self, seen: FailoverGroup | None) -> None:
        with trio.move_on_after(RETRY_S if self._failure or seen is None else RECHECK_S):
            while self._group_in_state() is seen:
                must_give_up = self._shared.is_removed() or self._is_outdated()
                if must_give_up and not self._failure:  # after a failure, trying again at once would spin
                    return
                await self._changed.wait(self._changed.count)

    def _in_use(self) -> tuple[SnapshotId, ...]:
        """Return the snapshots that replication needs. A standby's next one may build on any that its owner has."""
        if self.sender is not None:
            return self.sender.shipping.in_use()
        record = self.store.record
        return record.holdings.get(record.group.owner, ())

    def _is_outdated(self) -> bool:
        return self.sender is not None and self.sender.shipping.is_outdated

    def _group_in_state(self) -> FailoverGroup | None:
        stored = self.store.record.group
        group = self._context.state.failover.get(stored.project)
        return group if group is not None and group.id == stored.id else None

    async def _follow(self, nursery: trio.Nursery) -> bool:
        """Bring the member in line with the state. Return whether it has left the group."""
        store = self.store
        has_joined_as_new_node = store.record.node != self._context.node
        if self._shared.is_removed() or has_joined_as_new_node:
            await self._leave(is_known_to_be_safe=False)
            return True

        group = self._group_in_state()
        if group is None:
            has_ended = await self._has_ended()
            if has_ended:
                # A group ends once its volumes have left. If it still had some, it was lost with the cluster's state.
                await self._leave(is_known_to_be_safe=not store.record.group.volumes)
                return True

        await self._check()
        # Until a forced recovery has reached the group, its version may follow another history than the stored one.
        is_comparable = group is not None and is_versioned_in(group, self._context.state.epoch)
        if group is not None and is_comparable and group.version > store.record.group.version:
            await self._adopt(group)
        record = store.record
        if record.node not in record.group.members:
            await self._leave(is_known_to_be_safe=True)
            return True

        if not record.has_live:
            # Live data that the record disowns may still have writes that no snapshot has.
            if await on_disk(store.live.exists):
                await self.mounts.vacate()
                await store.set_live_aside("is no longer current on its node; what that had")
            await self.mounts.forget_unused()
            await store.delete_replacement()

        source = record.live_source(store.pool.mount)
        if source is not None:
            self._live_position = None
            await store.make_live(source)
            await store.update(lambda record: replace(record, has_live=True, seal=0))
        self._start_tasks(nursery)
        return False

    async def _has_ended(self) -> bool:
        """Return whether the quorum confirms that the group is gone. A state that is being replayed may lack it too."""
        with trio.move_on_after(RETRY_S), suppress(OrcaError):
            await self._context.replica.read_barrier()
            return self._group_in_state() is None
        return False

    async def _check(self) -> None:
        """Correct the record if the member's data is outdated, missing or modified."""
        store = self.store
        if self._is_outdated():
            await store.update(lambda record: replace(record, has_live=False, damage=OUTDATED))
            await self._stop_tasks(may_serve=False)

        if store.record.has_live:
            exists = await on_disk(store.live.exists)
            if not exists:
                await self._stop_tasks(may_serve=False)
                await store.update(lambda record: replace(record, has_live=False))

        if not store.record.has_live:
            await self.receiver.check_intact()
        await self._find_live_position()
        self._is_checked = True

    async def _find_live_position(self) -> None:
        position = None
        if self.sender is None:
            with suppress(ConflictError):  # then its snapshot counts, and a standby with patches wins an election
                position = await on_disk(self.store.find_live_position)
        self._live_position = position

    async def _adopt(self, group: FailoverGroup) -> None:
        """Store a later version of the group, after ending what it no longer allows."""
        store = self.store
        mount = store.pool.mount
        after = store.record.adopted(group)
        may_have_diverged = store.record.may_have_diverged(group)
        is_same_epoch = group.epoch == store.record.group.epoch and not may_have_diverged

        # Once the version is stored, the member reports its newest snapshot as final. None may be added after that.
        if not (is_same_epoch and after.may_send(mount)):
            await self._stop_tasks(may_serve=is_same_epoch and after.may_serve(mount))
        if not is_same_epoch or group.phase is FailoverPhase.ELECTING:
            self.receiver.interrupt()
        if not (is_same_epoch or store.record.has_live):
            await self.receiver.replay()  # after a forced takeover, the journal may have writes that the winner lacks

        # Set data aside first. The new record no longer lists it, so after a crash it could be deleted as garbage.
        before = store.record
        if before.has_live and not after.has_live:
            await self._give_up_live(before, group)
        elif before.newest is not None and not before.is_included_in(group):
            reason = DIVERGED if may_have_diverged else "went on from earlier data than this node had; its copy"
            await store.set_snapshot_aside(before.newest, reason)

        await self._find_live_position()
        await store.update(lambda record: record.adopted(group))
        if self.sender is not None:
            await self.sender.adopt(group)
        self._changed.notify()

    async def _give_up_live(self, record: MemberRecord, group: FailoverGroup) -> None:
        """Remove the live data of a former owner. It is deleted only if the new owner has all of it.

        That takes three things: nothing can write to it any more, the new owner's data descends from the newest
        snapshot, and nothing has changed since that snapshot. Otherwise it may have writes that exist nowhere else,
        such as those of a background job, so it is set aside.
        """
        store = self.store
        await self.mounts.vacate()
        has_no_writers = record.group.is_switching_over or record.group.mount != store.pool.mount
        if has_no_writers and record.is_included_in(group):
            has_changed = await store.has_changed(is_exact=True, patch=record.patch_included_in(group))
            if not has_changed:
                await store.delete_live()
                return

        reason = "has another owner now; the former one's data"
        lost_span = None
        data_at_ms = None if group.takeover is None else group.takeover.data_at_ms
        live = await on_disk(subvolumes.describe, store.live)
        if data_at_ms is not None and live.changed_at_ms > data_at_ms:
            lost_span = (data_at_ms, live.changed_at_ms)
            reason += f", which last changed {describe_lost_span(*lost_span)} after the copy that took over,"
        await store.set_live_aside(reason, lost_span)

    async def _leave(self, *, is_known_to_be_safe: bool) -> None:
        """Delete the member's directory. Live data that still has volumes is always set aside.

        A standby's newest snapshot may be the last of the project's data, so it is set aside too, unless leaving
        `is_known_to_be_safe`: the group goes on without this member, or has no volumes.
        """
        store = self.store
        await self._stop_tasks(may_serve=False)
        self.receiver.interrupt()
        if not (is_known_to_be_safe or store.record.has_live):
            await self.receiver.replay()

        if await on_disk(store.live.exists):
            if is_known_to_be_safe and store.record.has_live:
                await self.mounts.release_others()
            is_empty = await on_disk(lambda: all(path.name.startswith(".") for path in store.live.iterdir()))
            if is_empty:
                await store.delete_live()
            else:
                await self.mounts.vacate()
                await store.set_live_aside("no longer fails over; its former copy")
        elif not is_known_to_be_safe and store.record.newest is not None:
            await store.set_snapshot_aside(store.record.newest, "no longer fails over; the copy of its standby")
        await store.delete()

    def _start_tasks(self, nursery: trio.Nursery) -> None:
        """Start those of the owner's tasks that the record allows."""
        store = self.store
        if self.sender is None and store.record.may_send(store.pool.mount):
            self.sender = Sender(store, self._context.mesh, self._context.clock, self._progress)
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
                make_room=self._make_room,
                publish=self._publish,
            )
            self._owning = StoppableTask(nursery, self.ownership.run)

    async def _confirm_own(self, hold: WriteHold, standby: NodeId | None) -> None:
        """Wait until `standby`, or else any that counts, has stored the owner's own work. Raises OrcaError."""
        group = self.store.record.group
        is_confirmed = self._confirmation(hold, standby, may_journal=False)
        # Replicas that are stopped for the work must not wait for long.
        with trio.move_on_after(group.settings.hold_timeout_s if group.closed_ids else hold.timeout_s):
            while True:
                heard = self._progress.count
                if is_confirmed():
                    return
                await self._progress.wait(heard)
        raise NotAvailableError("no standby has confirmed the data")

    async def _keep(self) -> SnapshotId:
        sender = self.sender
        if sender is None:
            raise NotAvailableError("the owner of the volumes is being elected")

        # An update is undone by whichever standby takes over, so each of them needs this very snapshot.
        update = running_update(self._shared.transfers.state, sender.shipping.group.project)
        needs_all = update is not None and update.phase is UpdatePhase.KEEPING
        for _ in range(KEEP_ATTEMPTS):
            snapshot = await self.history.keep_for_undo(sender)
            if not needs_all or all(snapshot in lane.holdings for lane in sender.shipping.lanes.values()):
                return snapshot
        raise NotAvailableError("the snapshot has not reached every standby")

    async def _make_room(self) -> None:
        if self.sender is not None:
            await self.history.make_room_after_undo(self.sender)

    async def _stop_tasks(self, *, may_serve: bool) -> None:
        """Stop sending, and also end the ownership unless the node `may_serve`."""
        self.sender = None
        self._lease_changed()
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
            await trio.sleep(PUBLISH_PAUSE_S)
            await self._progress.wait(heard)

    async def _watch_lease(self) -> None:
        try:
            while True:
                heard = self._progress.count
                self._lease_changed()
                await self._progress.wait(heard)
        finally:
            # The pool may have failed, and the other tasks may take long to end.
            self._is_running = False
            self._lease_changed()

    async def _time_writes(self) -> None:
        pace = self._trial_writes.pace
        while True:
            await sleep_until_poll(TRIAL_EVERY_S)
            if self._trial_writes.is_wanted(self.store.record, self._group_in_state(), trio.current_time()):
                pace.begin(trio.current_time())
                try:
                    await self.store.rewrite()
                except OrcaError:  # the next change of the record reports this
                    pace.abandon()
                else:
                    pace.end(trio.current_time(), has_written=True)

    async def _collect_garbage(self) -> None:
        while True:
            heard = self._progress.count
            with suppress(OrcaError):  # it is tried again after the next snapshot
                await self.store.collect_garbage()
            await self._progress.wait(heard)
            await trio.sleep(GARBAGE_S)
