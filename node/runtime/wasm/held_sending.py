"""A guest's connection that sends nothing before the writes of its project are safe."""

from collections.abc import Awaitable, Callable

import trio


class HeldSending(trio.abc.HalfCloseableStream):
    """Awaits `release` before each piece and before the end of what it sends. `release` raises OSError."""

    def __init__(self, stream: trio.abc.HalfCloseableStream, release: Callable[[], Awaitable[None]]) -> None:
        self._stream = stream
        self._release = release

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send once that is allowed."""
        await self._wait()
        await self._stream.send_all(data)

    async def send_eof(self) -> None:
        """End this direction once that is allowed."""
        await self._wait()
        await self._stream.send_eof()

    async def _wait(self) -> None:
        try:
            await self._release()
        except OSError as error:
            # The guest may be waiting for a response, which will never come.
            await trio.aclose_forcefully(self._stream)
            raise trio.BrokenResourceError(error.strerror) from error

    async def wait_send_all_might_not_block(self) -> None:
        """Wait for room."""
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Receive without a delay."""
        return await self._stream.receive_some(max_bytes)

    async def aclose(self) -> None:
        """Close the connection."""
        await self._stream.aclose()
