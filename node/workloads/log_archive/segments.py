"""The index entry of a segment file, and the file name that encodes it. No I/O."""

import re
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.services.run_names import owner_of
from orca.model.spec.service import RuntimeKind

_FILE_SYSTEM_BLOCK_BYTES: Final = 4096
_NAME: Final = re.compile(
    r"([^,]+),([^,]+),([^,]+),(\d+),(\d+),(docker|wasm),(\d+)(?:\.open|,(\d+),(\d+),(\d+)\.(full|last))"
)


@dataclass(frozen=True)
class Origin:
    """The replica that wrote a log."""

    service: ServiceId
    allocation: AllocationId
    slot: int
    revision: SpecRevision
    runtime: RuntimeKind

    @cached_property
    def owner(self) -> ServiceId:
        """The service that the log counts towards: all runs of a job share one allowance."""
        return owner_of(self.service)


@dataclass(eq=False)
class Segment:
    """A part of a replica's log: `written_bytes` in its file, followed by `pending` in memory.

    A sealed segment never changes, and its name says enough to index it unread. `is_closed` is that of its last cursor.
    One without content has only cursors.
    """

    origin: Origin
    number: int
    first_ms: int
    last_ms: int
    written_bytes: int = 0
    pending: bytearray = field(default_factory=bytearray)
    is_sealed: bool = False
    is_closed: bool = False
    has_content: bool = False

    @property
    def size_bytes(self) -> int:
        """The disk space that it takes once written."""
        return -(-(self.written_bytes + len(self.pending)) // _FILE_SYSTEM_BLOCK_BYTES) * _FILE_SYSTEM_BLOCK_BYTES

    @property
    def name(self) -> str:
        """The name of its file."""
        one = self.origin
        fields = (*one.service.split("/"), one.allocation, one.slot, one.revision, one.runtime.value, self.number)
        stem = ",".join(map(str, fields))
        if not self.is_sealed:
            return f"{stem}.open"
        return f"{stem},{self.first_ms},{self.last_ms},{self.written_bytes}.{'last' if self.is_closed else 'full'}"


def parse_name(name: str) -> Segment | None:
    """Return the segment that has this file name, if any."""
    if (found := _NAME.fullmatch(name)) is None:
        return None
    project, service, allocation, slot, revision, runtime, number, first, last, size, end = found.groups()
    whole = ServiceId(f"{project}/{service}")
    origin = Origin(whole, AllocationId(allocation), int(slot), SpecRevision(int(revision)), RuntimeKind(runtime))
    if end is None:
        return Segment(origin, int(number), 0, 0)
    return Segment(
        origin, int(number), int(first), int(last), int(size), is_sealed=True, is_closed=end == "last", has_content=True
    )
