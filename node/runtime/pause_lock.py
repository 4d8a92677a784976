"""Track the replicas that Orca has paused, so that probes and commands wait for them instead of failing."""

from collections.abc import Collection, Generator
from contextlib import contextmanager

import trio

from orca.model.ids import AllocationId


class PauseLock:
    """`pauses` counts the pauses that have begun."""

    def __init__(self) -> None:
        self._resumed: dict[AllocationId, trio.Event] = {}
        self.pauses = 0

    @contextmanager
    def closed(self, allocations: Collection[AllocationId]) -> Generator[None]:
        """Mark `allocations` as paused during the block."""
        resumed = trio.Event()
        self._resumed |= dict.fromkeys(allocations, resumed)
        self.pauses += 1
        try:
            yield
        finally:
            for one in allocations:
                self._resumed.pop(one, None)
            resumed.set()

    async def wait_for_all(self, allocations: Collection[AllocationId]) -> None:
        """Wait until none of `allocations` is paused."""
        while paused := [self._resumed[allocation] for allocation in allocations if allocation in self._resumed]:
            await paused[0].wait()

    async def wait(self, allocation: AllocationId) -> None:
        """Wait until `allocation` is not paused."""
        if allocation in self._resumed:
            await self._resumed[allocation].wait()
