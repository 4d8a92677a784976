"""Run searches of this node's archive without delaying the event loop."""

import time
from collections.abc import AsyncGenerator, Iterator
from typing import Final

import msgspec
import trio

from node.api.query_param_types import LogsQuery
from node.core.services.lookup import require_service
from node.workloads.log_archive import missing_periods
from node.workloads.log_archive.line_pattern import LinePattern
from node.workloads.log_archive.recorder import LogRecorder
from node.workloads.log_archive.search import Search, Step
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.selection import LogSelection
from orca.messages.times import format_time
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.monitoring.views import LogRecord
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs

SLICE_S: Final = 0.05
SLICE_LINES: Final = 1_000
PREVIOUS_LINES: Final = 1_000
"""The default `tail` of `previous`."""


def notice(query: LogsQuery, at_ms: int, text: str) -> LogRecord:
    """Return the record that reports a missing node or period."""
    service = query.service or ServiceId("")
    return LogRecord(
        service=service, allocation=AllocationId(""), slot=0, at_ms=WallMs(at_ms), stream="orca", text=text
    )


class LocalSearch:
    """All searches take turns on one thread, so together they use at most one core."""

    def __init__(self, node: NodeId, name: str, recorder: LogRecorder) -> None:
        self._node = node
        self._name = name
        self._recorder = recorder
        self.thread = trio.CapacityLimiter(1)

    def check_service(self, service: ServiceId) -> None:
        """Raise NotFoundError for an unknown service."""
        require_service(self._recorder.state(), service)

    def removed_nodes(self, since_ms: int | None) -> dict[NodeId, str]:
        """Return a message about each node that has left the cluster with logs from after `since_ms`."""
        recorder = self._recorder
        oldest_ms = max(since_ms or 0, recorder.clock.wall() - recorder.store.config.kept_s * 1000)
        return {
            one.id: f"{one.name} was removed at {format_time(one.at_ms)}, and its logs with it"
            for one in recorder.state().revoked.values()
            if one.at_ms > oldest_ms
        }

    def other_nodes(self) -> list[NodeId]:
        """Return the other nodes of the cluster, including those that gossip has forgotten."""
        return [one for one in self._recorder.state().nodes if one != self._node]

    async def batches(self, selection: LogSelection, pattern: LinePattern | None) -> AsyncGenerator[list[LogRecord]]:
        """Yield the matching lines by time, and then the notices."""
        recorder, query = self._recorder, selection.query
        if query.tail is None and not query.is_search:
            query = msgspec.structs.replace(query, tail=PREVIOUS_LINES)
        placed = recorder.state().allocation_table.of_node(self._node).values()
        current = frozenset(one.id for one in placed if one.desired is DesiredStatus.RUNNING)

        def is_wanted(one: Origin) -> bool:
            is_excluded = query.previous and one.allocation in current
            return not is_excluded and selection.has_replica(one.service, one.allocation)

        behind = await recorder.catch_up(is_wanted)
        logs = await trio.to_thread.run_sync(recorder.store.logs, is_wanted, limiter=self.thread)
        search = Search(recorder.store, query, pattern, current)
        steps, is_done = search.steps(logs), False
        while not is_done:
            found, is_done = await trio.to_thread.run_sync(_advance, steps, limiter=self.thread)
            yield found
        now_ms = recorder.clock.wall()
        texts = [
            *missing_periods.describe_gaps(self._name, search.gaps),
            *missing_periods.describe_backlog(self._name, [one for one in behind if search.overlaps(one[1], now_ms)]),
        ]
        if query.is_search:
            texts += missing_periods.describe_limits(self._name, search, selection.may_have_owner, now_ms)
        yield [notice(query, now_ms, text) for text in texts]


def _advance(steps: Iterator[Step]) -> tuple[list[LogRecord], bool]:
    """Run a search for one slice. Return the lines, and whether it has ended."""
    found, deadline = [], time.monotonic() + SLICE_S
    for _, record in steps:
        if record is not None:
            found.append(record)
        if len(found) >= SLICE_LINES or time.monotonic() > deadline:
            return found, False
    return found, True
