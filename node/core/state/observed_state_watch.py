"""Observed state that tasks can wait on."""

from collections.abc import Callable

import trio

from node.core.state.observed_state import ObservedTable
from orca.model.units import WallMs


class WatchedObservedTable(ObservedTable):
    """An `ObservedTable` that wakes waiting tasks when it changes."""

    def __init__(self, wall: Callable[[], WallMs] = lambda: WallMs(0)) -> None:
        super().__init__(wall)
        self._changed = trio.Event()

    def bump(self) -> None:
        """Count a user-visible change and wake the waiters."""
        super().bump()
        self._changed.set()

    async def wait_change(self, after: int) -> int:
        """Wait until the change counter exceeds `after`, and return it."""
        while self.changes <= after:
            if self._changed.is_set():
                self._changed = trio.Event()
            await self._changed.wait()
        return self.changes
