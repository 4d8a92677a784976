"""Run searches of this node's archive without delaying the event loop."""

import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Iterator
from typing import Final

import msgspec
import trio

from node.api.query_param_types import LogsQuery
from node.cluster.secrets.log_secrets import may_find_secrets
from node.core.secrets.joined_lines import LONG_PIECE_CHARACTERS, JoinedLines
from node.core.services.lookup import require_service
from node.workloads.log_archive import missing_periods
from node.workloads.log_archive.line_pattern import LinePattern
from node.workloads.log_archive.recorder import LogRecorder
from node.workloads.log_archive.search import Search, Step
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.selection import LogSelection
from orca.errors import NotAvailableError
from orca.messages.times import format_time
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, split_service_id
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
            try:
                found = await self._mask_again(found, pattern) if query.redacted else found
            except NotAvailableError as error:
                yield [notice(query, recorder.clock.wall(), f"logs may be incomplete: {self._name} {error.message}")]
                return
            yield found
        now_ms = recorder.clock.wall()
        texts = [
            *missing_periods.describe_gaps(self._name, search.gaps),
            *missing_periods.describe_backlog(self._name, [one for one in behind if search.overlaps(one[1], now_ms)]),
        ]
        if query.is_search:
            texts += missing_periods.describe_limits(self._name, search, selection.may_have_owner, now_ms)
        yield [notice(query, now_ms, text) for text in texts]

    async def _mask_again(self, records: list[LogRecord], pattern: LinePattern | None) -> list[LogRecord]:
        """Mask the secrets that were not known when `records` were stored. Raises NotAvailableError."""
        by_project = defaultdict[ProjectName, list[int]](list)
        for index, record in enumerate(records):
            by_project[split_service_id(record.service)[0]].append(index)

        masked: dict[int, str] = {}
        for project, indexes in by_project.items():
            if not may_find_secrets(self._recorder.state(), self._node, project):
                continue  # a worker that no longer runs the project has only the masks from when it stored the lines
            texts = [records[index].text for index in indexes]
            streams = [(records[index].allocation, records[index].stream) for index in indexes]
            # An archive has pieces of lines that were too long or stored by 0.7.0. Joining whole ones does no harm.
            joined = JoinedLines(texts, streams, [len(text) >= LONG_PIECE_CHARACTERS for text in texts], {})
            find_masks = await self._recorder.open_finder(project, None)
            masks = await find_masks(joined.text)
            masked |= {indexes[place]: text for place, text in joined.masked(masks or ()).items()}
        if not masked:
            return records
        return await trio.to_thread.run_sync(_with_masked_texts, records, masked, pattern, limiter=self.thread)


def _with_masked_texts(
    records: list[LogRecord], masked: dict[int, str], pattern: LinePattern | None
) -> list[LogRecord]:
    """Replace the texts, and drop the lines that have matched only by their secret, which would confirm a guess."""
    kept = []
    for index, record in enumerate(records):
        if index not in masked:
            kept.append(record)
        elif pattern is None or pattern.matches(masked[index]):
            kept.append(msgspec.structs.replace(record, text=masked[index]))
    return kept


def _advance(steps: Iterator[Step]) -> tuple[list[LogRecord], bool]:
    """Run a search for one slice. Return the lines, and whether it has ended."""
    found, deadline = [], time.monotonic() + SLICE_S
    for _, record in steps:
        if record is not None:
            found.append(record)
        if len(found) >= SLICE_LINES or time.monotonic() > deadline:
            return found, False
    return found, True
