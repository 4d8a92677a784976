"""The allocation table, indexed by service and by node.

It is a dict whose indexes are derived from its contents, so they are not part of snapshots or equality. Without them
every lookup by service or node would scan all allocations in the cluster.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from consensus.state.tables.tracked import ItemwiseDict, TrackedTable
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation

_NONE: Final[Mapping[AllocationId, Allocation]] = {}


class AllocationTable(ItemwiseDict[AllocationId, Allocation]):
    """Allocations by ID. Only item assignment, deletion, `pop` and `clear` may modify it."""

    def __init__(self, content: Mapping[AllocationId, Allocation] = _NONE) -> None:
        super().__init__()
        self._by_service: dict[ServiceId, dict[AllocationId, Allocation]] = {}
        self._by_node: dict[NodeId, dict[AllocationId, Allocation]] = {}
        self.versions = TrackedTable[ServiceId, int]()
        self._changes = 0
        for one in content.values():
            self[one.id] = one

    def __setitem__(self, name: AllocationId, one: Allocation) -> None:
        before = self.get(name)
        if before is not None and (before.node != one.node or before.service != one.service):
            del self[name]
        super().__setitem__(name, one)
        self._by_service.setdefault(one.service, {})[name] = one
        self._by_node.setdefault(one.node, {})[name] = one
        self._changes += 1
        self.versions[one.service] = self._changes

    def __delitem__(self, name: AllocationId) -> None:
        one = self[name]
        super().__delitem__(name)
        self._changes += 1
        self.versions[one.service] = self._changes
        replicas, neighbours = self._by_service[one.service], self._by_node[one.node]
        del replicas[name], neighbours[name]
        if not replicas:
            del self._by_service[one.service], self.versions[one.service]
        if not neighbours:
            del self._by_node[one.node]

    def of_service(self, service: ServiceId) -> Mapping[AllocationId, Allocation]:
        """Return the allocations of `service`. Callers must not modify the result."""
        return self._by_service.get(service, _NONE)

    def of_node(self, node: NodeId) -> Mapping[AllocationId, Allocation]:
        """Return the allocations on `node`. Callers must not modify the result."""
        return self._by_node.get(node, _NONE)

    def version_of(self, service: ServiceId) -> int:
        """Return a number that changes whenever the allocations of `service` do; 0 if it has none."""
        return self.versions.get(service, 0)

    def services(self) -> Iterable[ServiceId]:
        """Return every service that has allocations."""
        return self._by_service.keys()

    def check_invariants(self) -> None:
        """Raise AssertionError if the indexes do not match the contents."""
        again = AllocationTable(self)
        assert again._by_service == self._by_service, "service index does not match the table"
        assert again._by_node == self._by_node, "node index does not match the table"
        assert self.versions.keys() == self._by_service.keys(), "a service without allocations has a version"


__all__ = ["AllocationTable"]
