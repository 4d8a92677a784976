"""Open this node's pool when it is needed, run a member for each copy in it, and publish their reports."""

import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.commands.failover import RecordSetAside
from consensus.state.failover_records import FailoverGroup
from consensus.state.transfer_records import Cleanup, LeftoverRecord
from node.app_data.history.rpc import HistoryReply, Query
from node.app_data.pool.backup_snapshots import BackupSnapshots
from node.app_data.pool.context import FailoverContext
from node.app_data.pool.file_system import Pool, PoolLocation, missing_prerequisite
from node.app_data.pool.member_record import CopyRecord
from node.app_data.pool.member_store import RECORD, CopyStore, directory_of, read_record
from node.app_data.pool.preview_budgets import PreviewBudgets
from node.app_data.pool.set_aside import SetAsideArea, entry_name
from node.app_data.pool.volume_changes import running_replicas
from node.app_data.pool_members.member import Member
from node.app_data.pool_members.start_gate import StartGate, must_stop_writers
from node.app_data.replication.messages import read_offer
from node.app_data.replication.sender import STALL_TIMEOUT_S
from node.app_data.volumes.transfer.context import failure_text
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.request_to_command import raise_if_rejected
from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.event import EventKind, Severity
from orca.model.failover import CopyFault, CopyReport, PoolReport, WriteHold
from orca.model.ids import AllocationId, NodeId, ProjectName

_log = structlog.get_logger("orca.storage")
POLL_S: Final = 1.0
RETRY_S: Final = 3.0
IDLE_S: Final = 60.0
HUNG: Final = "its disk does not respond"


class FailoverDriver:
    """`report` publishes the node's pool, and `gate_changed` is called after a change to `gate`."""

    def __init__(
        self,
        shared: FailoverContext,
        location: PoolLocation,
        gate: StartGate,
        *,
        gate_changed: Callable[[], None],
        report: Callable[[PoolReport], None],
    ) -> None:
        self._shared, self._context, self._location = shared, shared.transfers, location
        self._gate, self._gate_changed, self._report = gate, gate_changed, report
        self._changed = shared.changed
        self.backup_snapshots = BackupSnapshots(
            shared.stores, lambda: self._context.state, lambda: self._context.replica.read_barrier()
        )
        self._pool: Pool | None = None
        self._budgets: PreviewBudgets | None = None
        self._free_bytes = 0
        self._members: dict[str, Member] = {}
        self._failures: dict[str, str] = {}
        """Why the copy of a group cannot be opened."""
        self._problem, self._room_bytes, self._is_hung = "", 0, False
        self._published: PoolReport | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            failure = ""
            try:
                await self._wait_until_needed()
                await self._run_pool(await self._location.open())
            except* OrcaError as errors:
                failure = next(failure_text(one) for one in errors.exceptions if isinstance(one, OrcaError))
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
            while (member := self._members.get(offer.group)) is None or member.store.record.refusal(peer, offer):
                await self._changed.wait(self._changed.count)
        if (member := self._members.get(offer.group)) is None:
            raise ConflictError(self._problem or self._failures.get(offer.group) or "it has no copy of the project")
        await member.receiver.serve(offer, stream)

    async def confirm(self, hold: WriteHold) -> None:
        """Confirm the writes to a project that this node owns. Raises OrcaError."""
        if (member := self._members.get(hold.group)) is None:
            raise NotAvailableError("the node has not opened its copy")
        await member.confirm(hold)

    async def query_history(self, query: Query) -> HistoryReply:
        """Respond about a project that this node owns. Raises OrcaError."""
        if (member := self._members.get(query.group)) is None or member.sender is None:
            raise NotAvailableError(f"{self._context.name} does not serve the project's volumes at the moment")
        return await member.history.respond(query, member.sender)

    async def clean_up(self, leftover: LeftoverRecord) -> None:
        """Delete what the pool has of a volume that was removed, or of data that was set aside. Raises OrcaError."""
        if leftover.action not in {Cleanup.DELETE, Cleanup.DELETE_SET_ASIDE} or not await on_disk(
            self._location.exists
        ):
            return
        if (pool := self._pool) is None:
            if self._problem and not self._groups() and leftover.action is Cleanup.DELETE:
                return
            raise ConflictError(f"the failover pool is not available: {self._problem or 'it is being opened'}")
        if leftover.action is Cleanup.DELETE_SET_ASIDE:
            await on_disk(SetAsideArea(pool.root, self._context.ids).delete, leftover.transfer, leftover.volume)
            return
        for member in list(self._members.values()):
            record = member.store.record
            if record.has_live and leftover.volume.id.startswith(f"{record.group.project}/"):
                with trio.move_on_after(RETRY_S):
                    while leftover.volume.id in member.store.record.group.volume_ids:
                        await self._changed.wait(self._changed.count)
                if leftover.volume.id in member.store.record.group.volume_ids:
                    raise ConflictError(f"volume {leftover.volume.label} has yet to leave the failover pool")
                await member.mounts.delete(leftover.volume)

    def metrics(self) -> dict[str, float]:
        """Return the part of the pool that is left, including what it can grow by; empty without an open pool."""
        if (pool := self._pool) is None:
            return {}
        space = pool.space
        return {"pool_free_share": space.room / (space.size + space.spare)}

    def _writers(self, project: ProjectName) -> tuple[AllocationId, ...]:
        """A replica without a status is left out, because it has not started. Stopping it would only replace it."""
        group, statuses = self._context.state.failover.get(project), self._context.observed.statuses
        replicas = running_replicas(self._context, () if group is None else group.volume_ids)
        return tuple(replica.id for replica in replicas if replica.id in statuses)

    def _groups(self) -> list[FailoverGroup]:
        groups = () if self._shared.is_removed() else self._context.state.failover.values()
        return [group for group in groups if self._context.node in group.members]

    async def _wait_until_needed(self) -> None:
        while not self._groups() and not await on_disk(self._location.exists):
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
            for path in await on_disk(lambda: sorted(pool.root.glob(f"*/{RECORD}"))):
                with suppress(OrcaError):  # reported below if its group still exists
                    if (record := await on_disk(read_record, path.parent)) is not None:
                        self._start(nursery, CopyStore(pool, aside, record))
            self._pool = pool
            while True:
                heard = self._changed.count
                for group in self._groups():
                    if group.id not in self._members:
                        await self._join(nursery, pool, aside, group)
                await self._changed.wait(heard, RETRY_S if self._failures else IDLE_S)

    async def _join(self, nursery: trio.Nursery, pool: Pool, aside: SetAsideArea, group: FailoverGroup) -> None:
        try:
            record = await on_disk(read_record, directory_of(pool, group))
            if record is None:  # a state that is being replayed could be from before an election that it took part in
                await self._context.replica.read_barrier()
                if (current := next((one for one in self._groups() if one.id == group.id), None)) is None:
                    return
                group = current
            store = CopyStore(pool, aside, record or CopyRecord(node=self._context.node, group=group))
            if record is None:
                await store.create()
        except OrcaError as error:
            self._failures[group.id] = failure_text(error)
        else:
            self._failures.pop(group.id, None)
            self._start(nursery, store)
        self._publish()

    def _start(self, nursery: trio.Nursery, store: CopyStore) -> None:
        async def run() -> None:
            await member.run()
            del self._members[store.record.group.id], self._shared.stores[store.record.group.id]
            self._publish()
            self._changed.notify()

        member = Member(self._shared, store, self._publish)
        self._members[store.record.group.id], self._shared.stores[store.record.group.id] = member, store
        nursery.start_soon(run)
        self._changed.notify()

    async def _maintain(self, pool: Pool, budgets: PreviewBudgets) -> None:
        while True:
            await pool.maintain(budgets.may_grow)
            self._room_bytes = pool.space.room
            self._free_bytes = pool.space.free
            await trio.sleep(POLL_S if self._members else RETRY_S * 5)

    async def _watch(self, pool: Pool) -> None:
        """Publish regularly. Nothing here waits for the disk, so that one that hangs is reported."""
        while True:
            self._is_hung = pool.is_hung(trio.current_time())
            self._publish()
            await trio.sleep(POLL_S if self._members else RETRY_S * 5)

    async def _report_set_aside(self, aside: SetAsideArea) -> None:
        context = self._context
        while True:
            with suppress(OrcaError, msgspec.DecodeError):  # it is tried again
                for note in await on_disk(aside.unreported):
                    for volume in note.volumes:
                        if await on_disk((place := aside.path / note.name / entry_name(volume)).exists):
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
                    await on_disk(aside.mark_reported, note)
            await self._changed.wait(self._changed.count, RETRY_S * 5)
            await trio.sleep(POLL_S)

    def _publish(self) -> None:
        self._update_gate()
        copies: dict[ProjectName, CopyReport] = {}
        for group in self._groups():
            if problem := self._problem or self._failures.get(group.id) or (HUNG if self._is_hung else ""):
                copies[group.project] = CopyReport(group=group.id, fault=CopyFault.UNAVAILABLE, problem=problem)
        for member in self._members.values():
            group = member.store.record.group
            current = self._context.state.failover.get(group.project)
            if (current is None or current.id == group.id) and (report := member.report()) is not None:
                warning = "" if self._budgets is None else self._budgets.warnings.get(group.project, "")
                copies.setdefault(group.project, msgspec.structs.replace(report, warning=warning))
        known = self._published or PoolReport()
        published = PoolReport(
            problem=self._problem,
            room_bytes=_steady(self._room_bytes, known.room_bytes),
            free_bytes=_steady(self._free_bytes, known.free_bytes),
            copies=copies,
            warning="" if self._pool is None else self._pool.warning,
        )
        if published != self._published:
            self._published = published
            self._report(published)

    def _update_gate(self) -> None:
        mounted, isolated, now = {}, set(), trio.current_time()
        for member in self._members.values():
            group = member.store.record.group
            has_budget = self._budgets is not None and self._budgets.may_start(group.project)
            if member.ownership is not None and member.ownership.mounted is not None and has_budget:
                mounted[group.project] = member.ownership.mounted
            silence_s = math.inf if member.sender is None else member.sender.shipping.silence_s(now)
            if member.ownership is not None and must_stop_writers(group, silence_s, self._shared.quorum_silence_s()):
                isolated.add(group.project)
        stopped = () if self._budgets is None else self._budgets.stopped
        over_budget = {project: self._writers(project) for project in stopped}
        if (mounted, isolated, over_budget) != (self._gate.mounted, self._gate.isolated, self._gate.over_budget):
            self._gate.mounted, self._gate.isolated = mounted, isolated
            self._gate.over_budget = over_budget
            self._gate_changed()


def _steady(size_bytes: int, published_bytes: int) -> int:
    """Return the size to publish. Facts are gossiped to every node, so a small change is not worth it."""
    return published_bytes if abs(size_bytes - published_bytes) < published_bytes // 20 else size_bytes
