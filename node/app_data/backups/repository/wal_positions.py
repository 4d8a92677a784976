"""Positions in a server's WAL, and the files that hold them. An LSN is an offset in bytes. No I/O."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from orca.model.units import WallMs


class Span(NamedTuple):
    """`size` bytes from `offset` in the segment file `name`."""

    name: str
    offset: int
    size: int


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """A server's WAL up to `end`. It has every commit up to `until_ms` on the server's clock, and a later one.

    That one lies after `tail`, and `digest` covers the bytes from there. `history` has `<timeline>:<end>` for each
    earlier timeline. The server ran `revision` of `service`, with its data directory at `path` in the volume.
    """

    system: str
    segment_bytes: int
    timeline: int
    tail: int
    end: int
    until_ms: WallMs
    history: str = ""
    digest: str = ""
    service: str = ""
    revision: int = 0
    path: str = "."
    has_other_files: bool = False

    @property
    def switches(self) -> list[tuple[int, int]]:
        """Each earlier timeline with its end, oldest first."""
        return [(int(timeline), int(end)) for timeline, end in (word.split(":") for word in self.history.split())]

    def spans(self, start: int, end: int) -> Iterator[Span]:
        """Yield the files of a range. The first segment of a timeline also has the WAL from before the switch."""
        size, switches = self.segment_bytes, self.switches
        while start < end:
            number, offset = divmod(start, size)
            timeline = next((earlier for earlier, switch in switches if number < switch // size), self.timeline)
            high, low = divmod(number, 2**32 // size)
            yield Span(f"{timeline:08X}{high:08X}{low:08X}", offset, min(size - offset, end - start))
            start += size - offset

    def history_files(self) -> Iterator[tuple[str, bytes]]:
        """Yield the name and content of each timeline's history file."""
        switches, lines = self.switches, ""
        successors = [*(timeline for timeline, _ in switches), self.timeline][1:]
        for (timeline, end), successor in zip(switches, successors, strict=True):
            lines += f"{timeline}\t{end >> 32:X}/{end & 0xFFFFFFFF:X}\tno recovery target specified\n"
            yield f"{successor:08X}.history", lines.encode()


class Replay(msgspec.Struct, frozen=True, kw_only=True):
    """Recover `volume` to `at_ms`. The input has a base backup of `base_bytes`, then the WAL from `start` to `mark`."""

    volume: str
    base_bytes: int
    start: int
    mark: Mark
    at_ms: WallMs


def parse_history(text: str) -> str:
    """Return a timeline's history file in the form of `Mark.history`. Raises ValueError."""
    found = []
    for timeline, end, *_ in (line.split() for line in text.splitlines() if line.strip()[:1].isdigit()):
        high, low = end.split("/")
        if not 0 <= (lsn := int(high, 16) << 32 | int(low, 16)) < 2**64 or int(timeline) >= 2**32:
            raise ValueError("a timeline's history is out of range")
        found.append(f"{int(timeline)}:{lsn}")
    return " ".join(found)
