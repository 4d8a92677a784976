"""Join log lines into one text that is searched for secrets, and put the masks back into the lines. No I/O.

A runtime cuts a long line into pieces, and a secret may lie across a cut. So the pieces are joined again. Masking
whatever merely begins like a secret would be simpler, but would let a reader guess one character after the other.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from node.core.secrets.redaction import REDACTED

LONG_PIECE_CHARACTERS: Final = 4_000
"""A piece of 16 KiB has more. A shorter one is only output that has ended without a line break."""
MARGIN_CHARACTERS: Final = 128
"""This much is masked beside a cut that cannot be checked. What remains of a longer secret is of no use."""
_KEPT_CHARACTERS: Final = 16 * 1024
_BROKEN_CHARACTER: Final = "\N{REPLACEMENT CHARACTER}"


class Mask(NamedTuple):
    """The `label` that replaces a part of a text."""

    start: int
    end: int
    label: str = REDACTED


type FindMasks = Callable[[str], Awaitable[list[Mask] | None]]
"""Returns the masks for some lines, or None if there is no secret to look for. Raises NotAvailableError."""


class JoinedLines:
    """`text` has the lines `texts`, one stream after the other. Those with a true entry in `cuts` go on in the next.

    `earlier` has the `unfinished` lines of the batch before, which the first line of each stream continues.
    """

    def __init__(
        self,
        texts: Sequence[str],
        streams: Sequence[Hashable],
        cuts: Sequence[int],
        earlier: Mapping[Hashable, str],
    ) -> None:
        self._texts = texts
        self._by_stream = defaultdict[Hashable, list[int]](list)
        for index, stream in enumerate(streams):
            self._by_stream[stream].append(index)

        self._cuts = cuts
        self._earlier = earlier
        self._starts = [0] * len(texts)
        self._continuing = {
            index
            for indexes in self._by_stream.values()
            for before, index in pairwise(indexes)
            if cuts[before] and len(texts[before]) >= LONG_PIECE_CHARACTERS
        }
        self.unfinished = dict(earlier)
        """The end of the last line of each stream, if that was cut."""
        self.text = ""
        for stream, indexes in self._by_stream.items():
            self._append_stream(stream, indexes)

    def _append_stream(self, stream: Hashable, indexes: list[int]) -> None:
        pieces = [self.unfinished.pop(stream, "")]
        position = len(self.text) + len(pieces[0])
        for index in indexes:
            piece = self._texts[index] if self._cuts[index] else self._texts[index] + "\n"
            pieces.append(piece)
            self._starts[index] = position
            position += len(piece)

        joined = "".join(pieces)
        if self._cuts[indexes[-1]]:
            self.unfinished[stream] = joined.rpartition("\n")[2][-_KEPT_CHARACTERS:]
            joined += "\n"
        self.text += joined

    def margins(self, *, follows_gap: bool) -> Iterator[Mask]:
        """Yield the masks beside the cuts whose other side is unknown. After a gap, any line may continue another."""
        for stream, indexes in self._by_stream.items():
            first = indexes[0]
            last = indexes[-1]
            if follows_gap or self._earlier.get(stream, "").endswith(_BROKEN_CHARACTER):
                yield self._start_of(first)
            if len(self.unfinished.get(stream, "")) >= LONG_PIECE_CHARACTERS:
                yield self._end_of(last)

            # Docker loses a character that it has cut in two, so a secret with that character would not be found.
            for index in indexes:
                if self._cuts[index] and self._texts[index].endswith(_BROKEN_CHARACTER):
                    cut = self._starts[index] + len(self._texts[index])
                    line_start = self.text.rfind("\n", 0, cut) + 1
                    line_end = self.text.find("\n", cut)
                    yield Mask(max(line_start, cut - MARGIN_CHARACTERS), min(line_end, cut + MARGIN_CHARACTERS))

    def _start_of(self, index: int) -> Mask:
        start = self._starts[index]
        return Mask(start, start + min(len(self._texts[index]), MARGIN_CHARACTERS))

    def _end_of(self, index: int) -> Mask:
        end = self._starts[index] + len(self._texts[index])
        return Mask(end - MARGIN_CHARACTERS, end)

    def masked(self, masks: Iterable[Mask]) -> dict[int, str]:
        """Return the new text of each line that one of `masks` touches, by its index."""
        in_order = [index for indexes in self._by_stream.values() for index in indexes]
        touched = defaultdict[int, list[Mask]](list)
        for mask in _merged(masks):
            place = max(0, bisect_right(in_order, mask.start, key=self._starts.__getitem__) - 1)
            while place < len(in_order) and self._starts[in_order[place]] < mask.end:
                touched[in_order[place]].append(mask)
                place += 1

        changed = {index: self._masked_line(index, line_masks) for index, line_masks in touched.items()}
        return {index: text for index, text in changed.items() if text != self._texts[index]}

    def _masked_line(self, index: int, masks: list[Mask]) -> str:
        text = self._texts[index]
        parts = []
        position = 0
        for mask in masks:
            start = max(mask.start - self._starts[index], 0)
            end = min(mask.end - self._starts[index], len(text))
            if start < end:
                # A mask that lies across a cut has its label only once, since the pieces become one line.
                is_continued = index in self._continuing and mask.start < self._starts[index]
                parts += [text[position:start], "" if is_continued else mask.label]
                position = end
        return "".join(parts) + text[position:]


def _merged(masks: Iterable[Mask]) -> list[Mask]:
    """Return `masks` in order, with those that overlap or touch joined under the label of the first."""
    merged: list[Mask] = []
    for mask in sorted(masks, key=lambda mask: mask.start):
        if merged and mask.start <= merged[-1].end:
            merged[-1] = merged[-1]._replace(end=max(mask.end, merged[-1].end))
        else:
            merged.append(mask)
    return merged
