"""Build consistent views of many services and replicas, in batches that yield to the event loop.

Building 1,000 services at once would block the loop for about 60 ms; a batch takes about 1 ms. JSON encoding is fast
enough to need no batching up to about 5,000 services.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import trio

from consensus.state.cluster import ClusterState, ServiceRecord
from node.services.views import Statuses, allocation_view, fence_of, service_view
from orca.model.ids import NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import AllocationView, ServiceView

BATCH_SIZE: Final = 64
"""Views built per batch."""


class StateSnapshot:
    """A point-in-time snapshot of desired and observed state.

    Records, allocations and statuses are immutable, so shallow copies of their tables are enough. If the `count` of
    views is less than a batch, nothing can change meanwhile, and the large tables are not copied.
    """

    def __init__(
        self,
        state: ClusterState,
        statuses: Statuses,
        blocked: Mapping[ServiceId, str],
        alive: Mapping[NodeId, NodeFacts] | None = None,
        count: int = BATCH_SIZE,
    ) -> None:
        self._alive = None if alive is None else dict(alive)
        self._state = state if count < BATCH_SIZE else state.freeze()
        self._statuses = statuses if count < BATCH_SIZE else dict(statuses)
        self._blocked = dict(blocked)

    async def services(self, chosen: Sequence[ServiceRecord]) -> tuple[ServiceView, ...]:
        """Return the views of the `chosen` services, in that order."""
        placed: dict[ServiceId, list[Allocation]] = {record.id: [] for record in chosen}
        for one in self._state.allocations.values():
            if one.service in placed:
                placed[one.service].append(one)
        views: list[ServiceView] = []
        for record in chosen:
            blocked = self._blocked.get(record.id, "")
            views.append(service_view(self._state, record, self._statuses, blocked, placed[record.id], self._alive))
            if len(views) % BATCH_SIZE == 0:
                await trio.lowlevel.checkpoint()
        return tuple(views)

    async def allocations(self, chosen: Sequence[Allocation]) -> tuple[AllocationView, ...]:
        """Return the views of the `chosen` allocations, sorted by service and slot."""
        views: list[AllocationView] = []
        for one in sorted(chosen, key=lambda one: (one.service, one.slot, one.revision, one.id)):
            views.append(
                allocation_view(one, self._state.spec_of(one), self._statuses.get(one.id), fence_of(self._state, one))
            )
            if len(views) % BATCH_SIZE == 0:
                await trio.lowlevel.checkpoint()
        return tuple(views)
