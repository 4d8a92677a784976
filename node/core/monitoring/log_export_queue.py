"""A bounded queue of log lines from the archive to the OTLP exporter. No I/O."""

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from orca.model.ids import AllocationId, ServiceId

BYTES_MAX: Final = 16 * 2**20
_LINE_OVERHEAD_BYTES: Final = 100


@dataclass(frozen=True)
class ExportBatch:
    """Redacted lines of one replica, as columns."""

    service: ServiceId
    allocation: AllocationId
    revision: int
    times_ms: Sequence[int]
    stderr: bytes
    texts: Sequence[str]

    @cached_property
    def size_bytes(self) -> int:
        """About the memory that the lines take."""
        return sum(map(len, self.texts)) + _LINE_OVERHEAD_BYTES * len(self.texts)


class LogExportQueue:
    """Services take turns. When the queue is full, the service with the most in it loses its oldest lines."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._waiting: dict[ServiceId, deque[ExportBatch]] = {}
        self._sizes = Counter[ServiceId]()
        self.counts = Counter[tuple[str, ...]]()

    def put(self, batch: ExportBatch) -> None:
        """Add lines without waiting."""
        self._waiting.setdefault(batch.service, deque()).append(batch)
        self._sizes[batch.service] += batch.size_bytes
        while self._sizes.total() > self._bytes_max:
            self.count("dropped", [self._pop(self._sizes.most_common(1)[0][0])])

    def take(self, size_bytes: int) -> list[ExportBatch]:
        """Remove and return about `size_bytes` of lines."""
        taken = []
        while self._waiting and size_bytes > 0:
            taken.append(self._pop(next(iter(self._waiting))))
            size_bytes -= taken[-1].size_bytes
        return taken

    def count(self, end: str, batches: Sequence[ExportBatch]) -> None:
        """Count lines as `sent` or `dropped`."""
        self.counts[end,] += sum(len(one.texts) for one in batches)

    def _pop(self, service: ServiceId) -> ExportBatch:
        waiting = self._waiting.pop(service)
        batch = waiting.popleft()
        self._sizes[service] -= batch.size_bytes
        if waiting:
            self._waiting[service] = waiting
        else:
            del self._sizes[service]
        return batch
