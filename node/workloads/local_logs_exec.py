"""Locate allocations in the cluster, and get logs, stats and exec sessions from the local ones."""

import math
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Final, NamedTuple, cast

import msgspec
import trio

from consensus.driver import ReplicaDriver
from node.core.services.lookup import require_service
from node.core.state.observed_state_watch import WatchedObservedTable
from node.runtime.docker.runtime import DockerRuntime
from node.runtime.interface import ExecRequest, ExecSession, InstanceStats, LogLine, Runtime
from node.workloads.attached_runs import AttachedRuns
from node.workloads.log_merge import merge_logs, send_line
from node.workloads.masked_logs import OpenFinder, read_lines
from node.workloads.replica_selector import PlacedReplica, ReplicaSelector
from orca.errors import NotAvailableError, NotFoundError, OrcaError
from orca.model.ids import AllocationId, NodeId
from orca.model.monitoring.views import LogRecord, StatsView
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.spec.attached_run import is_attached
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

LOG_BUFFER: Final = 256
STATS_DEADLINE_S: Final = 5.0


class _LogOptions(NamedTuple):
    follow: bool
    tail: int | None
    since_ms: WallMs | None
    is_redacted: bool


class LocalAllocations:
    """Finds allocations in the cluster state, and accesses local ones through the runtimes."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        beliefs: WatchedObservedTable,
        runtimes: Mapping[RuntimeKind, Runtime],
        open_finder: OpenFinder,
    ) -> None:
        self._open_finder = open_finder
        self._node = node
        self._clock = clock
        self._replica = replica
        self._observed = beliefs
        self._runtimes = runtimes
        self._usage: dict[AllocationId, InstanceStats] = {}
        self.attached = AttachedRuns(self._is_pending_run)

    def placed(self, selection: ReplicaSelector) -> tuple[PlacedReplica, ...]:
        """Return the selected allocations by service and slot. Raises NotFoundError for an unknown name."""
        return tuple(
            PlacedReplica(
                allocation=replica.id,
                service=replica.service,
                slot=replica.slot,
                node=replica.node,
                is_started=self._has_started(replica.id),
            )
            for replica in self._find(selection)
        )

    def _has_started(self, allocation: AllocationId) -> bool:
        status = self._observed.statuses.get(allocation)
        if status is None:
            return False
        # A process that ends at once is never seen running, so its exit code is the only sign that it ran.
        return status.started_at_ms is not None or status.exit_code is not None

    def _is_pending_run(self, allocation: AllocationId) -> bool:
        state = self._replica.state
        replica, status = state.allocations.get(allocation), self._observed.statuses.get(allocation)
        if replica is None or replica.node != self._node or replica.desired is not DesiredStatus.RUNNING:
            return False
        has_ended = status is not None and status.phase in TERMINAL_PHASES
        return is_attached(state.spec_of(replica)) and not has_ended and not self._has_started(allocation)

    def _find(self, selection: ReplicaSelector) -> list[Allocation]:
        state = self._replica.state
        if selection.allocation is not None:
            replica = state.allocations.get(selection.allocation)
            if replica is None or not selection.matches(replica):
                raise NotFoundError(f"allocation {selection.allocation} not found; see `orca ps`")
            return [replica]
        found = [one for one in state.allocations.values() if selection.matches(one)]
        if selection.service is not None and not found:
            require_service(state, selection.service)
        return sorted(found, key=lambda one: (one.service, one.slot, one.id))

    def _own(self, selection: ReplicaSelector) -> list[Allocation]:
        return [replica for replica in self._find(selection) if replica.node == self._node]

    @asynccontextmanager
    async def logs(
        self,
        selection: ReplicaSelector,
        *,
        follow: bool,
        tail: int | None,
        since_ms: WallMs | None,
        is_redacted: bool = False,
    ) -> AsyncIterator[AsyncIterator[LogRecord]]:
        """Stream the logs of the selected local allocations, merged by time.

        With `follow`, lines arrive as they are written and new allocations are included. Raises NotFoundError.
        """
        replicas = self._own(selection)
        options = _LogOptions(follow, tail, since_ms, is_redacted)
        async with trio.open_nursery() as nursery:
            if follow:
                send, receive = trio.open_memory_channel[LogRecord](LOG_BUFFER)
                nursery.start_soon(self._follow_all, selection, options, send)
                yield receive
            else:
                readers = []
                for replica in replicas:
                    send, receive = trio.open_memory_channel[LogRecord](LOG_BUFFER)
                    nursery.start_soon(self._read_logs, replica, options, send)
                    readers.append(receive)
                yield merge_logs(readers)
            nursery.cancel_scope.cancel()

    def _runtime_of(self, allocation: Allocation) -> Runtime:
        kind = self._replica.state.spec_of(allocation).runtime
        runtime = self._runtimes.get(kind)
        if runtime is None:
            raise NotAvailableError(f"{kind.value} is disabled on this node")
        return runtime

    async def _follow_all(
        self, selection: ReplicaSelector, options: _LogOptions, send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        """Follow all current and future allocations until the selection no longer exists."""
        seen: dict[AllocationId, None] = {}
        async with trio.open_nursery() as nursery, send:
            while True:
                count = self._observed.changes
                try:
                    replicas = self._own(selection)
                except NotFoundError:
                    return
                for replica in replicas:
                    if replica.id not in seen and self._has_started(replica.id):
                        seen[replica.id] = None
                        nursery.start_soon(self._read_logs, replica, options, send.clone())
                await self._observed.wait_change(count)

    async def _read_logs(
        self, replica: Allocation, options: _LogOptions, send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        async with send:
            try:
                await self._send_logs(replica, options, send)
            except* NotFoundError, trio.BrokenResourceError:
                pass
            except* OrcaError as errors:
                problem = LogRecord(
                    service=replica.service,
                    allocation=replica.id,
                    slot=replica.slot,
                    at_ms=self._clock.wall(),
                    stream="orca",
                    text=f"cannot read the logs: {cast('OrcaError', errors.exceptions[0]).message}",
                )
                with trio.move_on_after(1):
                    await send.send(problem)

    async def _send_logs(
        self, replica: Allocation, options: _LogOptions, send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        spec = self._replica.state.spec_of(replica)
        if is_attached(spec):
            return  # its output goes only to its client
        runtime = self._runtime_of(replica)
        follow, tail, since_ms, is_redacted = options

        async def deliver(line: LogLine) -> None:
            await send_line(send, _record(replica, line))

        find_masks = await self._open_finder(spec.project, replica.id) if is_redacted else None
        await read_lines(runtime, replica.id, find_masks, deliver, follow=follow, tail=tail, since_ms=since_ms)

    def exec(self, allocation: AllocationId, request: ExecRequest) -> AbstractAsyncContextManager[ExecSession]:
        """Run a command in an allocation, or attach to its own. Raises NotFoundError, InvalidRequestError (Wasm)."""
        (replica,) = self._find(ReplicaSelector(allocation=allocation))
        if not request.command:
            return self.attached.attach(allocation, request)
        return self._runtime_of(replica).exec(allocation, msgspec.structs.replace(request, has_client=True))

    async def stats(
        self, selection: ReplicaSelector, *, has_details: bool = False, has_usage: bool = True
    ) -> tuple[StatsView, ...]:
        """Return current resource usage. CPU is averaged since the previous call, or since the start."""
        replicas = self._own(selection)
        views = await self.measure(replicas) if has_usage else [_unmeasured(one) for one in replicas]
        found = {one.allocation: one for one in views}
        async with trio.open_nursery() as nursery:
            for replica in replicas if has_details else ():
                nursery.start_soon(self._add_details, replica, found)
        return tuple(found.values())

    async def _add_details(self, replica: Allocation, found: dict[AllocationId, StatsView]) -> None:
        if replica.id not in self._replica.state.allocations:
            return
        with trio.move_on_after(STATS_DEADLINE_S), suppress(OrcaError):
            runtime = self._runtime_of(replica)
            targets = tuple(
                mount.target for mount in self._replica.state.spec_of(replica).mounts if not mount.read_only
            )
            if isinstance(runtime, DockerRuntime) and replica.id in found:
                listeners, image = await runtime.listeners(replica.id), await runtime.running_image(replica.id)
                found[replica.id] = msgspec.structs.replace(
                    found[replica.id], listeners=listeners, image_platform="" if image is None else image.platform
                )
                if targets:
                    mounts = await runtime.mount_space(replica.id, targets)
                    found[replica.id] = msgspec.structs.replace(found[replica.id], mounts=mounts)

    async def measure(self, replicas: Sequence[Allocation]) -> tuple[StatsView, ...]:
        """Return the resource usage of the given local allocations."""
        found: dict[AllocationId, StatsView] = {}
        async with trio.open_nursery() as nursery:
            for replica in replicas:
                nursery.start_soon(self._measure, replica, found)
        living = self._replica.state.allocations
        self._usage = {name: one for name, one in self._usage.items() if name in living}
        return tuple(found[replica.id] for replica in replicas if replica.id in found)

    async def _measure(self, replica: Allocation, found: dict[AllocationId, StatsView]) -> None:
        status = self._observed.statuses.get(replica.id)
        # The replica may have been removed, with its spec, since the caller chose it.
        if status is None or status.started_at_ms is None or replica.id not in self._replica.state.allocations:
            return
        try:
            with trio.fail_after(STATS_DEADLINE_S):
                now = await self._runtime_of(replica).stats(replica.id)
        except NotFoundError:
            return
        except (OrcaError, trio.TooSlowError) as error:
            problem = error.message if isinstance(error, OrcaError) else f"no response within {STATS_DEADLINE_S:g} s"
            found[replica.id] = msgspec.structs.replace(_unmeasured(replica), problem=problem)
            return
        before = self._usage.get(replica.id)
        since_ms, cpu_before = (before.at_ms, before.cpu_ns) if before is not None else (status.started_at_ms, 0)
        elapsed_ms = max(1, now.at_ms - since_ms)
        self._usage[replica.id] = now
        found[replica.id] = StatsView(
            allocation=replica.id,
            service=replica.service,
            slot=replica.slot,
            cpu_milli=max(0, math.ceil((now.cpu_ns - cpu_before) / 1000 / elapsed_ms)),
            memory_bytes=now.memory_bytes,
            memory_bytes_max=now.memory_bytes_max,
            received_bytes=now.received_bytes,
            sent_bytes=now.sent_bytes,
            processes=now.processes,
        )


def _unmeasured(replica: Allocation) -> StatsView:
    return StatsView(allocation=replica.id, service=replica.service, slot=replica.slot, cpu_milli=0, memory_bytes=0)


def _record(replica: Allocation, line: LogLine) -> LogRecord:
    return LogRecord(
        service=replica.service,
        allocation=replica.id,
        slot=replica.slot,
        at_ms=line.at_ms,
        stream=line.stream.value,
        text=line.text,
    )
