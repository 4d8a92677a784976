"""Copy the output of this node's instances from their runtimes into the archive."""

import contextlib
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.core.clock.node_clock import host_clock, host_lead_ms, is_in_doubt
from node.core.monitoring.log_export_queue import ExportBatch, LogExportQueue
from node.core.secrets.joined_lines import LONG_PIECE_CHARACTERS, FindMasks
from node.core.tasks.callback_hooks import Hook
from node.core.tasks.wakeup import Wakeup
from node.runtime.docker.runtime import DockerRuntime
from node.runtime.interface import Instance, InstanceRemoved, InstanceState, Runtime, RuntimeEvent, RuntimeStateChanged
from node.runtime.log_files import LogFiles
from node.runtime.wasm.logs import WasmLogFiles
from node.workloads.log_archive.api_tail import LINE_COST, ApiTail
from node.workloads.log_archive.blocks import Batch, Cursor, Gap, Loss, pack
from node.workloads.log_archive.directory_watch import DirectoryWatch
from node.workloads.log_archive.file_tail import FileTail
from node.workloads.log_archive.flood_limit import FloodLimit
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.store import SWEEP_MS, LogStore
from node.workloads.long_lines import join_pieces
from node.workloads.masked_logs import LogMasker, OpenFinder
from orca.errors import InstanceNotFoundError, OrcaError
from orca.model.ids import AllocationId, split_service_id
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.secrets.references import secrets_of
from orca.model.spec.service import RuntimeKind
from orca.timing.clock_rng_ids import Clock

POLL_S: Final = 1.0
"""How often the size of a log is checked while it has output that is not copied yet."""
COPY_S: Final = 5.0
COPY_BYTES: Final = 32 * 1024
"""New output is copied after `COPY_S`, or sooner if there is this much."""
WAIT_S_MAX: Final = 5.0
"""The longest that copying may delay a search or the removal of an instance."""
WATCH_RETRY_S: Final = 60.0
"""A log that cannot be watched is polled for this long before the next attempt."""
_log = structlog.get_logger("orca.logs")


@dataclass(eq=False)
class _Instance:
    """An instance whose log is being copied.

    `is_uncertain`: it may have been removed or recreated. `is_drained`: its log was read just before a removal.
    `is_silent`: the last copy found nothing, and began at least `POLL_S` after `stored_at`.
    `watch` cancels the task that waits for its next output. While that task exists, the log is not polled.
    """

    allocation: AllocationId
    runtime: Runtime
    origin: Origin | None = None
    cursor: Cursor | None = None
    tail: FileTail | ApiTail | None = None
    find_masks: FindMasks | None = None
    masker: LogMasker | None = None
    is_uncertain: bool = True
    is_drained: bool = False
    is_due: bool = True
    is_silent: bool = False
    copied_at: float = -math.inf
    stored_at: float = -math.inf
    watch: trio.CancelScope | None = None
    watch_failed_at: float = -math.inf
    lock: trio.Lock = field(default_factory=trio.Lock)

    def may_be_watched(self, now: float) -> bool:
        """Return whether nothing but new output can give it work, and no watch has failed lately."""
        is_busy = self.is_due or self.is_uncertain or self.lock.locked()
        return not is_busy and now >= self.watch_failed_at + WATCH_RETRY_S

    def resume_polling(self) -> None:
        """End the wait for its next output."""
        self.is_silent = False
        if self.watch is not None:
            self.watch.cancel()


@dataclass(kw_only=True, eq=False)
class LogRecorder:
    """Fills `store`. `counts` has the numbers of lines that were `stored` and `dropped`."""

    store: LogStore
    clock: Clock
    runtimes: Mapping[RuntimeKind, Runtime]
    state: Callable[[], ClusterState]
    open_finder: OpenFinder
    wasm_logs: Path
    is_new_node: bool
    export: LogExportQueue | None = None

    def __post_init__(self) -> None:
        self.counts = Counter[tuple[str, ...]]({("stored",): 0, ("dropped",): 0})
        self.on_lines = Hook[[AllocationId, Sequence[int], Sequence[str]]]()
        """Gets the times and texts of new lines, which are not redacted."""
        self._instances: dict[AllocationId, _Instance] = {}
        self._unlisted = dict(self.runtimes)
        self._flood = FloodLimit(self.store.config.lines_per_s_max)
        self._thread = trio.CapacityLimiter(1)
        self._loaded = trio.Event()
        self._wakeup = Wakeup()

    def on_event(self, kind: RuntimeKind, event: RuntimeEvent) -> None:
        """Note an event of a runtime."""
        if isinstance(event, RuntimeStateChanged):
            self._unlisted[kind] = self.runtimes[kind]
            # While the engine is down, each followed stream would try to reconnect ten times a second.
            for one in self._instances.values():
                if one.runtime.kind is kind:
                    one.resume_polling()
        elif not isinstance(event, InstanceRemoved) or event.allocation in self._instances:
            one = self._track(kind, event.allocation)
            one.is_due = True
            # A container has no log file before its first start.
            one.is_uncertain |= isinstance(event, InstanceRemoved) or not isinstance(one.tail, FileTail)
        self._wakeup.notify()

    async def keep(self, kind: RuntimeKind, allocation: AllocationId) -> None:
        """Copy the rest of the log of an instance that is about to be removed. A failure does not prevent that."""
        one = self._track(kind, allocation)
        with trio.move_on_after(WAIT_S_MAX):
            await self._loaded.wait()
            has_ended = False
            with contextlib.suppress(OrcaError):
                has_ended = (await one.runtime.status(allocation)).state is not InstanceState.RUNNING
            one.is_drained = await self._update(one)
            if one.is_drained and has_ended:  # or a daemon that stops during the removal would report a gap
                async with one.lock:
                    await self._store_end(one, is_complete=True)

    async def catch_up(self, is_wanted: Callable[[Origin], bool]) -> list[tuple[Origin, int]]:
        """Copy the wanted logs up to now. Return those for which that failed, with the time of their last line."""
        await self._loaded.wait()
        behind = {one: None for one in self._instances.values() if one.origin is None or is_wanted(one.origin)}

        async def update(one: _Instance) -> None:
            if await self._update(one):
                del behind[one]

        with trio.move_on_after(WAIT_S_MAX):
            async with trio.open_nursery() as nursery:
                for one in behind:
                    nursery.start_soon(update, one)
        return [(one.origin, (one.cursor or Cursor()).at_ms) for one in behind if one.origin and is_wanted(one.origin)]

    async def run(self) -> None:
        """Copy logs and apply the limits until cancelled."""
        if not self._loaded.is_set():
            await self._in_thread(partial(self.store.load, is_new_node=self.is_new_node))
            for *_, last in await self._in_thread(self.store.logs):
                if not last.is_closed and last.origin.runtime in self.runtimes:
                    self._track(last.origin.runtime, last.origin.allocation).origin = last.origin
            self._loaded.set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._sweep)
            nursery.start_soon(self._discover)
            directories = DirectoryWatch(nursery)
            poll_at = -math.inf
            while True:
                heard = self._wakeup.count
                if trio.current_time() >= poll_at:
                    poll_at = trio.current_time() + POLL_S
                    await self._poll(nursery, directories)

                for one in self._instances.values():
                    if one.is_due and not one.lock.locked():
                        one.is_due = False
                        nursery.start_soon(self._update, one)

                is_polling = any(one.watch is None for one in self._instances.values())
                await self._wakeup.wait(heard, poll_at - trio.current_time() if is_polling else math.inf)

    async def _poll(self, nursery: trio.Nursery, directories: DirectoryWatch) -> None:
        """Check the logs that are not watched. Mark those that should be copied, and watch those that are silent."""
        polled = [one for one in self._instances.values() if one.watch is None and not one.lock.locked()]
        if not polled:
            return

        now = trio.current_time()
        backlogs = await trio.to_thread.run_sync(lambda: [_backlog_bytes(one, now) for one in polled])
        for one, backlog in zip(polled, backlogs, strict=True):
            if backlog >= COPY_BYTES or (backlog and now >= one.copied_at + COPY_S):
                one.is_due = True
            elif not backlog and one.may_be_watched(now):
                one.watch = trio.CancelScope()
                nursery.start_soon(self._watch, one, one.watch, directories)

    async def _watch(self, one: _Instance, scope: trio.CancelScope, directories: DirectoryWatch) -> None:
        """Wait for the next output of a silent instance, and then have it polled again."""
        try:
            with scope:
                await _wait_for_output(one, directories)
        except (OrcaError, OSError) as error:
            one.watch_failed_at = trio.current_time()
            _log.debug("cannot watch a log, so it is polled", allocation=one.allocation, reason=str(error))
        finally:
            one.watch = None
            one.is_silent = False
            self._wakeup.notify()

    async def _sweep(self) -> None:
        while True:
            await trio.to_thread.run_sync(partial(self.store.sweep, trusts_clock=not is_in_doubt(self.clock)))
            await trio.sleep(SWEEP_MS / 1000)

    async def _discover(self) -> None:
        """Find the instances whose events were missed: after a start of the daemon, or of the engine."""
        while True:
            heard, retry_s = self._wakeup.count, math.inf
            for kind, runtime in [entry for entry in self._unlisted.items() if entry[1].state().is_available]:
                del self._unlisted[kind]
                try:
                    for found in await runtime.list_instances():
                        self._track(kind, found.allocation)
                except* OrcaError:
                    self._unlisted[kind], retry_s = runtime, COPY_S
                else:
                    for one in self._instances.values():
                        if one.runtime is runtime:
                            one.is_uncertain = one.is_due = True
                    self._wakeup.notify()
            await self._wakeup.wait(heard, retry_s)

    def _track(self, kind: RuntimeKind, allocation: AllocationId) -> _Instance:
        if allocation not in self._instances:
            placed = self.state().allocations.get(allocation)
            origin = None if placed is None else _origin(allocation, placed, kind)
            self._instances[allocation] = _Instance(allocation, self.runtimes[kind], origin)
        return self._instances[allocation]

    async def _update(self, one: _Instance) -> bool:
        """Copy a log to its end, and close it if its instance is gone. Return False if that has to be retried."""
        async with one.lock:
            if self._instances.get(one.allocation) is not one:
                return True
            one.copied_at, one.is_due = trio.current_time(), False
            one.resume_polling()  # the copy may move the cursor, replace the tail or find the instance gone
            try:
                if one.tail is None and one.origin is not None and one.runtime.kind is RuntimeKind.WASM:
                    one.tail = FileTail(WasmLogFiles(self.wasm_logs / one.allocation))  # it outlives the process
                try:
                    await self._copy(one)
                    if one.is_uncertain:
                        await self._locate(one)
                        await self._copy(one)
                except InstanceNotFoundError:
                    await self._close(one)
                    one.is_uncertain = True
                    if not one.is_due:  # otherwise it may have been created again meanwhile
                        del self._instances[one.allocation]
            except OrcaError, OSError:
                return False

            # A followed stream misses lines from the cursor's millisecond or before, which may be logged a little late.
            one.is_silent = one.copied_at >= one.stored_at + POLL_S
            return True

    async def _locate(self, one: _Instance) -> None:
        """Choose how to read the instance's log. Raises InstanceNotFoundError if there is no instance."""
        runtime = one.runtime
        if one.origin is None or not isinstance(runtime, DockerRuntime):
            found = await runtime.status(one.allocation)
            one.origin = one.origin or _origin(one.allocation, found, runtime.kind)
        files: LogFiles | None = None
        if isinstance(runtime, DockerRuntime):
            files = await runtime.log_files(one.allocation)
        elif runtime.kind is RuntimeKind.WASM:
            files = WasmLogFiles(self.wasm_logs / one.allocation)
        if isinstance(one.tail, FileTail) and one.tail.files != files:
            await self._close(one)  # the container was created again
        if not isinstance(one.tail, FileTail):
            one.tail = ApiTail(runtime, one.allocation) if files is None else FileTail(files)
        one.is_uncertain = one.is_due  # an event may have come meanwhile

    async def _copy(self, one: _Instance, *, is_last: bool = False) -> None:
        if one.origin is None:
            return
        if one.cursor is None:
            one.cursor = await self._in_thread(partial(self.store.cursor, one.allocation))
        if one.tail is None:
            return
        await self._refresh_finder(one, one.origin)
        host = host_clock(self.clock)
        service, began_ms = one.origin.owner, host.wall()
        while True:
            allowance, cursor = self._flood.allowance(service, trio.current_time()), one.cursor or Cursor()
            if isinstance(one.tail, ApiTail):
                batches, cost = await one.tail.read(cursor, allowance) or [Batch(cursor)], LINE_COST
            else:
                read = partial(one.tail.read, cursor, began_ms, is_flood=allowance == 0, is_last=is_last)
                batches, cost = [await self._in_thread(read)], int(allowance > 0)
            with trio.CancelScope(shield=True):  # the file that these lines came from may already be released
                for batch in batches:
                    self._flood.charge(service, cost * len(batch.lines), cost * sum(map(len, batch.lines.texts)))
                    # No runtime lists a Wasm instance after a crash, so only an open log leads to its last lines.
                    opened = msgspec.structs.replace(batch.cursor, is_closed=False)
                    if opened != one.cursor and (batch.lines or not cursor.is_closed or _is_wasm(one)):
                        await self._store(one, msgspec.structs.replace(batch, cursor=opened))
            if not batches[-1].has_more or batches[-1].cursor.at_ms in range(began_ms + 1, host.wall() + 1):
                return

    async def _close(self, one: _Instance) -> None:
        is_complete = one.is_drained
        if isinstance(one.tail, FileTail):
            await self._copy(one, is_last=True)
            one.tail.close()
            is_complete = True
        await self._store_end(one, is_complete=is_complete)
        one.tail, one.is_drained = None, False

    async def _store_end(self, one: _Instance, *, is_complete: bool) -> None:
        if one.cursor is not None and not one.cursor.is_closed:
            gaps = () if is_complete else (Gap(Loss.REMOVED, one.cursor.at_ms, self.clock.wall()),)
            with trio.CancelScope(shield=True):
                await self._store(one, Batch(msgspec.structs.replace(one.cursor, is_closed=True), gaps=gaps))

    async def _store(self, one: _Instance, batch: Batch) -> None:
        origin = one.origin
        assert origin is not None, "only an identified instance has a cursor"
        lines, redacted = join_pieces(batch.lines, await self._mask(one, batch))

        def write() -> None:
            block = pack(replace(batch, lines=lines), redacted, self.clock.wall())
            if host_lead_ms(self.clock) < 0:  # Docker has dated these lines in the past, so they would expire early
                block = replace(block, last_ms=max(block.last_ms, self.clock.wall()))
            self.store.append(origin, block)

        await self._in_thread(write)
        one.cursor = batch.cursor
        one.stored_at = trio.current_time()
        self.counts["stored",] += len(lines)
        self.counts["dropped",] += sum(gap.lines for gap in batch.gaps)
        self.on_lines(one.allocation, lines.times_ms, lines.texts)
        if self.export is not None and lines:
            texts = [redacted.get(index, text) for index, text in enumerate(lines.texts)]
            self.export.put(
                ExportBatch(origin.service, origin.allocation, origin.revision, lines.times_ms, lines.stderr, texts)
            )

    async def _mask(self, instance: _Instance, batch: Batch) -> dict[int, str]:
        """Return the masked text of the lines that have a secret. Raises NotAvailableError to copy them later."""
        lines = batch.lines
        if not lines:
            return {}
        assert instance.find_masks is not None, "`_copy` has set it"

        # The last line that an earlier daemon has copied may have been cut.
        is_resumed_at_cut = instance.masker is None and (instance.cursor or Cursor()).size > LONG_PIECE_CHARACTERS
        masker = instance.masker or LogMasker()
        # The runtime keeps the lines of a replica that stays, whereas withheld ones would be withheld for good.
        placed = self.state().allocations.get(instance.allocation)
        is_leaving = placed is None or placed.desired is not DesiredStatus.RUNNING
        masked = await masker.mask(
            instance.find_masks,
            lines.texts,
            lines.stderr,
            lines.cuts,
            follows_gap=is_resumed_at_cut or bool(batch.gaps),
            may_withhold=is_leaving,
        )
        instance.masker = masker
        return masked

    async def _refresh_finder(self, instance: _Instance, origin: Origin) -> None:
        """A restart may bring new values. Once the replica is being removed, its secrets are forgotten."""
        state = self.state()
        is_placed = instance.allocation in state.allocations
        if instance.find_masks is not None and (not is_placed or instance.is_drained):
            return

        service = state.services.get(origin.service)
        revision = None if service is None else service.find(origin.revision)
        has_no_secrets = not is_placed and revision is not None and not secrets_of(revision.spec)
        project, _ = split_service_id(origin.service)
        instance.find_masks = await self.open_finder(project, None if has_no_secrets else instance.allocation)

    async def _in_thread[T](self, function: Callable[[], T]) -> T:
        """One thread does all the work, a batch at a time, so instances take turns."""
        return await trio.to_thread.run_sync(function, limiter=self._thread)


def _origin(allocation: AllocationId, replica: Allocation | Instance, kind: RuntimeKind) -> Origin:
    return Origin(replica.service, allocation, replica.slot, replica.revision, kind)


def _is_wasm(one: _Instance) -> bool:
    return one.runtime.kind is RuntimeKind.WASM


def _backlog_bytes(one: _Instance, now: float) -> int:
    """Estimate how much output is not copied yet. Return 1 if only a copy can tell. Blocks."""
    tail = one.tail
    if one.is_uncertain or tail is None:
        return 1
    if isinstance(tail, ApiTail):
        return 0 if one.is_silent and one.may_be_watched(now) else 1
    try:
        return tail.backlog_bytes(one.cursor or Cursor())
    except OSError:
        return 1


async def _wait_for_output(one: _Instance, directories: DirectoryWatch) -> None:
    """Return once the log may have a line after the cursor. Raises OrcaError or OSError if it cannot be watched."""
    tail, cursor = one.tail, one.cursor or Cursor()
    if isinstance(tail, ApiTail):
        await tail.wait_for_line(cursor)
    elif isinstance(tail, FileTail):
        written = directories.next_write(tail.files.directory)
        # The kernel does not report a write from between the last poll and the start of the watch.
        if not await trio.to_thread.run_sync(tail.backlog_bytes, cursor):
            await written.wait()
