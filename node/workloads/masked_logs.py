"""Read whole lines from a replica's log, and mask its secrets in batches. A worker needs a request for each batch."""

import math
from collections.abc import Awaitable, Callable, Hashable, Sequence
from itertools import islice
from typing import Final

import trio
from msgspec.structs import replace

from node.cluster.secrets.resolver import WITHHELD
from node.core.secrets.joined_lines import FindMasks, JoinedLines
from node.runtime.interface import LogLine, Runtime
from node.workloads.log_merge import send_line
from node.workloads.long_lines import LongLines
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import AllocationId, ProjectName
from orca.model.units import WallMs

type OpenFinder = Callable[[ProjectName, AllocationId | None], Awaitable[FindMasks]]
"""Returns what finds the secrets in the output of a project's replica; None stands for one that has no own secrets."""

_BATCH_PIECES: Final = 512
_CONTEXT_LINES: Final = 16
_CONTEXT_MS: Final = 10_000
"""This much is read before the first line that is shown, because reading may begin in the middle of a long one."""


class LogMasker:
    """Masks the consecutive batches of one log."""

    def __init__(self) -> None:
        self._unfinished: dict[Hashable, str] = {}

    async def mask(
        self,
        find: FindMasks,
        texts: Sequence[str],
        streams: Sequence[Hashable],
        cuts: Sequence[int],
        *,
        follows_gap: bool = False,
        may_withhold: bool = True,
    ) -> dict[int, str]:
        """Return the masked text of the lines that have a secret, by index.

        If the secrets cannot be looked for, every line is withheld; without `may_withhold`, raises NotAvailableError.
        """
        if not texts:
            return {}
        joined = JoinedLines(texts, streams, cuts, self._unfinished)
        try:
            masks = await find(joined.text)
        except NotAvailableError:
            if not may_withhold:
                raise
            masked = dict.fromkeys(range(len(texts)), WITHHELD)
        else:
            masked = {} if masks is None else joined.masked([*masks, *joined.margins(follows_gap=follows_gap)])
        self._unfinished = joined.unfinished
        return masked


async def read_lines(
    runtime: Runtime,
    allocation: AllocationId,
    find: FindMasks | None,
    deliver: Callable[[LogLine], Awaitable[None]],
    *,
    follow: bool = False,
    tail: int | None = None,
    since_ms: WallMs | None = None,
) -> None:
    """`deliver` whole lines, without the secrets that `find` finds. Raises OrcaError after the last one."""
    read_since_ms = None if since_ms is None else WallMs(max(0, since_ms - _CONTEXT_MS))
    read_tail, context_lines = await _tail_with_context(runtime, allocation, tail, read_since_ms)
    send, receive = trio.open_memory_channel[LogLine](_BATCH_PIECES)
    failure: OrcaError | None = None

    async def read() -> None:
        nonlocal failure
        with send:
            try:
                async with runtime.logs(allocation, follow=follow, tail=read_tail, since_ms=read_since_ms) as lines:
                    async for line in lines:
                        await send_line(send, line)
            except OrcaError as error:
                failure = error

    masker = LogMasker()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        long_lines = LongLines[LogLine]()
        while batch := await _next_batch(receive, long_lines):
            for line in await _joined(batch, masker, find):
                if context_lines:
                    context_lines -= 1
                elif line.at_ms > (-math.inf if since_ms is None else since_ms):
                    await deliver(line)
    if failure is not None:
        raise failure


async def _tail_with_context(
    runtime: Runtime, allocation: AllocationId, tail: int | None, since_ms: WallMs | None
) -> tuple[int | None, int]:
    """Return the number of pieces to read for `tail` lines, and how many lines then come before the wanted ones."""
    if tail is None:
        return None, 0

    pieces_wanted = tail + _CONTEXT_LINES
    while True:
        piece_count = line_count = 0
        long_lines = LongLines[None]()
        async with runtime.logs(allocation, tail=pieces_wanted, since_ms=since_ms) as pieces:
            async for piece in pieces:
                piece_count += 1
                line_count += len(long_lines.add(None, piece.stream, piece.text, is_cut=piece.is_cut)) > 0
        line_count += len(long_lines.finish())

        if piece_count < pieces_wanted:
            # A short log is read whole. If it grows meanwhile, any tail could begin in the middle of a line.
            return None, max(0, line_count - tail)
        if line_count >= tail + _CONTEXT_LINES:
            return pieces_wanted, line_count - tail
        pieces_wanted *= 2


async def _next_batch(receive: trio.MemoryReceiveChannel[LogLine], lines: LongLines[LogLine]) -> list[list[LogLine]]:
    """Return the pieces of each line that is waiting, once there is one; nothing at the end of the log."""
    batch: list[list[LogLine]] = []
    piece_count = 0
    while not batch or piece_count < _BATCH_PIECES:
        try:
            piece = receive.receive_nowait() if batch else await receive.receive()
        except trio.WouldBlock:
            break
        except trio.EndOfChannel:
            return batch + lines.finish()
        piece_count += 1
        if pieces := lines.add(piece, piece.stream, piece.text, is_cut=piece.is_cut):
            batch.append(pieces)
    return batch


async def _joined(batch: list[list[LogLine]], masker: LogMasker, find: FindMasks | None) -> list[LogLine]:
    """Mask the pieces of each line in `batch`, and put them together."""
    pieces = [piece for line in batch for piece in line]
    texts = [piece.text for piece in pieces]
    if find is not None:
        streams = [piece.stream for piece in pieces]
        masked = await masker.mask(find, texts, streams, [piece.is_cut for piece in pieces])
        texts = [masked.get(index, text) for index, text in enumerate(texts)]

    remaining = iter(texts)
    return [replace(line[-1], text="".join(islice(remaining, len(line)))) for line in batch]
