"""Keep the end of a command's output from being lost to a slow reader.

Docker buffers 1 MB of output and then blocks the command. Two seconds after the command has exited, it discards what
did not fit into that buffer and ends the stream as usual. So back-pressure is safe only while the command is known to
run. At any other time this module reads ahead, and it fails the stream if it may have done so too late.
"""

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from node.core.tasks.wakeup import Wakeup
from node.runtime.interface import LogStream
from orca.client.task_scope import task_scope
from orca.errors import OrcaError, RuntimeFailedError

type Chunk = tuple[LogStream, bytes]

BLOCK_BYTES: Final = 256 * 1024
"""The usual size of the buffer, and the unit in which the progress of reading is recorded."""
BUFFER_BYTES_MAX: Final = 32 * 2**20
_BACKLOG_BLOCKS: Final = 16
"""More than an exited command can leave in its pipes, the engine and the socket."""
_ENGINE_BLOCKS: Final = 3
"""Less than the engine's buffer holds."""
_ENGINE_PATIENCE_S: Final = 2.0
_CHECK_S: Final = 0.2
_ANSWER_S: Final = 0.4


class OutputBuffer:
    """Buffers the chunks of `read`. `is_running` asks the engine, which may not respond while it handles an exit."""

    def __init__(self, read: Callable[[], Awaitable[Chunk | None]], is_running: Callable[[], Awaitable[bool]]) -> None:
        self._read = read
        self._is_running = is_running
        self._chunks: deque[Chunk] = deque()
        self._changed = Wakeup()
        self._read_bytes = self._buffered_bytes = 0
        self._limit_bytes = BLOCK_BYTES
        self._block_times: deque[float] = deque(maxlen=_BACKLOG_BLOCKS)
        self._safe_at = trio.current_time()
        """The last time at which the command was running, or the engine had no output left."""
        self._has_ended = False
        self._error: OrcaError | None = None

    async def receive(self) -> Chunk | None:
        """Return the next chunk, or None at the end. Raises OrcaError if the output may be incomplete."""
        while not self._chunks and not self._has_ended:
            await self._changed.wait(self._changed.count)
        if self._chunks:
            chunk = self._chunks.popleft()
            self._buffered_bytes -= len(chunk[1])
            self._changed.notify()
            return chunk
        if self._error is not None:
            raise self._error
        return None

    async def run(self) -> None:
        """Fill the buffer until the output ends."""
        try:
            async with task_scope() as tasks:
                tasks.start_soon(self._watch_command)
                await self._fill()
            if self._is_late():
                self._error = RuntimeFailedError(
                    "the command ended, but its node read the last output so late that Docker may have dropped some",
                    hint="do not rely on this output",
                )
        except OrcaError as error:
            self._error = error
        self._has_ended = True
        self._changed.notify()

    async def _fill(self) -> None:
        while (chunk := await self._read()) is not None:
            size = len(chunk[1])
            if self._read_bytes % BLOCK_BYTES + size >= BLOCK_BYTES:
                self._block_times.append(trio.current_time())
            self._read_bytes += size
            self._buffered_bytes += size
            self._chunks.append(chunk)
            self._changed.notify()
            while self._buffered_bytes >= self._limit_bytes:
                await self._changed.wait(self._changed.count)

    async def _watch_command(self) -> None:
        while True:
            began_at, read_bytes = trio.current_time(), self._read_bytes
            had_capacity = self._buffered_bytes < self._limit_bytes
            await trio.sleep(_CHECK_S)
            if had_capacity and read_bytes == self._read_bytes and not self._is_late():
                self._safe_at = began_at
                continue
            asked_at, is_running = trio.current_time(), False
            async with task_scope() as tasks:
                tasks.start_soon(self._read_ahead, _ANSWER_S)
                with suppress(OrcaError):
                    is_running = await self._is_running()
            if is_running:
                self._safe_at, self._limit_bytes = asked_at, BLOCK_BYTES
            else:
                await self._read_ahead(0)

    async def _read_ahead(self, delay_s: float) -> None:
        await trio.sleep(delay_s)
        self._limit_bytes = min(self._buffered_bytes + _BACKLOG_BLOCKS * BLOCK_BYTES, BUFFER_BYTES_MAX)
        self._changed.notify()

    def _is_late(self) -> bool:
        """Return whether the engine may have discarded output, if the output ends here."""
        times = self._block_times
        if len(times) < _ENGINE_BLOCKS:
            return False
        earliest_exit_at = max(self._safe_at, times[0]) if len(times) == _BACKLOG_BLOCKS else self._safe_at
        return times[-_ENGINE_BLOCKS] - earliest_exit_at >= _ENGINE_PATIENCE_S
