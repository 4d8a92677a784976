"""Put together the lines that a runtime has cut into pieces of 16 KiB. Never blocks.

Secrets are masked in the pieces first, because only they show where Docker has broken a character.
"""

from collections.abc import Hashable, Mapping
from typing import Final

from node.core.secrets.joined_lines import LONG_PIECE_CHARACTERS
from node.runtime.log_files import Lines

PIECES_MAX: Final = 65
"""Enough for a line of 1 MiB and its end. Output without any line break would otherwise fill the memory."""


class LongLines[Piece]:
    """Groups the pieces of one log into lines. Those of stdout and stderr may alternate."""

    def __init__(self) -> None:
        self._unfinished: dict[Hashable, list[Piece]] = {}

    @property
    def is_inside_line(self) -> bool:
        """Whether a line has begun and not ended."""
        return bool(self._unfinished)

    def add(self, piece: Piece, stream: Hashable, text: str, *, is_cut: bool) -> list[Piece]:
        """Return the pieces of the line that `piece` ends; none if the line goes on."""
        pieces = self._unfinished.pop(stream, [])
        pieces.append(piece)
        # A short piece without a line break is the last output of a process.
        if is_cut and len(text) >= LONG_PIECE_CHARACTERS and len(pieces) < PIECES_MAX:
            self._unfinished[stream] = pieces
            return []
        return pieces

    def finish(self) -> list[list[Piece]]:
        """Return the pieces of each line that has not ended."""
        unfinished = list(self._unfinished.values())
        self._unfinished.clear()
        return unfinished


def line_ends(pieces: Lines) -> list[bool]:
    """Return for each piece whether every line that has begun ends with it, or before."""
    lines = LongLines[int]()
    ends = []
    for index, text in enumerate(pieces.texts):
        lines.add(index, pieces.stderr[index], text, is_cut=bool(pieces.cuts[index]))
        ends.append(not lines.is_inside_line)
    return ends


def join_pieces(pieces: Lines, masked: Mapping[int, str]) -> tuple[Lines, dict[int, str]]:
    """Return whole lines, and by index the masked text of those that have a `masked` piece."""
    if not any(pieces.cuts):
        return pieces, dict(masked)

    lines = LongLines[int]()
    groups = []
    for index, text in enumerate(pieces.texts):
        if group := lines.add(index, pieces.stderr[index], text, is_cut=bool(pieces.cuts[index])):
            groups.append(group)
    groups += lines.finish()

    joined = Lines(
        [pieces.times_ms[group[-1]] for group in groups],
        bytes(pieces.stderr[group[-1]] for group in groups),
        ["".join(pieces.texts[index] for index in group) for group in groups],
    )
    masked_lines = {
        number: "".join(masked.get(index, pieces.texts[index]) for index in group)
        for number, group in enumerate(groups)
        if any(index in masked for index in group)
    }
    return joined, masked_lines
