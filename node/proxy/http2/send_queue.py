"""Outgoing frames of an HTTP/2 connection, with ordering and backpressure."""

from collections.abc import Callable
from typing import Final

import h2.connection
import trio

from node.proxy.transport.buffered_socket import BufferedSocket

UNSENT_MAX: Final = 256 * 1024


class SendQueue:
    """Writes the output of `frames` to `wire`. Only `run` writes; other tasks wake it."""

    def __init__(self, frames: h2.connection.H2Connection, wire: BufferedSocket) -> None:
        self._frames = frames
        self._wire = wire
        self._unsent = 0
        self._own = b""
        self._has_output, self._has_room = trio.Event(), trio.Event()

    def wake(self) -> None:
        """Schedule h2's pending output for sending."""
        self._has_output.set()

    def append(self, frame: bytes) -> None:
        """Queue a raw frame that h2 has no API for; a whole frame may go between any two others."""
        self._own += frame
        self.wake()

    async def run(self) -> None:
        """Send until cancelled. Raises the socket's error."""
        while True:
            await self._has_output.wait()
            self._has_output = trio.Event()
            payload = self._frames.data_to_send() + self._own
            self._own = b""
            if payload:
                await self._wire.send(payload)
            self._unsent = 0
            self._has_room.set()
            self._has_room = trio.Event()

    async def empty(self) -> None:
        """Wait until everything has been sent."""
        while self._unsent or self._has_output.is_set():
            await self._has_room.wait()

    async def flush(self, added: int) -> None:
        """Schedule output that includes `added` body bytes, and wait while too much is unsent."""
        self._unsent += added
        self.wake()
        while self._unsent > UNSENT_MAX:
            await self._has_room.wait()

    async def send_body(self, number: int, piece: bytes, *, is_last: bool, stirred: Callable[[], trio.Event]) -> None:
        """Send `piece` on stream `number`, waiting for flow-control windows as needed.

        `stirred` returns an event that is set when a window may have grown.
        """
        rest = memoryview(piece)
        while True:
            room = min(self._frames.local_flow_control_window(number), self._frames.max_outbound_frame_size)
            if rest and room <= 0:
                await stirred().wait()
                continue
            part, rest = bytes(rest[:room]), rest[room:]
            self._frames.send_data(number, part, end_stream=is_last and not rest)
            await self.flush(len(part))
            if not rest:
                return
