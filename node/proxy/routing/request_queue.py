"""Bounded queue of requests waiting for a replica that is ready and has capacity."""

from collections.abc import Callable, Mapping

import trio

from orca.model.ids import ServiceId


class QueueDeadline:
    """The time until which one client waits for a replica."""

    def __init__(self) -> None:
        self._timeout_s: float | None = None
        self._deadline = 0.0

    def after(self, timeout_s: float) -> float:
        """Return the deadline (trio time) under the service's present timeout.

        The wait begins again when that changes, as it does at both ends of an update. Otherwise a client that has
        waited for the update would fail if its node learned of the new replicas a moment after the opening.
        """
        if timeout_s != self._timeout_s:
            self._timeout_s = timeout_s
            self._deadline = trio.current_time() + timeout_s
        return self._deadline


class _Waiter:
    """A waiting request; `news` is set when it should re-check its condition."""

    def __init__(self, is_for_room: bool) -> None:
        self.is_for_room = is_for_room
        self.news = trio.Event()


class RequestQueue:
    """Waiting requests per service. Call `table_changed` after replacing the route table."""

    def __init__(self) -> None:
        self._queues: dict[ServiceId, dict[int, _Waiter]] = {}
        self._number = 0

    def table_changed(self) -> None:
        """Wake all waiters to check the new table."""
        for row in self._queues.values():
            for one in row.values():
                one.news.set()

    def notify_capacity(self, service: ServiceId) -> None:
        """Wake the first request that waits for capacity and has not been woken yet."""
        for one in self._queues.get(service, {}).values():
            if one.is_for_room and not one.news.is_set():
                one.news.set()
                return

    def total(self) -> int:
        """Return the number of waiting requests."""
        return sum(map(len, self._queues.values()))

    def counts(self) -> Mapping[ServiceId, int]:
        """Return the number of waiting requests for each service that has any."""
        return {service: len(row) for service, row in self._queues.items()}

    def has_waiters(self, service: ServiceId) -> bool:
        """Return whether any request is waiting for `service`."""
        return service in self._queues

    async def wait(
        self,
        service: ServiceId,
        is_over: Callable[[], bool],
        *,
        deadline: float,
        count_max: int,
        for_room: bool = False,
    ) -> bool:
        """Wait until `is_over`, which is checked on each wakeup, and return True.

        Returns False at `deadline` (trio time), or immediately if `count_max` requests already wait for `service`.
        """
        if len(self._queues.get(service, ())) >= count_max:
            return False
        self._number = me = self._number + 1
        row = self._queues.setdefault(service, {})
        mine = row[me] = _Waiter(for_room)
        try:
            with trio.move_on_at(deadline):
                while not is_over():
                    await mine.news.wait()
                    mine.news = trio.Event()
                return True
            return False
        finally:
            del row[me]
            if not row:
                del self._queues[service]
            self.notify_capacity(service)  # the capacity may also suffice for the next waiter
