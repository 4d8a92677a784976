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
        self._joined: dict[AllocationId, None] = {}
        self._queues: dict[Action, dict[AllocationId, None]] = {lane: {} for lane in LIMITED_ACTIONS}

    def join(self, allocation: AllocationId) -> None:
        """Have `waiting` yield an allocation; one that is already queued keeps its position."""
        self._joined[allocation] = None

    def wait_for(self, lane: Action, allocation: AllocationId) -> None:
        """Set an allocation aside until `lane` has a free slot, so that a long queue costs nothing meanwhile."""
        if allocation not in self._queues[lane]:
            self.leave(allocation)
            self._queues[lane][allocation] = None
        self._joined.pop(allocation, None)

    def leave(self, allocation: AllocationId) -> None:
        """Remove an allocation from the queue."""
        for queue in (self._joined, *self._queues.values()):
            queue.pop(allocation, None)

    def waiting(self) -> Iterator[AllocationId]:
        """Yield the allocations that may get a slot, oldest first. Call `leave` or `wait_for` with each."""
        for lane, queue in self._queues.items():
            while queue and self.is_free(lane):
                yield next(iter(queue))
        yield from list(self._joined)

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
