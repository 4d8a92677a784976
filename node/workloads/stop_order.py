"""Stop a replica only after those that depend on it, as Compose does. `StopOrder` does no I/O.

When services stop together, the state marks all their replicas at once. Each node then lets a replica run on until the
stopping replicas that depend on it have ended, on any node. Until then it stays ready, and keeps its name and address.
A node orders the stops itself, because it must also do so without a leader: when its host shuts down, or it is removed.

- A replica waits only for those that were stopping when its own stop was asked for. One that has begun never pauses.
- It does not wait for a replica whose node or engine is down, nor for longer than the grace periods allow.
- It stops at once if it loses its permit, as a singleton does with its lease.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.stop_order import KILL_S, needed_services, ordered_stop_time_s, stops_in_order
from node.core.services.permit import NO_PERMIT, Permit
from node.core.state.observed_state import ObservedTable
from orca.model.ids import AllocationId, NodeId, ServiceId, split_service_id
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus, Phase

POLL_S: Final = 0.1
_WAITING: Final = "it stops after the services that depend on it"


class _Wait(NamedTuple):
    dependants: tuple[Allocation, ...]
    until: float


class StopOrder:
    """Decides which replicas of `node` may stop yet."""

    def __init__(self, node: NodeId, observed: ObservedTable) -> None:
        self._node = node
        self._observed = observed
        self._waits: dict[AllocationId, _Wait] = {}
        self._released: set[AllocationId] = set()

    @property
    def is_waiting(self) -> bool:
        """Whether a replica waits for its turn."""
        return bool(self._waits)

    def restrict(
        self,
        state: ClusterState,
        permits: Mapping[AllocationId, Permit],
        local_stops: Mapping[AllocationId, Permit],
        now: float,
    ) -> Mapping[AllocationId, Permit]:
        """Return `permits`, with the stops whose turn has not come put off.

        `local_stops` are those that this node has decided on. Each replaces the replica's permit once it is due.
        """
        own = state.allocation_table.of_node(self._node)
        stopping = {name for name, replica in own.items() if name in local_stops or stops_in_order(state, replica)}
        self._waits = {name: wait for name, wait in self._waits.items() if name in stopping}
        self._released &= stopping
        if not stopping:
            return permits

        new = [own[name] for name in sorted(stopping - self._released - self._waits.keys())]
        self._begin_waits(state, new, local_stops, now)
        restricted = {**permits, **local_stops}
        for name in list(self._waits):
            permit = permits.get(name, NO_PERMIT)
            if permit.is_over or permit.is_suspended or self._is_due(state, name, now):
                del self._waits[name]
            else:
                restricted[name] = replace(permit, is_needed=True, must_wait=True, why=_WAITING)
        self._released = stopping - self._waits.keys()
        return restricted

    def has_due_stop(self, state: ClusterState, now: float) -> bool:
        """Return whether the turn of a replica has come since the last call of `restrict`."""
        return any(self._is_due(state, name, now) for name in self._waits)

    def has_ended(self, state: ClusterState, replica: Allocation) -> bool:
        """Return whether waiting for `replica` is pointless: it has stopped, or nothing can stop it."""
        if replica.id not in state.allocations:
            return True
        if replica.node != self._node and replica.node not in self._observed.nodes:
            return True
        status = self._observed.statuses.get(replica.id)
        return status is not None and (status.phase in TERMINAL_PHASES or status.is_suspended or status.is_unknown)

    def _begin_waits(
        self, state: ClusterState, replicas: list[Allocation], local_stops: Collection[AllocationId], now: float
    ) -> None:
        projects = {split_service_id(replica.service)[0] for replica in replicas}
        services = {record.id for record in state.service_table.of_projects(*projects)}
        services.update(service for service in state.removed if split_service_id(service)[0] in projects)

        dependants: dict[ServiceId, list[Allocation]] = {}
        for service in sorted(services):
            record = state.services.get(service)
            stopping = [
                replica
                for replica in state.allocation_table.of_service(service).values()
                # The scheduler may have yet to mark the replicas of a stopped service.
                if record is None
                or record.is_stopped
                or replica.desired is DesiredStatus.STOPPED
                or replica.id in local_stops
            ]
            for dependency in needed_services(state, service) if stopping else ():
                dependants.setdefault(dependency, []).extend(stopping)

        for replica in replicas:
            if awaited := dependants.get(replica.service):
                self._waits[replica.id] = _Wait(tuple(awaited), now + ordered_stop_time_s(state, awaited) + KILL_S)

    def _is_due(self, state: ClusterState, name: AllocationId, now: float) -> bool:
        wait, status = self._waits[name], self._observed.statuses.get(name)
        # After a restart of the daemon, a running container is pending until it is adopted.
        may_serve = status is None or status.phase in {Phase.RUNNING, Phase.PENDING}
        return not may_serve or now >= wait.until or all(self.has_ended(state, other) for other in wait.dependants)


class StopOrderDriver:
    """Runs a `StopOrder` on trio. `changed` is called when a replica may stop, and must call `restrict`."""

    def __init__(
        self, node: NodeId, state: Callable[[], ClusterState], observed: ObservedTable, changed: Callable[[], None]
    ) -> None:
        self._order = StopOrder(node, observed)
        self._state = state
        self._changed = changed
        self._has_waits = trio.Event()

    def restrict(
        self, permits: Mapping[AllocationId, Permit], local_stops: Mapping[AllocationId, Permit]
    ) -> Mapping[AllocationId, Permit]:
        """See `StopOrder.restrict`."""
        restricted = self._order.restrict(self._state(), permits, local_stops, trio.current_time())
        if self._order.is_waiting:
            self._has_waits.set()
        return restricted

    async def wait_until_ended(self, replicas: Collection[Allocation]) -> None:
        """Return once `replicas` have stopped, or nothing can stop them."""
        while not all(self._order.has_ended(self._state(), replica) for replica in replicas):  # noqa: ASYNC110
            await trio.sleep(POLL_S)

    async def run(self) -> None:
        """Watch the awaited replicas until cancelled."""
        while True:
            if not self._order.is_waiting:
                self._has_waits = trio.Event()
                await self._has_waits.wait()
            await trio.sleep(POLL_S)
            if self._order.has_due_stop(self._state(), trio.current_time()):
                self._changed()


def local_dependants(state: ClusterState, node: NodeId) -> list[Allocation]:
    """Return the replicas on `node` that depend on another one there."""
    own = state.allocation_table.of_node(node).values()
    services = {replica.service for replica in own}
    dependants = {service for service in services if not services.isdisjoint(needed_services(state, service))}
    return [replica for replica in own if replica.service in dependants]
