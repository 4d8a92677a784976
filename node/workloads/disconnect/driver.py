"""Run the disconnect policy on trio."""

from collections.abc import Callable, Mapping
from typing import Final, Protocol

import trio

from consensus.state.cluster import ClusterState
from node.core.services.permit import Permit
from node.workloads.disconnect.policy import DisconnectPolicy
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation

POLL_S: Final = 1.0
"""Check interval while this node has replicas with `stop_after`."""


class RaftContact(Protocol):
    """Reports the last contact with the Raft group."""

    @property
    def has_heard(self) -> bool:
        """Whether there has been contact since startup."""
        ...

    def age_s(self) -> float:
        """Return how stale this node's state may be."""
        ...


class DisconnectMonitor:
    """Issues permits based on Raft contact. `changed` is called when an allocation must stop or may start."""

    def __init__(self, node: NodeId, group: RaftContact, *, changed: Callable[[], None]) -> None:
        self._node = node
        self._group = group
        self._changed = changed
        self._watch = DisconnectPolicy()
        self._mine: list[Allocation] = []
        self._stop_after_s: dict[AllocationId, float] = {}
        self._permits: Mapping[AllocationId, Permit] = {}
        self._some = trio.Event()

    def permits(self, state: ClusterState) -> Mapping[AllocationId, Permit]:
        """Return the permits of local allocations with `stop_after`; the others need none."""
        mine = list(state.allocation_table.of_node(self._node).values())
        if mine != self._mine:
            self._mine = mine
            after = ((one.id, state.spec_of(one).disconnect.stop_after_s) for one in mine)
            self._stop_after_s = {name: seconds for name, seconds in after if seconds is not None}
            if self._stop_after_s:
                self._some.set()
        self._permits = self._evaluate()
        return self._permits

    def _evaluate(self) -> dict[AllocationId, Permit]:
        if not self._stop_after_s:
            return {}
        return self._watch.permits(self._stop_after_s, self._group.age_s(), has_heard=self._group.has_heard)

    async def run(self) -> None:
        """Check for permit changes until cancelled."""
        while True:
            if not self._stop_after_s:
                self._some = trio.Event()
                await self._some.wait()
            await trio.sleep(POLL_S)
            if self._evaluate() != self._permits:
                self._changed()
