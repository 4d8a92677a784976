"""Byte streams between worker threads, which encrypt, and trio tasks, which send."""

import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final

import trio

from orca.errors import NotAvailableError, OrcaError

if TYPE_CHECKING:
    from orca.backups.encryption import Sink

CHUNK_BYTES: Final = 256 * 1024
"""Large, because each hand-off between a thread and a task costs two wake-ups."""
CHUNKS_AHEAD: Final = 2
"""Chunks buffered ahead of the consumer."""


@contextmanager
def unwrap_single_exception() -> Iterator[None]:
    """Unwrap an exception group that holds a single exception."""
    try:
        yield
    except BaseExceptionGroup as group:
        if len(group.exceptions) > 1:
            raise
        raise group.exceptions[0] from None


@asynccontextmanager
async def stream_from_thread(write: Callable[[Sink], None]) -> AsyncGenerator[AsyncIterator[bytes]]:
    """Run `write` in a thread and yield an iterator over its output.

    The iterator raises if the writer failed, so that truncated output cannot pass for complete.
    """
    failures: list[Exception] = []
    with unwrap_single_exception():
        async with trio.open_nursery() as nursery:
            sender, receiver = trio.open_memory_channel[bytes](CHUNKS_AHEAD)
            nursery.start_soon(_send, write, sender, failures)
            async with receiver, aclosing(_received(receiver, failures)) as pieces:
                yield pieces
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def stream_from_task(
    source: AsyncGenerator[bytes], *, keeps_error: bool = False
) -> AsyncGenerator[AsyncIterator[bytes]]:
    """Like `stream_from_thread`, for a generator that holds cancel scopes and so needs a task of its own.

    With `keeps_error`, its error is raised as it is, and not as an interruption that may be worth a retry.
    """
    failures: list[Exception] = []
    sender, receiver = trio.open_memory_channel[bytes](CHUNKS_AHEAD)

    async def pump() -> None:
        try:
            async with aclosing(source):
                async for piece in source:
                    await sender.send(piece)
        except OrcaError as error:
            if keeps_error:
                raise
            failures.append(error)
        sender.close()

    with unwrap_single_exception():
        async with trio.open_nursery() as nursery, aclosing(_received(receiver, failures)) as pieces:
            nursery.start_soon(pump)
            yield pieces
            nursery.cancel_scope.cancel()


async def gzipped(pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    """Compress a stream."""
    deflater = zlib.compressobj(level=1, wbits=31)
    async for piece in pieces:
        yield await trio.to_thread.run_sync(deflater.compress, piece)
    yield deflater.flush()


async def _send(
    write: Callable[[Sink], None], sender: trio.MemorySendChannel[bytes], failures: list[Exception]
) -> None:
    def work() -> None:
        channel = _Channel(sender)
        write(channel)
        channel.flush()

    async with sender:
        try:
            await trio.to_thread.run_sync(work)
        except trio.BrokenResourceError:
            pass  # the consumer stopped reading and handles its own error
        except (OrcaError, OSError) as error:
            failures.append(error)


async def _received(receiver: trio.MemoryReceiveChannel[bytes], failures: list[Exception]) -> AsyncGenerator[bytes]:
    async for piece in receiver:
        yield piece
    if failures:
        prefix = "the backup was interrupted: "
        raise NotAvailableError(prefix + str(failures[0]).removeprefix(prefix)) from failures[0]


class _Channel:
    """Sink that passes a thread's output to a task, with backpressure."""

    def __init__(self, sender: trio.MemorySendChannel[bytes]) -> None:
        self._sender = sender
        self._buffer = bytearray()

    def write(self, piece: bytes) -> None:
        """Buffer a chunk. Raises if the receiving task has stopped."""
        self._buffer += piece
        if len(self._buffer) >= CHUNK_BYTES:
            self.flush()

    def flush(self) -> None:
        """Send the buffered data."""
        if self._buffer:
            kept, self._buffer = bytes(self._buffer), bytearray()
            trio.from_thread.run(self._sender.send, kept)


def iterate_in_thread(pieces: AsyncIterator[bytes]) -> Iterator[bytes]:
    """Iterate over an async stream from a worker thread."""

    async def take() -> bytes:
        found = bytearray()
        async for piece in pieces:
            found += piece
            if len(found) >= CHUNK_BYTES:
                break
        return bytes(found)

    while piece := trio.from_thread.run(take):
        yield piece
