"""Open this node's pool when it is needed, run a member for each group in it, and publish their reports."""

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.commands.failover import RecordSetAside
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord, VolumeRef
from node.app_data.history.rpc import HistoryReply, Query
from node.app_data.pool.backup_snapshots import BackupSnapshots
from node.app_data.pool.context import PoolContext
from node.app_data.pool.file_system import Pool, PoolLocation
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import RECORD, MemberStore, directory_of, load_store
from node.app_data.pool.prerequisites import missing_prerequisite
from node.app_data.pool.preview_budgets import PreviewBudgets
from node.app_data.pool.set_aside import SetAsideArea, SetAsideNote, entry_name
from node.app_data.pool.volume_changes import running_replicas
from node.app_data.pool_members.member import Member
from node.app_data.pool_members.start_guard import StartGuard, must_stop_writers
from node.app_data.replication.confirmation import OnProgress
from node.app_data.replication.messages import Offer, read_offer
from node.app_data.replication.record_changes import rejection_of
from node.app_data.replication.rounds import LeasedData
from node.app_data.replication.sender import STALL_TIMEOUT_S
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.clock.polling import sleep_until_poll
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.callback_hooks import Hook
from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.failover.reports import CopyFault, CopyReport, PoolReport
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId, ProjectName

_log = structlog.get_logger("orca.storage")
POLL_S: Final = 1.0
RETRY_S: Final = 3.0
IDLE_POLL_S: Final = 15.0
IDLE_S: Final = 60.0
HUNG: Final = "its disk does not respond"


class PoolDriver:
    """Runs the pool and its members. `report` publishes their state. `guard_changed` follows a change to `guard`."""

    def __init__(
        self,
        shared: PoolContext,
        location: PoolLocation,
        guard: StartGuard,
        *,
        guard_changed: Callable[[], None],
        report: Callable[[PoolReport], None],
    ) -> None:
        self._shared = shared
        self._context = shared.transfers
        self._location = location
        self._guard = guard
        self._guard_changed = guard_changed
        self._report = report
        self._changed = shared.changed
        self.backup_snapshots = BackupSnapshots(
            shared.stores, lambda: self._context.state, lambda: self._context.replica.read_barrier()
        )
        self.lease_changed = Hook[[str]]()
        """Called with the ID of a group when the result of `leased` may have changed."""
        self._pool: Pool | None = None
        self._budgets: PreviewBudgets | None = None
        self._members: dict[str, Member] = {}
        self._failures: dict[str, str] = {}
        """Why the store of a group cannot be opened."""
        self._problem = ""
        """Why the pool cannot be used."""
        self._room_bytes = 0
        self._free_bytes = 0
        self._is_hung = False
        self._published: PoolReport | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            failure = ""
            try:
                await self._wait_until_needed()
                pool = await self._location.open()
                await self._run_pool(pool)
            except* OrcaError as errors:
                failure = next(failure_text(error) for error in errors.exceptions if isinstance(error, OrcaError))
            finally:
                self._pool = None
                self._budgets = None
                self._members.clear()
                self._shared.stores.clear()

            if failure != self._problem:
                _log.error("cannot use the failover pool", reason=failure)
            self._problem = failure
            self._publish()
            await trio.sleep(RETRY_S if self._groups() else IDLE_S)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve an owner's offer."""
        stream = ChunkStream(frames, peer, STALL_TIMEOUT_S)
        offer = read_offer(await stream.receive(), peer)
        with trio.move_on_after(POLL_S):  # the owner may have heard of a change first
            while not self._accepts(peer, offer):
                await self._changed.wait(self._changed.count)

        member = self._members.get(offer.group)
        if member is None:
            raise ConflictError(self._problem or self._failures.get(offer.group) or "it has no copy of the project")
        await member.receiver.serve(offer, stream)

    def _accepts(self, peer: NodeId, offer: Offer) -> bool:
        member = self._members.get(offer.group)
        return member is not None and not rejection_of(member.store.record, peer, offer)

    async def confirm(self, hold: WriteHold, on_progress: OnProgress, *, may_use_lease: bool) -> None:
        """Confirm the writes to a project that this node owns. Raises OrcaError."""
        member = self._members.get(hold.group)
        if member is None:
            raise NotAvailableError("the node has not opened its copy")
        await member.confirm_response(hold, on_progress, may_use_lease=may_use_lease)

    def lets_pass(self, hold: WriteHold) -> bool:
        """Return whether this node owns the project, and output under `hold` needs no confirmation."""
        member = self._members.get(hold.group)
        return member is not None and member.lets_pass(hold)

    def leased(self, hold: WriteHold) -> LeasedData | None:
        """Return the data of a project that a lease covers, if this node owns it."""
        member = self._members.get(hold.group)
        return None if member is None else member.leased(hold)

    def renew_lease(self, hold: WriteHold) -> None:
        """Have the standbys of a project asked for a longer lease, if this node owns it."""
        member = self._members.get(hold.group)
        if member is not None:
            member.renew_lease()

    async def query_history(self, query: Query) -> HistoryReply:
        """Respond about a project that this node owns. Raises OrcaError."""
        member = self._members.get(query.group)
        if member is None or member.sender is None:
            raise NotAvailableError(f"{self._context.name} does not serve the project's volumes at the moment")
        return await member.history.respond(query, member.sender)

    def unused_file_bytes(self) -> int:
        """Return what the pool's file takes from the host's disk in advance."""
        return 0 if self._pool is None else self._pool.unused_file_bytes

    async def history_sizes(self, within_s: float) -> dict[ProjectName, int | None]:
        """Estimate the size of each project's history; None where that fails or takes too long."""
        deadline = trio.current_time() + within_s
        sizes: dict[ProjectName, int | None] = {}
        for group in list(self._context.state.failover.values()):
            if (member := self._members.get(group.id)) is not None:
                sizes[group.project] = None
                with trio.move_on_at(deadline), suppress(OrcaError):
                    sizes[group.project] = await member.history.size_bytes()
        return sizes

    async def clean_up(self, leftover: LeftoverRecord) -> None:
        """Delete what the pool has of a volume that was removed, or of data that was set aside. Raises OrcaError."""
        if leftover.action not in {Cleanup.DELETE, Cleanup.DELETE_SET_ASIDE}:
            return
        has_pool = await on_disk(self._location.exists)
        if not has_pool:
            return

        pool = self._pool
        if pool is None:
            # A broken pool that no project uses must not block the removal of ordinary volumes.
            if self._problem and not self._groups() and leftover.action is Cleanup.DELETE:
                return
            raise ConflictError(f"the failover pool is not available: {self._problem or 'it is being opened'}")

        if leftover.action is Cleanup.DELETE_SET_ASIDE:
            await on_disk(SetAsideArea(pool.root, self._context.ids).delete, leftover.transfer, leftover.volume)
            return
        for member in list(self._members.values()):
            record = member.store.record
            if record.has_live and leftover.volume.id.startswith(f"{record.group.project}/"):
                await self._delete_volume(member, leftover.volume)

    async def _delete_volume(self, member: Member, volume: VolumeRef) -> None:
        """Delete a removed volume, once the member has stored a version of its group that no longer has it."""
        with trio.move_on_after(RETRY_S):
            while volume.id in member.store.record.group.volume_ids:
                await self._changed.wait(self._changed.count)
        if volume.id in member.store.record.group.volume_ids:
            raise ConflictError(f"volume {volume.label} has yet to leave the failover pool")
        await member.mounts.delete(volume)

    def metrics(self) -> dict[str, float]:
        """Return the part of the pool that is left, including what it can grow by; empty without an open pool."""
        if self._pool is None:
            return {}
        space = self._pool.space
        return {"pool_free_share": space.room / (space.size + space.spare)}

    def _writers(self, project: ProjectName) -> tuple[AllocationId, ...]:
        """Return the replicas that run on a project's pooled volumes."""
        group = self._context.state.failover.get(project)
        replicas = running_replicas(self._context, () if group is None else group.volume_ids)
        # A replica without a status has not started. Stopping it would only replace it.
        return tuple(replica.id for replica in replicas if replica.id in self._context.observed.statuses)

    def _groups(self) -> list[FailoverGroup]:
        """Return the groups of which this node is a member."""
        groups = () if self._shared.is_removed() else self._context.state.failover.values()
        return [group for group in groups if self._context.node in group.members]

    async def _wait_until_needed(self) -> None:
        """Wait until this node is a member or has a pool. Until then, publish whether it could have one."""
        while not self._groups():
            if await on_disk(self._location.exists):
                return
            self._problem = await on_disk(missing_prerequisite)
            self._room_bytes = await on_disk(self._location.room_bytes)
            self._free_bytes = 0 if self._problem else await on_disk(self._location.free_bytes)
            self._publish()
            with trio.move_on_after(IDLE_S):
                while not self._groups():
                    await self._changed.wait(self._changed.count)

    async def _run_pool(self, pool: Pool) -> None:
        aside = SetAsideArea(pool.root, self._context.ids)
        budgets = PreviewBudgets(pool, self._shared.stores, lambda: self._context.state, self._writers)
        self._budgets = budgets
        async with trio.open_nursery() as nursery:
            self._problem = ""
            nursery.start_soon(self._watch, pool)
            nursery.start_soon(self._maintain, pool, budgets)
            nursery.start_soon(budgets.run, self._changed, self._publish)
            nursery.start_soon(self.backup_snapshots.collect_garbage, pool)
            nursery.start_soon(self._report_set_aside, aside)

            # The stored members start whatever the state says, because that may be replayed or lack a quorum.
            for path in await on_disk(lambda: sorted(pool.root.glob(f"*/{RECORD}"))):
                with suppress(OrcaError):  # reported below if its group still exists
                    store = await load_store(pool, aside, path.parent)
                    if store is not None:
                        self._start(nursery, store)
            self._pool = pool

            while True:
                heard = self._changed.count
                for group in self._groups():
                    if group.id not in self._members:
                        await self._join(nursery, pool, aside, group)
                await self._changed.wait(heard, RETRY_S if self._failures else IDLE_S)

    async def _join(self, nursery: trio.Nursery, pool: Pool, aside: SetAsideArea, group: FailoverGroup) -> None:
        try:
            store = await self._open_store(pool, aside, group)
        except OrcaError as error:
            self._failures[group.id] = failure_text(error)
        else:
            if store is None:
                return
            self._failures.pop(group.id, None)
            self._start(nursery, store)
        self._publish()

    async def _open_store(self, pool: Pool, aside: SetAsideArea, group: FailoverGroup) -> MemberStore | None:
        """Return the store of a group, after creating it if needed; None if this node is no longer a member."""
        store = await load_store(pool, aside, directory_of(pool, group))
        if store is not None:
            return store

        # A state that is being replayed could be from before an election that this node took part in. A new record with
        # that version would accept the offers of the old owner again.
        await self._context.replica.read_barrier()
        for current in self._groups():
            if current.id == group.id:
                store = MemberStore(pool, aside, MemberRecord(node=self._context.node, group=current))
                await store.create()
                return store
        return None

    def _start(self, nursery: trio.Nursery, store: MemberStore) -> None:
        group_id = store.record.group.id
        member = Member(self._shared, store, self._publish, partial(self.lease_changed, group_id))

        async def run() -> None:
            await member.run()
            del self._members[group_id]
            del self._shared.stores[group_id]
            self._publish()
            self._changed.notify()

        self._members[group_id] = member
        self._shared.stores[group_id] = store
        nursery.start_soon(run)
        self._changed.notify()

    async def _maintain(self, pool: Pool, budgets: PreviewBudgets) -> None:
        while True:
            await pool.maintain(budgets.may_grow)
            self._room_bytes = pool.space.room
            self._free_bytes = pool.space.free
            await pool.renew_reserves()
            await sleep_until_poll(POLL_S if self._members else IDLE_POLL_S)

    async def _watch(self, pool: Pool) -> None:
        """Publish regularly. Nothing here waits for the disk, so that one that hangs is reported."""
        while True:
            now = trio.current_time()
            self._is_hung = pool.is_hung(now)
            for member in self._members.values():
                if member.sender is not None:
                    member.sender.shipping.on_disk_activity(pool.moved_bytes())
            self._publish()
            await sleep_until_poll(POLL_S if self._members else IDLE_POLL_S)

    async def _report_set_aside(self, aside: SetAsideArea) -> None:
        while True:
            with suppress(OrcaError, msgspec.DecodeError):  # it is tried again
                for note in await on_disk(aside.unreported):
                    for volume in note.volumes:
                        await self._record_set_aside(aside, note, volume)
                    await on_disk(aside.mark_reported, note)
            await self._changed.wait(self._changed.count, IDLE_POLL_S)
            await trio.sleep(POLL_S)

    async def _record_set_aside(self, aside: SetAsideArea, note: SetAsideNote, volume: VolumeRef) -> None:
        context = self._context
        place = aside.path / note.name / entry_name(volume)
        exists = await on_disk(place.exists)
        if not exists:
            return

        command = RecordSetAside(
            at_ms=context.clock.wall(),
            node=context.node,
            transfer=note.name,
            volume=volume,
            place=str(place),
            lost_span=note.lost_span,
        )
        raise_if_rejected(await context.replica.propose(command))
        message = f"volume {volume.label} {note.reason} is set aside on {context.name} in {place}"
        context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.WARNING, subject=volume.id)

    def _publish(self) -> None:
        """Update the start guard, and publish the pool's report if it has changed."""
        self._update_guard()
        member_reports = self._member_reports()
        known = self._published or PoolReport()
        published = PoolReport(
            problem=self._problem,
            room_bytes=_steady(self._room_bytes, known.room_bytes),
            free_bytes=_steady(self._free_bytes, known.free_bytes),
            copies=member_reports,
            warning="" if self._pool is None else self._pool.warning,
        )
        if published != self._published:
            self._published = published
            self._report(published)

    def _member_reports(self) -> dict[ProjectName, CopyReport]:
        """Return a report for each project. A problem of the pool takes the place of a member's own report."""
        reports: dict[ProjectName, CopyReport] = {}
        for group in self._groups():
            problem = self._problem or self._failures.get(group.id)
            if problem or self._is_hung:
                reports[group.project] = CopyReport(
                    group=group.id, fault=CopyFault.UNAVAILABLE, problem=problem or HUNG
                )

        for member in self._members.values():
            group = member.store.record.group
            current = self._context.state.failover.get(group.project)
            if current is not None and current.id != group.id:
                continue  # the project has a new group, and this member is leaving
            report = member.report()
            if report is not None:
                warning = "" if self._budgets is None else self._budgets.warnings.get(group.project, "")
                reports.setdefault(group.project, msgspec.structs.replace(report, warning=warning))
        return reports

    def _update_guard(self) -> None:
        now = trio.current_time()
        mounted = {}
        isolated = set()
        for member in self._members.values():
            if member.ownership is None:
                continue
            group = member.store.record.group
            has_budget = self._budgets is not None and self._budgets.may_start(group.project)
            if member.ownership.mounted is not None and has_budget:
                mounted[group.project] = member.ownership.mounted
            silence_s = math.inf if member.sender is None else member.sender.shipping.silence_s(now)
            if must_stop_writers(group, silence_s, self._shared.quorum_silence_s()):
                isolated.add(group.project)

        stopped = () if self._budgets is None else self._budgets.stopped
        over_budget = {project: self._writers(project) for project in stopped}

        guard = self._guard
        if mounted != guard.mounted or isolated != guard.isolated or over_budget != guard.over_budget:
            guard.mounted = mounted
            guard.isolated = isolated
            guard.over_budget = over_budget
            self._guard_changed()


def _steady(size_bytes: int, published_bytes: int) -> int:
    """Return the size to publish. Facts are gossiped to every node, so a small change is not worth it."""
    return published_bytes if abs(size_bytes - published_bytes) < published_bytes // 20 else size_bytes
