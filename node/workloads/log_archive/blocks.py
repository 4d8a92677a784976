"""The format of a segment file: a sequence of checksummed blocks. Never blocks.

A block is a marker, a length, a CRC-32 and a MessagePack `Block`. The text is compressed apart from the other columns,
so that a search can scan it in one piece and decode the rest only if it matches.
"""

import enum
import itertools
import operator
import struct
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec

from node.runtime.log_files import Lines
from orca.errors import UNREADABLE

TEXT_BYTES: Final = 256 * 1024
"""The amount of text that small blocks are merged to."""
_MARKER: Final = b"\xf7OL1"
_HEAD: Final = struct.Struct(">4sLL")
_LEVEL: Final = 3


class Loss(enum.Enum):
    """The reason for a gap."""

    FLOOD = "flood"
    ROTATED = "rotated"
    REMOVED = "removed"
    DAMAGED = "damaged"


class Gap(msgspec.Struct, frozen=True, array_like=True):
    """A period in which lines are missing. `lines` is 0 if their number is unknown, and `from_ms` if the start is."""

    loss: Loss
    from_ms: int
    to_ms: int
    lines: int = 0


class Cursor(msgspec.Struct, frozen=True, array_like=True):
    """The last line that was copied from the runtime's log.

    It is the `count`th line with the time `at_ms`. If read from a file, it ends at `offset`; `size` and `crc` identify
    it, because inodes are reused. `is_closed` means that its instance is gone, and that nothing more is to be copied.
    """

    at_ms: int = 0
    count: int = 0
    inode: int = 0
    offset: int = 0
    size: int = 0
    crc: int = 0
    is_closed: bool = False


class Batch(msgspec.Struct, frozen=True):
    """Lines read from a runtime, the gaps found on the way, and the cursor after them."""

    cursor: Cursor
    lines: Lines = msgspec.field(default_factory=Lines)
    gaps: tuple[Gap, ...] = ()
    has_more: bool = False


class Block(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A stored batch. One without a cursor stands for a damaged part of a file."""

    first_ms: int
    last_ms: int
    cursor: Cursor | None
    gaps: tuple[Gap, ...] = ()
    count: int = 0
    text_bytes: int = 0
    packed_text: bytes = b""
    packed_columns: bytes = b""

    def text(self) -> bytes:
        """Return the lines, separated by newlines."""
        return zlib.decompress(self.packed_text, bufsize=self.text_bytes + 1)

    def columns(self) -> tuple[list[int], bytes, dict[int, str]]:
        """Return the lines' times and streams, and by index the redacted text of those with a secret."""
        steps, stderr, redacted = _COLUMNS.decode(zlib.decompress(self.packed_columns))
        return list(itertools.accumulate(steps)), stderr, redacted


_BLOCK: Final = msgspec.msgpack.Decoder(Block)
_COLUMNS: Final = msgspec.msgpack.Decoder(tuple[list[int], bytes, dict[int, str]])


def pack(batch: Batch, redacted: dict[int, str], now_ms: int) -> Block:
    """Compress a batch. `now_ms` is the time of one that has no lines."""
    lines, times = batch.lines, batch.lines.times_ms
    bounds = [*(times or [now_ms]), *(at for gap in batch.gaps for at in (gap.from_ms, gap.to_ms))]
    if not lines:
        return Block(min(bounds), max(bounds), batch.cursor, batch.gaps)
    text = "\n".join(lines.texts).encode()
    if text.count(b"\n") >= len(lines):  # the message of a Wasm trap
        text = "\n".join(one.replace("\n", " ") for one in lines.texts).encode()
    columns = msgspec.msgpack.encode(
        (list(map(operator.sub, times, [0, *times], strict=False)), lines.stderr, redacted)
    )
    packed = zlib.compress(text, _LEVEL), zlib.compress(columns, _LEVEL)
    return Block(min(bounds), max(bounds), batch.cursor, batch.gaps, len(lines), len(text), *packed)


def encode(block: Block) -> bytes:
    """Return the bytes to append to a segment."""
    body = msgspec.msgpack.encode(block)
    return _HEAD.pack(_MARKER, len(body), zlib.crc32(body)) + body


def decode(content: bytes) -> tuple[list[Block], int]:
    """Return the blocks of a segment, and where the last intact one ends. Damage before that becomes a gap."""
    found: list[Block] = []
    start = end = 0
    while 0 <= start <= len(content) - _HEAD.size:
        marker, size, crc = _HEAD.unpack_from(content, start)
        body = memoryview(content)[start + _HEAD.size :][:size]
        if marker != _MARKER or len(body) != size or (block := _decode_body(body, crc)) is None:
            start = content.find(_MARKER, start + 1)
            continue
        if start > end:
            found.append(damaged(found[-1].last_ms if found else 0, block.first_ms))
        found.append(block)
        start = end = start + _HEAD.size + size
    return found, end


def _decode_body(body: memoryview, crc: int) -> Block | None:
    try:
        return _BLOCK.decode(body) if zlib.crc32(body) == crc else None
    except UNREADABLE:
        return None


def damaged(from_ms: int, to_ms: int) -> Block:
    """Return the block that stands for an unreadable period."""
    return Block(from_ms, to_ms, None, (Gap(Loss.DAMAGED, from_ms, to_ms),))


def compact(blocks: Iterable[Block]) -> Iterator[Block]:
    """Merge runs of small blocks, which compress badly and are slow to search."""
    run: list[Block] = []
    size = 0
    for block in blocks:
        is_small = block.count > 0 and block.text_bytes < TEXT_BYTES // 8
        if run and (not is_small or size >= TEXT_BYTES):
            yield _merge(run)
            run, size = [], 0
        if is_small:
            run.append(block)
            size += block.text_bytes + 16 * block.count
        else:
            yield block
    if run:
        yield _merge(run)


def _merge(run: Sequence[Block]) -> Block:
    lines, redacted = Lines(), dict[int, str]()
    for block in run:
        times, stderr, own = block.columns()
        redacted.update({len(lines) + index: text for index, text in own.items()})
        lines.extend(Lines(times, stderr, block.text().decode().split("\n")))
    assert run[-1].cursor is not None, "a block with lines has a cursor"
    return pack(Batch(run[-1].cursor, lines, tuple(gap for one in run for gap in one.gaps)), redacted, 0)
