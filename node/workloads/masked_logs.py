"""Mask the secrets in a replica's log, a batch of lines at a time. A worker needs a request for each batch."""

import math
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Final

import trio
from msgspec.structs import replace

from node.cluster.secrets.resolver import WITHHELD
from node.core.secrets.joined_lines import FindMasks, JoinedLines
from node.runtime.interface import LogLine, Runtime
from node.workloads.log_merge import send_line
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import AllocationId, ProjectName
from orca.model.units import WallMs

type OpenFinder = Callable[[ProjectName, AllocationId | None], Awaitable[FindMasks]]
"""Returns what finds the secrets in the output of a project's replica; None stands for one that has no own secrets."""

_BATCH_LINES: Final = 512
_NEXT_PIECE_S: Final = 1.0
"""How long a followed line that was cut waits for its next piece."""
_CONTEXT_LINES: Final = 16
_CONTEXT_MS: Final = 10_000
"""This much is read before the first line that is shown, which may be the rest of a long one."""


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


async def read_masked(
    runtime: Runtime,
    allocation: AllocationId,
    find: FindMasks,
    deliver: Callable[[LogLine], Awaitable[None]],
    *,
    follow: bool = False,
    tail: int | None = None,
    since_ms: WallMs | None = None,
) -> None:
    """`deliver` the lines that `Runtime.logs` yields, without their secrets. Raises OrcaError after the last one."""
    read_since_ms = None if since_ms is None else WallMs(max(0, since_ms - _CONTEXT_MS))
    read_tail, context_lines = await _tail_with_context(runtime, allocation, tail, read_since_ms)
    send, receive = trio.open_memory_channel[LogLine](_BATCH_LINES)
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
        async for first in receive:
            batch = await _batch_from(first, receive)
            texts = [line.text for line in batch]
            masked = await masker.mask(find, texts, [line.stream for line in batch], [line.is_cut for line in batch])
            for index, line in enumerate(batch):
                if context_lines:
                    context_lines -= 1
                elif line.at_ms > (-math.inf if since_ms is None else since_ms):
                    await deliver(replace(line, text=masked[index]) if index in masked else line)
    if failure is not None:
        raise failure


async def _tail_with_context(
    runtime: Runtime, allocation: AllocationId, tail: int | None, since_ms: WallMs | None
) -> tuple[int | None, int]:
    """Return the `tail` to read instead, and how many of its lines come before the wanted ones."""
    if tail is None:
        return None, 0
    longer_tail = tail + _CONTEXT_LINES
    count = 0
    async with runtime.logs(allocation, tail=longer_tail, since_ms=since_ms) as lines:
        async for _ in lines:
            count += 1
    if count >= longer_tail:
        return longer_tail, _CONTEXT_LINES
    # A short log is read whole. If it grows meanwhile, any tail could begin with a line whose context is missing.
    return None, max(0, count - tail)


async def _batch_from(first: LogLine, receive: trio.MemoryReceiveChannel[LogLine]) -> list[LogLine]:
    """Return `first` and the lines that are waiting, and if the last of them was cut, its next pieces."""
    batch = [first]
    with trio.move_on_after(_NEXT_PIECE_S):
        while len(batch) < (2 * _BATCH_LINES if batch[-1].is_cut else _BATCH_LINES):
            try:
                batch.append(await receive.receive() if batch[-1].is_cut else receive.receive_nowait())
            except trio.WouldBlock, trio.EndOfChannel:
                break
    return batch
