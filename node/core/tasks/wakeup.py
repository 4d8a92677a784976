"""Wake waiting tasks with a synchronous call.

Polling costs CPU even when there is no work, and an idle node should use none. Code that may create work therefore
calls `Wakeup.notify`, and idle tasks wait for it.
"""

import math
from contextlib import nullcontext

import trio


class Wakeup:
    """Wakes all waiting tasks. Several notifications coalesce into one wake-up."""

    def __init__(self) -> None:
        self._count = 0
        self._event = trio.Event()

    @property
    def count(self) -> int:
        """The number of notifications so far. Read it before checking for work, so that none is missed."""
        return self._count

    def notify(self) -> None:
        """Wake all waiters without blocking."""
        self._count += 1
        self._event.set()
        self._event = trio.Event()

    async def wait(self, heard: int, longest_s: float = math.inf) -> None:
        """Wait until the count exceeds `heard`, or for `longest_s`, which may be infinite."""
        # A cancel scope costs as much as the rest of a wait, and each held response wakes many tasks.
        with nullcontext() if longest_s == math.inf else trio.move_on_after(max(0.0, longest_s)):
            while self._count <= heard:
                await self._event.wait()
