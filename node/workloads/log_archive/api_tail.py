"""Read what is new in a log through the engine's API: without root, on Podman, or if Docker compresses its files."""

from typing import Final

import trio

from node.runtime.interface import LogStream, Runtime
from node.runtime.log_files import Lines
from node.workloads.log_archive.blocks import TEXT_BYTES, Batch, Cursor, Gap, Loss
from node.workloads.long_lines import line_ends
from orca.errors import OrcaError
from orca.model.ids import AllocationId
from orca.model.units import WallMs

LINE_COST: Final = 4
"""A line counts as this many against the flood limit, because it takes that much longer to read."""
TAIL_MIN: Final = 64
_TEXT_BYTES_MAX: Final = 16 * 2**20
_OVERLAP_MS: Final = 200
"""The lines of stdout and stderr are not quite in the order of their times."""


class ApiTail:
    """Asks for ever more of the last lines until they reach the cursor: `since` alone makes Docker read everything."""

    def __init__(self, runtime: Runtime, allocation: AllocationId) -> None:
        self._runtime = runtime
        self._allocation = allocation
        self._tail = TAIL_MIN

    async def read(self, cursor: Cursor, allowance: int) -> list[Batch]:
        """Return the lines after `cursor`, or the last of them that `allowance` covers. Raises OrcaError."""
        tail_max = max(TAIL_MIN, allowance // LINE_COST)
        tail = min(self._tail, tail_max)
        while True:
            lines = await self._fetch(tail, cursor)
            is_cut = len(lines) >= tail and lines.times_ms[0] >= cursor.at_ms
            if not is_cut or tail >= tail_max or sum(map(len, lines.texts)) > _TEXT_BYTES_MAX:
                break
            tail = min(4 * tail, tail_max)
        times = lines.times_ms
        same = [index for index, at_ms in enumerate(times) if at_ms == cursor.at_ms][: cursor.count]
        start = same[-1] + 1 if same else sum(at_ms < cursor.at_ms for at_ms in times)
        self._tail = TAIL_MIN + (len(lines) - start) * 3 // 2
        gaps: tuple[Gap, ...] = ()
        if start < len(lines) and (is_cut or (start == 0 and cursor.at_ms and not cursor.is_closed)):
            gaps = (Gap(Loss.FLOOD if is_cut else Loss.ROTATED, cursor.at_ms, times[start]),)
        batches, size = [], 0
        is_line_end = line_ends(lines)
        for end in range(start + 1, len(lines) + 1):
            size += len(lines.texts[end - 1]) + 64
            if (size >= TEXT_BYTES and is_line_end[end - 1]) or end == len(lines):
                batches.append(Batch(Cursor(times[end - 1], times[:end].count(times[end - 1])), lines[start:end], gaps))
                start, size, gaps = end, 0, ()
        return batches

    async def wait_for_line(self, cursor: Cursor) -> None:
        """Wait until the log has a line from a later millisecond than `cursor`, or is removed. Raises OrcaError.

        The stream only signals that there is output. `read` fetches it, because a stream cannot skip a flood.
        """
        try:
            # The last line is included, because it may have been written since the last `read`.
            async with self._runtime.logs(
                self._allocation, follow=True, tail=1, since_ms=WallMs(cursor.at_ms)
            ) as lines:
                await anext(lines, None)
        except OrcaError as error:
            if not _keeps_no_log(error):
                raise
            await trio.sleep_forever()

    async def _fetch(self, tail: int, cursor: Cursor) -> Lines:
        since_ms = WallMs(cursor.at_ms - _OVERLAP_MS) if cursor.at_ms > _OVERLAP_MS else None
        try:
            async with self._runtime.logs(self._allocation, tail=tail, since_ms=since_ms) as stream:
                found = [line async for line in stream]
        except OrcaError as error:
            if not _keeps_no_log(error):
                raise
            return Lines()
        stderr = bytes(one.stream is LogStream.STDERR for one in found)
        texts = [line.text.removesuffix("\r") for line in found]
        return Lines([line.at_ms for line in found], stderr, texts, bytes(line.is_cut for line in found))


def _keeps_no_log(error: OrcaError) -> bool:
    """Return whether `error` is the engine's response for a container with the `none` log driver."""
    return "does not support reading" in error.message
