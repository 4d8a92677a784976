"""Store the logs of this node's replicas before they are removed, and read them back."""

import heapq
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from node.core import request_to_command
from node.core.redaction import Redact
from node.core.replica_selector import ReplicaSelector
from node.core.wakeup import Wakeup
from node.runtime.interface import LogLine, Runtime
from node.workloads.previous_logs.retention import LINES_MAX, KeptLog, expired
from node.workloads.previous_logs.store import KeptLine, LogFiles
from orca.clock_rng_ids import Clock
from orca.errors import OrcaError
from orca.model.allocation import Allocation, DesiredStatus
from orca.model.core_api_view import LogRecord
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.secrets import secrets_of
from orca.model.spec import RuntimeKind
from orca.model.units import WallMs

_log = structlog.get_logger("orca.node")
READ_S_MAX: Final = 3.0
"""The longest that reading a log may delay the removal of its replica."""
SWEEP_S: Final = 3600.0


class PreviousLogs:
    """The logs of the replicas that used to run on this node."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        files: LogFiles,
        runtimes: Mapping[RuntimeKind, Runtime],
        *,
        state: Callable[[], ClusterState],
        redactor: Callable[[AllocationId], Awaitable[Redact]],
    ) -> None:
        self._node = node
        self._clock = clock
        self._files = files
        self._runtimes = runtimes
        self._state = state
        self._redactor = redactor
        self._kept = {log.allocation: log for log in files.scan()}
        self._services: set[ServiceId] = {log.service for log in self._kept.values()}
        self._removed: set[ServiceId] = set()
        self._wakeup = Wakeup()

    async def keep(self, kind: RuntimeKind, allocation: AllocationId) -> None:
        """Store the end of the log of an instance that is about to be removed. A failure does not prevent that."""
        runtime = self._runtimes[kind]
        try:
            with trio.fail_after(READ_S_MAX):
                log = await self._describe(runtime, allocation)
            if log.service not in self._state().services:
                return
            if lines := await self._read_instance(runtime, log):
                self._kept[allocation] = await trio.to_thread.run_sync(self._files.write, log, lines)
                self._services.add(log.service)
                self._wakeup.notify()
        except (OrcaError, OSError, trio.TooSlowError) as error:
            _log.warning("cannot keep the log of a removed replica", allocation=allocation, error=str(error))

    def on_state(self) -> None:
        """Forget the logs of services that were removed. Call it when the state has been loaded and has changed."""
        services = self._state().services
        if removed := {one for one in self._services if one not in services}:
            self._services -= removed
            self._removed |= removed
            self._wakeup.notify()

    async def run(self) -> None:
        """Delete the logs that exceed a limit or belong to a removed service, until cancelled."""
        while True:
            heard = self._wakeup.count
            gone = {log.allocation for log in self._kept.values() if log.service in self._removed}
            gone.update(expired(self._kept.values(), self._clock.wall()))
            self._removed.clear()
            for allocation in gone:
                del self._kept[allocation]
            if gone:
                await trio.to_thread.run_sync(self._files.delete, gone)
            await self._wakeup.wait(heard, SWEEP_S)

    def check_service(self, selection: ReplicaSelector) -> None:
        """Raise NotFoundError if `selection` names an unknown service."""
        if selection.service is not None:
            request_to_command.require_service(self._state(), selection.service)

    @asynccontextmanager
    async def logs(
        self, selection: ReplicaSelector, *, tail: int | None, since_ms: WallMs | None, is_redacted: bool
    ) -> AsyncGenerator[AsyncIterator[LogRecord], None]:
        """Stream the logs of the selected replicas by time, including replicas that are still being stopped."""

        def records(log: KeptLog, lines: list[KeptLine]) -> list[LogRecord]:
            last = lines if tail is None else lines[max(0, len(lines) - tail) :]
            return [_record(log, one, is_redacted) for one in last if since_ms is None or one.at_ms > since_ms]

        # A log is stored before its instance is removed, so reading in this order misses none.
        found = {log.allocation: records(log, lines) for log, lines in await self._read_stopping(selection)}
        for log in [one for one in self._kept.values() if _is_selected(selection, one)]:
            found[log.allocation] = records(log, await trio.to_thread.run_sync(self._files.read, log.allocation))

        async def merged() -> AsyncGenerator[LogRecord, None]:
            for record in heapq.merge(*found.values(), key=lambda one: one.at_ms):
                yield record

        async with aclosing(merged()) as stream:
            yield stream

    async def _read_stopping(self, selection: ReplicaSelector) -> list[tuple[KeptLog, list[KeptLine]]]:
        state = self._state()
        found = []

        async def read(runtime: Runtime, log: KeptLog) -> None:
            with suppress(OrcaError):  # it never started, or has just been removed
                found.append((log, await self._read_instance(runtime, log)))

        async with trio.open_nursery() as nursery:
            for one in state.allocation_table.of_node(self._node).values():
                is_stopping = one.desired is DesiredStatus.STOPPED and one.id not in self._kept
                if is_stopping and selection.matches(one) and state.spec_of(one).runtime in self._runtimes:
                    nursery.start_soon(read, self._runtimes[state.spec_of(one).runtime], self._log_of(one))
        return found

    async def _describe(self, runtime: Runtime, allocation: AllocationId) -> KeptLog:
        """Identify an instance. One that was replaced while this node was down is no longer in the state."""
        if (known := self._state().allocations.get(allocation)) is not None:
            return self._log_of(known)
        instance = await runtime.status(allocation)
        return KeptLog(
            allocation=allocation,
            service=instance.service,
            slot=instance.slot,
            revision=instance.revision,
            removed_at_ms=self._clock.wall(),
        )

    def _log_of(self, one: Allocation) -> KeptLog:
        return KeptLog(
            allocation=one.id,
            service=one.service,
            slot=one.slot,
            revision=one.revision,
            removed_at_ms=self._clock.wall(),
        )

    async def _read_instance(self, runtime: Runtime, log: KeptLog) -> list[KeptLine]:
        lines = deque[LogLine](maxlen=LINES_MAX)
        with trio.move_on_after(READ_S_MAX):
            async with runtime.logs(log.allocation, tail=LINES_MAX) as stream:
                async for line in stream:
                    lines.append(line)
        redact = await self._redactor(log.allocation) if lines and self._may_have_secrets(log) else str
        return [_kept_line(line, redact(line.text)) for line in lines]

    def _may_have_secrets(self, log: KeptLog) -> bool:
        service = self._state().services.get(log.service)
        revision = None if service is None else service.find(log.revision)
        return revision is None or bool(secrets_of(revision.spec))


def _is_selected(selection: ReplicaSelector, log: KeptLog) -> bool:
    return (
        selection.allocation in {None, log.allocation}
        and selection.service in {None, log.service}
        and selection.allows_service(log.service)
    )


def _kept_line(line: LogLine, redacted: str) -> KeptLine:
    return KeptLine(
        at_ms=line.at_ms, stream=line.stream.value, text=line.text, redacted=None if redacted == line.text else redacted
    )


def _record(log: KeptLog, line: KeptLine, is_redacted: bool) -> LogRecord:
    return LogRecord(
        service=log.service,
        allocation=log.allocation,
        slot=log.slot,
        revision=log.revision,
        at_ms=line.at_ms,
        stream=line.stream,
        text=line.redacted if is_redacted and line.redacted is not None else line.text,
    )
