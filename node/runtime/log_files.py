"""The rotated JSON Lines files in which Docker and the Wasm runtime keep an instance's output.

Reading them costs a fraction of streaming them from the engine, and a file offset is an exact place to resume from.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Protocol


@dataclass
class Lines:
    """Log lines as columns of equal length. `stderr` is 1 for the lines of that stream.

    `cuts` is 1 for each line that `LogLine.is_cut`. The archive does not store that column.
    """

    times_ms: list[int] = field(default_factory=list)
    stderr: bytes = b""
    texts: list[str] = field(default_factory=list)
    cuts: bytes = field(default=b"", compare=False)

    def __len__(self) -> int:
        return len(self.texts)

    def __getitem__(self, part: slice) -> Lines:
        return Lines(self.times_ms[part], self.stderr[part], self.texts[part], self.cuts[part])

    def extend(self, more: Lines) -> None:
        """Append `more`."""
        self.times_ms += more.times_ms
        self.stderr += more.stderr
        self.texts += more.texts
        self.cuts += more.cuts


class LogFiles(Protocol):
    """The log of one instance. Every entry starts with `entry_start`. All methods block."""

    entry_start: ClassVar[bytes]

    @property
    def directory(self) -> Path:
        """The directory of the files, which no other instance writes to. It may not exist yet."""

    def paths(self) -> list[Path]:
        """Return the existing files, newest first."""

    def may_have_lost_start(self) -> bool:
        """Return whether rotation may have deleted the first file."""

    def parse(self, entries: bytes) -> Lines:
        """Decode whole entries. Raises ValueError or a msgspec error."""
