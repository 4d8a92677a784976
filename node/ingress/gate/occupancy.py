"""Count the connections of one gate, and keep one project from taking all of its descriptors. No I/O."""

from collections import Counter
from typing import Final

from node.ingress.gate.messages import Load
from node.network.relay_limits import HEADROOM
from orca.model.ids import AllocationId, ProjectName, ServiceId, split_service_id

CROWDED_SHARE: Final = 0.75
"""At this share of its capacity, a gate asks for a successor. One project alone may have eight ninths."""


class Occupancy:
    """A connection counts for its service from its arrival, and for its replica once it has one."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self.total = 0
        self._projects: Counter[ProjectName] = Counter()
        self._services: Counter[ServiceId] = Counter()
        self._replicas: Counter[AllocationId | None] = Counter()
        self._used: set[ServiceId] = set()

    @property
    def is_crowded(self) -> bool:
        """Whether another gate should take the new connections."""
        return self.total >= CROWDED_SHARE * self._capacity

    def connections_to(self, replica: AllocationId | None) -> int:
        """Return how many connections a replica has."""
        return self._replicas[replica]

    def admit(self, service: ServiceId) -> bool:
        """Count a connection and return True, or return False if its project has used up its share."""
        project, _ = split_service_id(service)
        if self._projects[project] >= (self._capacity - self.total) * HEADROOM:
            return False
        self.total += 1
        self._projects[project] += 1
        self._services[service] += 1
        self._used.add(service)
        return True

    def on_connected(self, replica: AllocationId | None) -> None:
        """Count an admitted connection for its replica."""
        self._replicas[replica] += 1

    def release(self, service: ServiceId, replica: AllocationId | None = None) -> None:
        """Stop counting a connection."""
        project, _ = split_service_id(service)
        self.total -= 1
        _decrease(self._projects, project)
        _decrease(self._services, service)
        _decrease(self._replicas, replica)

    def take_load(self) -> Load:
        """Return the next report for the daemon."""
        used = frozenset(self._used)
        self._used.clear()
        replicas = frozenset(filter(None, self._replicas))
        return Load(services=frozenset(self._services), replicas=replicas, used=used, is_crowded=self.is_crowded)


def _decrease[KeyT, Key](counts: Counter[KeyT], key: KeyT) -> None:
    counts[key] -= 1
    if counts[key] <= 0:
        del counts[key]
