"""In-flight request counts and drain deadlines per allocation. No I/O."""

import msgspec

from orca.model.ids import AllocationId
from orca.model.units import Instant


class _Drain(msgspec.Struct, frozen=True, kw_only=True):
    """A drain in progress."""

    deadline: Instant


class InFlight:
    """In-flight request counts and the drains that wait on them.

    A drain does not block new requests: the caller first removes the target from the route table. A request that still
    starts, such as a retry based on the old table, is waited for like any other.
    """

    def __init__(self) -> None:
        self._counts: dict[AllocationId, int] = {}
        self._drains: dict[AllocationId, _Drain] = {}

    def started(self, allocation: AllocationId) -> None:
        """Count a new request to `allocation`."""
        self._counts[allocation] = self._counts.get(allocation, 0) + 1

    def ended(self, allocation: AllocationId) -> None:
        """Count a request to `allocation` as finished, successfully or not."""
        left = self._counts.get(allocation, 0) - 1
        assert left >= 0, f"request to {allocation} finished without starting"
        if left:
            self._counts[allocation] = left
        else:
            del self._counts[allocation]

    def count(self, allocation: AllocationId) -> int:
        """Return the number of requests in flight to `allocation`."""
        return self._counts.get(allocation, 0)

    def total(self) -> int:
        """Return the total number of requests in flight."""
        return sum(self._counts.values())

    def begin(self, allocation: AllocationId, now: Instant, timeout_s: float) -> None:
        """Start a drain; a second call for the same allocation can only shorten the deadline."""
        deadline = Instant(now + max(0.0, timeout_s))
        running = self._drains.get(allocation)
        if running is None or deadline < running.deadline:
            self._drains[allocation] = _Drain(deadline=deadline)

    def is_draining(self, allocation: AllocationId) -> bool:
        """Return whether `begin` was called and `finish` was not."""
        return allocation in self._drains

    def deadline(self, allocation: AllocationId) -> Instant:
        """Return the drain deadline of `allocation`, or infinity if it is not draining."""
        drain = self._drains.get(allocation)
        return Instant(float("inf")) if drain is None else drain.deadline

    def is_over(self, allocation: AllocationId, now: Instant) -> bool:
        """Return whether all requests have finished or the deadline has passed."""
        return self.count(allocation) == 0 or now >= self.deadline(allocation)

    def finish(self, allocation: AllocationId) -> int:
        """End the drain and return the number of requests still in flight."""
        self._drains.pop(allocation, None)
        return self.count(allocation)

    def check_invariants(self) -> None:
        """Assert that all counts are positive."""
        for allocation, count in self._counts.items():
            assert count > 0, f"{allocation} is tracked with {count} requests in flight"
