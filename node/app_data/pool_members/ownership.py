"""Do the owner's work other than sending: mount the volumes, change or restore them, and step down."""

from collections.abc import Awaitable, Callable
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.history.bind_watcher import BindWatcher
from node.app_data.history.snapshot_restore import SnapshotRestore
from node.app_data.pool.context import PoolContext
from node.app_data.pool.member_record import is_current_epoch
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.volume_changes import VolumeChanges, wait_until_unused
from node.app_data.pool.volume_mounts import VolumeMounts
from node.app_data.pool_members.start_guard import MountedVolumes
from node.app_data.volumes.transfer.context import failure_text
from orca.errors import OrcaError
from orca.model.failover.reports import ChangeReport, CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId

RECHECK_S: Final = 15.0
RETRY_S: Final = 1.0
UNMOUNTED_S: Final = 30.0
"""How long the volumes may fail to mount before a standby is given the chance."""


class Ownership:
    """Runs while this node may serve the live data of one epoch.

    `confirm` waits until the given standby, or else any that counts, has the data. `keep` pins the present data
    before and after a restore, and `make_room` frees the space of a failed update.
    `publish` is called when `mounted` or the report has changed.
    """

    def __init__(
        self,
        shared: PoolContext,
        store: MemberStore,
        mounts: VolumeMounts,
        *,
        confirm: Callable[[NodeId | None], Awaitable[None]],
        keep: Callable[[], Awaitable[SnapshotId]],
        make_room: Callable[[], Awaitable[None]],
        publish: Callable[[], None],
    ) -> None:
        self._shared = shared
        self._context = shared.transfers
        self._changed = shared.changed
        self._store = store
        self._mounts = mounts
        self._confirm = confirm
        self._publish = publish
        self._changes = VolumeChanges(shared, store, mounts, lambda: confirm(None))
        self.mounted: MountedVolumes | None = None
        self._failure = ""
        self._failed_at = 0.0
        self._change: ChangeReport | None = None
        self._stepped_down_in = 0
        """The version of the group under which the successor has got everything."""
        self._mounting = trio.Lock()
        self._binds = BindWatcher(shared.transfers, store, mounts)
        self._restore = SnapshotRestore(
            shared=shared,
            store=store,
            mounts=mounts,
            mounting=self._mounting,
            binds=self._binds,
            keep=keep,
            make_room=make_room,
            confirm=lambda: confirm(None),
        )

    def report(self, own: CopyReport, now: float) -> CopyReport:
        """Add the state of the volumes to the member's report."""
        own = replace(own, change=self._change, has_stepped_down=self._stepped_down_in == own.version)
        if not self._failure or own.fault is not CopyFault.NONE:
            return own
        is_lasting = now - self._failed_at >= UNMOUNTED_S and not self._has_all_volumes()
        return replace(own, problem=self._failure, fault=CopyFault.DAMAGED if is_lasting else CopyFault.NONE)

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_mounted)
            nursery.start_soon(self._whenever, lambda group: group.change, self._perform_change)
            nursery.start_soon(self._whenever, _stepping_down, self._step_down)
            nursery.start_soon(self._whenever, self._restore.work, self._restore.perform)
            nursery.start_soon(self._restore.keep_results)
            nursery.start_soon(self._whenever, self._binds.is_needed, self._binds.hold)

    def _has_all_volumes(self) -> bool:
        return self.mounted is not None and self.mounted.volumes >= self._store.record.group.volume_ids

    def _inputs(self) -> object:
        """Return everything whose change calls for another pass over the mounts."""
        state = self._context.state
        group = self._store.record.group
        volumes = [state.volumes.get(volume.id) for volume in group.volumes]
        return group, state.failover.get(group.project), volumes, list(state.allocation_table.of_node(group.owner))

    async def _keep_mounted(self) -> None:
        while True:
            inputs = self._inputs()
            try:
                async with self._mounting:
                    await self._mount()
                self._failure = ""
            except OrcaError as error:
                if not self._failure:
                    self._failed_at = trio.current_time()
                self._failure = f"cannot mount the volumes: {failure_text(error)}"
            self._publish()

            with trio.move_on_after(RETRY_S if self._failure else RECHECK_S):
                while self._inputs() == inputs:
                    await self._changed.wait(self._changed.count)

    async def _mount(self) -> None:
        """Make one pass over the mounts. After each step, replicas may start on the volumes that are ready."""
        for step in (self._mounts.mount_all, self._mounts.guard_unused, self._mounts.release_others):
            try:
                await step()
            finally:
                group = self._store.record.group
                mounted = MountedVolumes(group.id, group.epoch, await self._mounts.usable())
                if mounted != self.mounted:
                    self.mounted = mounted
                    self._publish()

    async def _whenever(
        self, order_of: Callable[[FailoverGroup], object], perform: Callable[[FailoverGroup], Awaitable[None]]
    ) -> None:
        """Run `perform` once for each order that the group gives, and cancel it if the order is withdrawn."""
        while True:
            group = self._store.record.group
            async with trio.open_nursery() as nursery:
                order = order_of(group)
                if order:
                    nursery.start_soon(perform, group)
                while order_of(self._store.record.group) == order:
                    await self._changed.wait(self._changed.count)
                nursery.cancel_scope.cancel()

    async def _await_current(self, group: FailoverGroup) -> None:
        """Return once the quorum is known to have the epoch and the change of `group`, and never if it does not.

        The stored version may be from before a restart, and its order long withdrawn. The state also has to close the
        volumes to replicas. The ownership fence keeps them closed if the node restarts and replays an earlier state.
        """
        while True:
            try:
                await self._context.replica.read_barrier()
                await self._shared.ownership.record_copy()
                break
            except OrcaError:
                await trio.sleep(RETRY_S)

        state = self._context.state
        if not is_current_epoch(state, group) or state.failover[group.project].change != group.change:
            await trio.sleep_forever()

    async def _perform_change(self, group: FailoverGroup) -> None:
        change = group.change
        assert change is not None, "it is the order"
        await self._await_current(group)
        async with self._mounting:  # a pass that began under the previous version must not mount what leaves
            pass

        failure = ""
        try:
            await self._changes.perform(change)
        except OrcaError as error:
            failure = failure_text(error)
        self._change = ChangeReport(change=change.id, is_switched=change.is_switching, failure=failure)
        self._publish()

    async def _step_down(self, group: FailoverGroup) -> None:
        """Wait until the writers have stopped, and then until the successor has all that they wrote."""
        await self._await_current(group)
        while self._stepped_down_in != group.version:
            try:
                await wait_until_unused(self._shared, group.volumes)
                await self._confirm(group.successor)
                self._stepped_down_in = group.version
            except OrcaError:  # the leader calls it off if this lasts
                await trio.sleep(RETRY_S)
        self._publish()


def _stepping_down(group: FailoverGroup) -> int:
    """Return the version that orders the owner to step down; 0 if the group does not."""
    return group.version if group.phase is FailoverPhase.STEPPING_DOWN else 0
