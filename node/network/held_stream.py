"""Hold the replies to a client's call that the daemon itself relays, such as that of a WebAssembly guest."""

from collections.abc import Callable

import trio

from node.proxy.output_hold import ConfirmWrites
from orca.errors import OrcaError
from orca.model.failover.settings import WriteHold


class HeldStream(trio.abc.HalfCloseableStream):
    """A connection to a replica that began under `hold`. `present_hold` returns what a new one would need."""

    def __init__(
        self,
        stream: trio.abc.HalfCloseableStream,
        hold: WriteHold | None,
        present_hold: Callable[[], WriteHold | None],
        confirm: ConfirmWrites,
    ) -> None:
        self._stream = stream
        self._hold = hold
        self._present_hold = present_hold
        self._confirm = confirm
        self._unconfirmed: bytes | bytearray | None = None

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Return the next piece, or the end, once a standby has the writes before it."""
        # The piece is kept, so that a read that is cancelled during its confirmation loses nothing.
        if self._unconfirmed is None:
            self._unconfirmed = await self._stream.receive_some(max_bytes)

        if self._hold is not None:
            try:
                await self._confirm(self._hold)
            except OrcaError as error:
                raise trio.BrokenResourceError(error.message) from error
        elif self._present_hold() is not None:
            raise trio.BrokenResourceError("the service has begun to fail over")

        piece = self._unconfirmed[:max_bytes]
        self._unconfirmed = self._unconfirmed[len(piece) :] or None
        return piece

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send to the replica."""
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        """Wait for room."""
        await self._stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        """End the direction to the replica."""
        await self._stream.send_eof()

    async def aclose(self) -> None:
        """Close the connection."""
        await self._stream.aclose()
