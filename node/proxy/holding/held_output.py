"""Delay a stream from an app to its client until a standby has the writes that preceded each piece.

Orca cannot tell which bytes of a stream acknowledge a write, so all of them wait. Pieces are numbered as they are read
from the app. A confirmation releases those that were read before it was asked for, and never a later one.

Reading goes on while earlier pieces wait, so that a download is delayed once rather than for each piece. The read-ahead
begins small. It grows only while the client has taken everything and waits for more, so a slow client costs little.
"""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node.core.tasks.wakeup import Wakeup
from node.proxy.errors import ClientGoneError, TransportError
from node.proxy.output_hold import ConfirmWrites
from node.proxy.transport.buffered_socket import READ_BYTES, BufferedSocket
from orca.errors import OrcaError
from orca.model.failover.settings import WriteHold

WINDOW_BYTES_MIN: Final = 128 * 1024
WINDOW_BYTES_MAX: Final = 64 * 2**20
PIECES_PER_WINDOW: Final = 64
SHARED_BYTES_MAX: Final = 128 * 2**20
"""Once the streams of a process have queued this much together, each reads ahead only by `WINDOW_BYTES_MIN`."""
CONFIRMATIONS_MAX: Final = 3
"""Apps often send a reply in several pieces. With one confirmation at a time, the second would wait twice as long."""
_PIECE_OVERHEAD_BYTES: Final = 64


class SharedBacklog:
    """The bytes that wait in all held streams of one process."""

    def __init__(self) -> None:
        self.queued_bytes = 0


class HeldOutput:
    """The output to one `client`. It is used once, through `relay`."""

    def __init__(self, client: BufferedSocket, hold: WriteHold, confirm: ConfirmWrites, shared: SharedBacklog) -> None:
        self._client = client
        self._hold = hold
        self._confirm = confirm
        self._shared = shared
        self._changed = Wakeup()
        self._pieces: deque[bytes] = deque()
        self._queued_bytes = 0
        self._window_bytes = WINDOW_BYTES_MIN

        # How many pieces have reached each stage.
        self._read = 0
        self._asked = 0
        self._confirmed = 0
        self._sent = 0

        self._confirmations = 0
        self._is_complete = False
        self._failure: TransportError | None = None
        self._nursery: trio.Nursery

    async def relay(self, produce: Callable[[], Awaitable[None]]) -> None:
        """Run `produce`, which calls `send`, and return once the client has been sent everything.

        Raises the TransportError of `produce`, after sending what came before it. Raises ClientGoneError if the client
        fails or a piece cannot be confirmed. The caller must then reset the connection.
        """
        # If this process dies, the kernel closes the connection. A client may take an orderly close for a success.
        self._client.set_reset_on_close(is_on=True)
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._deliver)
                try:
                    await produce()
                except TransportError as error:
                    self._failure = error
                self._is_complete = True
                self._changed.notify()
        finally:
            self._shared.queued_bytes -= self._queued_bytes

        if self._failure is not None:
            raise self._failure
        self._client.set_reset_on_close(is_on=False)

    @property
    def piece_bytes(self) -> int:
        """How much to read at once. Each piece takes several task switches, so a fast download gets large ones."""
        return max(READ_BYTES, self._allowed_bytes() // PIECES_PER_WINDOW)

    async def send(self, piece: bytes) -> None:
        """Queue `piece`, and wait until there is room for the next. An empty piece is confirmed like any other."""
        self._pieces.append(piece)
        self._count(len(piece) + _PIECE_OVERHEAD_BYTES)
        self._read += 1
        if self._confirmations < CONFIRMATIONS_MAX:
            self._confirmations += 1
            self._nursery.start_soon(self._confirm_pieces)

        if self._is_full() and self._sent == self._confirmed > 0:
            self._window_bytes = min(2 * self._window_bytes, WINDOW_BYTES_MAX)
            await self._changed.wait(self._changed.count)  # so that the window grows once for each confirmation
        while self._is_full():
            await self._changed.wait(self._changed.count)

    def _is_full(self) -> bool:
        return self._queued_bytes >= self._allowed_bytes()

    def _allowed_bytes(self) -> int:
        has_shared_room = self._shared.queued_bytes < SHARED_BYTES_MAX
        return self._window_bytes if has_shared_room else WINDOW_BYTES_MIN

    def _count(self, added_bytes: int) -> None:
        self._queued_bytes += added_bytes
        self._shared.queued_bytes += added_bytes

    async def _confirm_pieces(self) -> None:
        while self._asked < self._read:
            covered = self._read
            self._asked = covered
            try:
                await self._confirm(self._hold)
            except OrcaError as error:
                self._failure = ClientGoneError(error.message)
                self._nursery.cancel_scope.cancel()
                return
            self._confirmed = max(self._confirmed, covered)
            self._changed.notify()
        self._confirmations -= 1

    async def _deliver(self) -> None:
        try:
            while self._pieces or not self._is_complete:
                if self._sent == self._confirmed:
                    await self._changed.wait(self._changed.count)
                    continue
                piece = self._pieces.popleft()
                if piece:
                    await self._client.send(piece)
                self._sent += 1
                self._count(-len(piece) - _PIECE_OVERHEAD_BYTES)
                self._changed.notify()
                await trio.lowlevel.checkpoint()  # a whole window at once would stall the other connections
        except TransportError as error:
            self._failure = error
        self._nursery.cancel_scope.cancel()
