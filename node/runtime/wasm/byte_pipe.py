"""A bounded stream of bytes between a guest's thread and a task on the event loop."""

import contextlib
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final

import trio

CAPACITY_BYTES: Final = 256 * 1024


class Pipe:
    """Carries bytes in either direction. The task uses `send` and `receive`; the guest waits on `wakeup` instead.

    Each field is written by one side only, so no lock is needed.
    """

    def __init__(self, token: trio.lowlevel.TrioToken, wakeup: threading.Event) -> None:
        self._token = token
        self._wakeup = wakeup
        self._pieces: deque[bytes] = deque()
        self._written = 0
        self._read = 0
        self._waiter: trio.Event | None = None
        self.is_ended = False
        self.is_abandoned = False
        self.error: Any = None
        """The WASI error code with which the writer ended, or None."""
        self.trailers: list[tuple[bytes, bytes]] = []

    @property
    def room_bytes(self) -> int:
        """The bytes that can be written now."""
        return max(0, CAPACITY_BYTES - self._written + self._read)

    @property
    def is_readable(self) -> bool:
        """Whether there are bytes to read, or none will come."""
        return self.is_ended or bool(self._pieces)

    @property
    def is_drained(self) -> bool:
        """Whether the writer has ended and everything was read."""
        return self.is_ended and not self._pieces

    def write(self, piece: bytes) -> None:
        """Append `piece` without waiting for room."""
        if piece and not self.is_abandoned:
            self._written += len(piece)
            self._pieces.append(piece)
            self._notify()

    def end(self, error: Any = None) -> None:
        """End the stream, unless it has ended already."""
        if not self.is_ended:
            self.error, self.is_ended = error, True
            self._notify()

    def read(self, size_bytes: int = CAPACITY_BYTES) -> bytes:
        """Take up to `size_bytes` without waiting."""
        taken = bytearray()
        while self._pieces and len(taken) < size_bytes:
            taken += self._pieces.popleft()
        if len(taken) > size_bytes:
            self._pieces.appendleft(bytes(taken[size_bytes:]))
            del taken[size_bytes:]
        if taken:
            self._read += len(taken)
            self._notify()
        return bytes(taken)

    def abandon(self) -> None:
        """Tell the writer that nothing more will be read."""
        self.is_abandoned = True
        self._notify()

    async def send(self, piece: bytes) -> None:
        """Append `piece` and wait until there is room for more."""
        self.write(piece)
        await self.until(lambda: self.room_bytes > 0 or self.is_abandoned)

    async def receive(self) -> bytes:
        """Wait for bytes; return none at the end."""
        await self.until(lambda: self.is_readable)
        return self.read()

    async def until(self, is_ready: Callable[[], bool]) -> None:
        """Wait for a condition on this pipe. Only one task may wait at a time."""
        try:
            while True:
                self._waiter = waiter = trio.Event()
                if is_ready():
                    break
                await waiter.wait()
        finally:
            self._waiter = None

    def _notify(self) -> None:
        self._wakeup.set()
        waiter = self._waiter
        if waiter is not None:
            with contextlib.suppress(trio.RunFinishedError):
                self._token.run_sync_soon(waiter.set, idempotent=True)
