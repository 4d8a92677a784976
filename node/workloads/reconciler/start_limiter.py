"""Limit concurrent starts, separately for prepare and launch actions."""

from collections.abc import Iterator
from typing import Final

from node.workloads.reconciler.events_and_effects import Action
from orca.model.ids import AllocationId

LIMITED_ACTIONS: Final = (Action.PREPARE, Action.LAUNCH)


class StartLimiter:
    """Counts the actions in flight and queues waiting allocations in FIFO order."""

    def __init__(self, width: int) -> None:
        self._free: dict[Action, int] = dict.fromkeys(LIMITED_ACTIONS, width)
        self._waiting: dict[AllocationId, None] = {}

    def join(self, allocation: AllocationId) -> None:
        """Enqueue an allocation; one that is already queued keeps its position."""
        self._waiting[allocation] = None

    def leave(self, allocation: AllocationId) -> None:
        """Remove an allocation from the queue."""
        self._waiting.pop(allocation, None)

    def waiting(self) -> Iterator[AllocationId]:
        """Yield queued allocations, oldest first, while any slot is free. `leave` may be called meanwhile."""
        for allocation in list(self._waiting):
            if not any(self._free.values()):
                return
            yield allocation

    def is_free(self, lane: Action) -> bool:
        """Return whether another action of this kind may start."""
        return self._free[lane] > 0

    def began(self, action: Action) -> None:
        """Record that an action was issued."""
        if action in self._free:
            self._free[action] -= 1

    def ended(self, action: Action) -> None:
        """Record that an action finished."""
        if action in self._free:
            self._free[action] += 1

    def free(self, lane: Action) -> int:
        """Return the number of free slots for this kind of action."""
        return self._free[lane]
