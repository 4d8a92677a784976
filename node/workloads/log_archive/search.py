"""Search the archive of this node.

A search is a blocking generator of `Step`s in the order of time. It yields one without a line whenever it has done some
work, so that its driver can pause it, and so that the merge opens a replica's log only when its time has come.
"""

import heapq
import math
import operator
from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from node.api.query_param_types import LogsQuery
from node.workloads.log_archive.blocks import Block, Gap
from node.workloads.log_archive.line_pattern import LinePattern
from node.workloads.log_archive.segments import Origin, Segment
from node.workloads.log_archive.store import LogStore
from orca.model.ids import AllocationId
from orca.model.monitoring.views import LogRecord
from orca.model.units import WallMs

type Step = tuple[int, LogRecord | None]
_STREAMS: Final = ("stdout", "stderr")


@dataclass
class Search:
    """One search. The lines of replicas outside `current` get their revision. It collects the `gaps` that it passes."""

    store: LogStore
    query: LogsQuery
    pattern: LinePattern | None
    current: frozenset[AllocationId] = frozenset()
    gaps: dict[tuple[Origin, Gap], None] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._since = -1 if self.query.since_ms is None else self.query.since_ms
        self._until = math.inf if self.query.until_ms is None else self.query.until_ms

    def overlaps(self, first_ms: int, last_ms: int) -> bool:
        """Return whether a period is part of the search."""
        return last_ms > self._since and first_ms <= self._until

    def steps(self, logs: Sequence[Sequence[Segment]]) -> Iterator[Step]:
        """Search `logs`, the segments of each replica. With `limit`, some older lines may precede the wanted ones."""
        logs = [[one for one in log if self.overlaps(one.first_ms, one.last_ms)] for log in logs]
        if self.query.limit is not None and self.query.tail is None:
            yield from self._newest([one for log in logs for one in log], self.query.limit)
        else:
            yield from heapq.merge(*(self._replica(log) for log in logs if log), key=operator.itemgetter(0))

    def _newest(self, segments: list[Segment], limit: int) -> Iterator[Step]:
        best: list[tuple[tuple[int, str, int, int, int], LogRecord]] = []
        for segment in sorted(segments, key=lambda one: -one.last_ms):
            if len(best) == limit and segment.last_ms < best[0][0][0]:
                break
            for number, block in reversed(list(enumerate(self.store.read(segment)))):
                if len(best) < limit or block.last_ms >= best[0][0][0]:
                    found = yield from self._matches(segment.origin, block, 0)
                    for index, one in enumerate(found):
                        entry = (one.at_ms, one.allocation, segment.number, number, index), one
                        (heapq.heappush if len(best) < limit else heapq.heappushpop)(best, entry)
        yield from ((one.at_ms, one) for _, one in sorted(best))

    def _replica(self, log: Sequence[Segment]) -> Iterator[Step]:
        at_ms = min(one.first_ms for one in log)
        yield at_ms, None
        start, first_blocks, skip, left = 0, list[Block](), 0, self.query.tail
        if left is not None:
            start, first_blocks, skip = yield from self._find_tail(log, left, at_ms)
        for segment in log[start:]:
            for block in first_blocks or self.store.read(segment):
                found = yield from self._matches(segment.origin, block, at_ms)
                for one in found[skip:][:left]:
                    yield (at_ms := one.at_ms), one
                if left is not None and (left := left - len(found[skip:])) <= 0:
                    return
                skip = 0
            first_blocks = []

    def _find_tail(
        self, log: Sequence[Segment], tail: int, at_ms: int
    ) -> Generator[Step, None, tuple[int, list[Block], int]]:
        """Return where the last `tail` matches start: a segment, its blocks from there on, and the matches to skip."""
        earliest: tuple[int, list[Block], int] = len(log), [], 0
        for start in reversed(range(len(log))):
            blocks = self.store.read(log[start])
            for index in reversed(range(len(blocks))):
                if tail <= 0:
                    return earliest
                if found := (yield from self._matches(log[start].origin, blocks[index], at_ms)):
                    tail -= len(found)
                    earliest = start, blocks[index:], max(0, -tail)
        return earliest

    def _matches(self, origin: Origin, block: Block, at_ms: int) -> Generator[Step, None, list[LogRecord]]:
        yield at_ms, None
        self.gaps.update({(origin, gap): None for gap in block.gaps if self.overlaps(gap.from_ms, gap.to_ms)})
        if not block.count or not self.overlaps(block.first_ms, block.last_ms):
            return []
        text = block.text()
        if self.query.redacted and (redacted := block.columns()[2]):
            lines = enumerate(text.decode().split("\n"))
            text = "\n".join(redacted.get(index, one).replace("\n", " ") for index, one in lines).encode()
        indexes = list(range(block.count)) if self.pattern is None else []
        for found in () if self.pattern is None else self.pattern.scan(text):
            indexes += found
            yield at_ms, None
        if not indexes:
            return []
        (times, stderr, _), texts = block.columns(), text.split(b"\n")
        revision = None if origin.allocation in self.current else origin.revision
        return [
            LogRecord(
                service=origin.service,
                allocation=origin.allocation,
                slot=origin.slot,
                revision=revision,
                at_ms=WallMs(times[index]),
                stream=_STREAMS[stderr[index]],
                text=texts[index].decode(),
            )
            for index in indexes
            if self._since < times[index] <= self._until
        ]
