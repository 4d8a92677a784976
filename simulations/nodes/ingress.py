"""A node's proxy without payloads: routes, requests in flight, and draining before a replica stops."""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from node.core.state.observed_state import ObservedTable
from node.ingress.route_builder import routed_service
from node.mesh.stream_purpose import Purpose
from node.proxy.routing.balancer import pick_target
from node.proxy.routing.drain_messages import (
    DRAINED,
    UNROUTED,
    UNROUTED_S,
    DrainRequest,
    encode_drain_request,
    read_drain_request,
)
from node.proxy.routing.in_flight_tracking import InFlight
from node.proxy.routing.route_table import Route, RouteTable, Target, build_route_table
from node.proxy.routing.weighted_round_robin import TurnCounter
from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId
from orca.model.units import Instant, WallMs
from simulations.nodes.mesh import Connection, SimulatedMesh
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.nodes.raft_replica import ReplicaHost
from simulations.world import RandomStream, Timer

POLL_INTERVAL_S: Final = 0.02
"""Poll interval of a request that is waiting for a replica. The real proxy wakes on each new route table."""


class _Waiting(msgspec.Struct):
    """Callbacks waiting for a replica to leave the routes, and the inputs of the last check."""

    then: list[Callable[[], None]]
    seen: tuple[object, ...] = ()
    after: LogIndex = LogIndex(0)


class Ingress:
    """The proxy of one daemon incarnation. Route tables are built on demand from the current state.

    `others` returns the live peers. `acknowledged` holds the replicas that this node promised not to route to, each
    with the time of its placement, because a restart places a replica again under the same ID.
    """

    def __init__(
        self,
        node: NodeId,
        life: ProcessLifetime,
        wires: SimulatedMesh,
        observed: ObservedTable,
        replica: ReplicaHost,
        chance: RandomStream,
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self.in_flight = InFlight()
        self.acknowledged: dict[AllocationId, WallMs] = {}
        self._node = node
        self._lifetime = life
        self._mesh = wires
        self._observed = observed
        self._rng = chance
        self._replica = replica
        self._others = others
        self._turns = TurnCounter()
        self._unrouted: dict[AllocationId, _Waiting] = {}
        self._drains: dict[AllocationId, list[Callable[[], None]]] = {}

    # Routing.

    def table(self, service: ServiceId) -> RouteTable:
        """Build the route table of one service."""
        state, observed = self._replica.state, self._observed
        record = state.services.get(service)
        if record is None or not record.spec.routes:
            return build_route_table(())
        return build_route_table((routed_service(state, record, observed.statuses, self._node, observed.nodes),))

    def choose(self, service: ServiceId, domain: str, then: Callable[[Target | None], None]) -> None:
        """Call `then` with the target of a request for `domain`, or with None if the queue timeout expires first."""
        route = self.table(service).find(domain, "/")
        self._choose(
            service, domain, self._lifetime.world.now + (0.0 if route is None else route.queue_timeout_s), then
        )

    def _choose(self, service: ServiceId, domain: str, until: float, then: Callable[[Target | None], None]) -> None:
        route = self.table(service).find(domain, "/")
        target = None if route is None else self._pick(route)
        if target is None and self._lifetime.world.now < until:
            self._lifetime.after(POLL_INTERVAL_S, lambda: self._choose(service, domain, until, then))
        else:
            then(target)

    def _pick(self, route: Route) -> Target | None:
        targets = route.targets
        if route.turns:
            targets = route.of_revision[self._turns.next(route.service, route.turns)]
        return pick_target(targets, self.in_flight.count, self._rng)

    def request(self, target: Target, lasts_s: float) -> None:
        """Track a request to `target` that takes `lasts_s` seconds."""
        self.in_flight.started(target.allocation)
        self._lifetime.after(lasts_s, lambda: self._ended(target.allocation))

    def _ended(self, allocation: AllocationId) -> None:
        self.in_flight.ended(allocation)
        if not self.in_flight.count(allocation):
            for then in self._drains.pop(allocation, ()):
                then()

    def routes_to(self, allocation: AllocationId) -> bool:
        """Return whether any route leads to the replica."""
        placed = self._replica.state.allocations.get(allocation)
        if placed is None:
            return False
        return any(target.allocation == allocation for target in self.table(placed.service).targets())

    def recheck_drains(self) -> None:
        """Run the callbacks of replicas that have left the routes. Call after a state change."""
        for allocation in [one for one, seen in self._unrouted.items() if self._is_unrouted(one, seen)]:
            for then in self._unrouted.pop(allocation).then:
                then()

    def _is_unrouted(self, allocation: AllocationId, waiting: _Waiting) -> bool:
        """Return whether the replica has left the routes, rebuilding the table only if its inputs changed."""
        state, placed = self._replica.state, self._replica.state.allocations.get(allocation)
        if self._replica.applied < waiting.after:
            return False
        if placed is None:
            return True
        service = placed.service
        versions = self._observed.view().status_versions or {}
        seen = (
            state.allocation_table.version_of(service),
            versions.get(service, 0),
            state.services.get(service),
            tuple(self._observed.nodes),
        )
        if seen == waiting.seen:
            return False
        waiting.seen = seen
        return not self.routes_to(allocation)

    # Draining.

    def drain(self, allocation: AllocationId, timeout_s: float, then: Callable[[], None]) -> None:
        """Call `then` once no node has a request in flight to the replica, or on timeout."""
        waits = {None, *self._others()}

        def done(node: NodeId | None) -> None:
            if node in waits:
                waits.discard(node)
                if not waits:
                    then()

        self._drain_here(allocation, timeout_s, lambda: done(None))
        for node in sorted(one for one in waits if one is not None):
            drain_request = DrainRequest(allocation=allocation, timeout_s=timeout_s, after=self._replica.applied)
            _DrainCall(self._lifetime, self._mesh, self._node, node, drain_request, done)

    def _drain_here(self, allocation: AllocationId, timeout_s: float, then: Callable[[], None]) -> None:
        """Wait for this node's requests to finish."""
        now = Instant(self._lifetime.world.now)
        is_told = False

        def end() -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                self.in_flight.finish(allocation)
                then()

        self.in_flight.begin(allocation, now, timeout_s)
        if self.in_flight.is_over(allocation, now):
            self._lifetime.after(0.0, end)
            return
        self._drains.setdefault(allocation, []).append(end)
        self._lifetime.after(timeout_s, end)

    def has_acknowledged(self, allocation: AllocationId) -> bool:
        """Return whether this node has promised not to route to a replica's present placement."""
        replica = self._replica.state.allocations.get(allocation)
        placed_at_ms = self.acknowledged.get(allocation)
        return placed_at_ms is not None and (replica is None or replica.created_at_ms == placed_at_ms)

    def _must_wait(self, drain_request: DrainRequest) -> bool:
        """Return whether this node has not applied the stop yet, or still routes to the replica."""
        return self._replica.applied < drain_request.after or self.routes_to(drain_request.allocation)

    def serve(self, wire: Connection, peer: NodeId, payload: bytes) -> None:
        """Handle a peer's request to drain a replica."""
        drain_request = read_drain_request(payload, peer)
        is_late = False

        def late() -> None:
            nonlocal is_late
            is_late = True

        def unrouted() -> None:
            if not is_late and wire.is_open:
                if (replica := self._replica.state.allocations.get(drain_request.allocation)) is not None:
                    self.acknowledged[replica.id] = replica.created_at_ms
                wire.send(self._node, UNROUTED)
                self._drain_here(
                    drain_request.allocation, drain_request.allowed_s, lambda: wire.send(self._node, DRAINED)
                )

        if self._must_wait(drain_request):
            self._lifetime.after(UNROUTED_S, late)
            waiting = self._unrouted.setdefault(drain_request.allocation, _Waiting(then=[]))
            waiting.then.append(unrouted)
            waiting.after = max(waiting.after, drain_request.after)
        else:
            unrouted()


class _DrainCall:
    """A drain request to one peer. `done` is called on completion or timeout."""

    def __init__(
        self,
        life: ProcessLifetime,
        wires: SimulatedMesh,
        own: NodeId,
        node: NodeId,
        drain_request: DrainRequest,
        done: Callable[[NodeId], None],
    ) -> None:
        self._lifetime = life
        self._node = node
        self._request = drain_request
        self._done = done
        self._wire = wires.open(own, node, Purpose.FAREWELL)
        self._wire.on_payload[own] = lambda payload: life.do(lambda: self._receive(payload))
        self._wire.on_broken[own] = lambda: life.do(self._end)
        self._wire.send(own, encode_drain_request(drain_request))
        self._began = life.world.now
        self._timer: Timer = life.after(UNROUTED_S, self._end)

    def _receive(self, payload: bytes) -> None:
        if payload == DRAINED:
            self._end()
            return
        self._timer.cancel()
        left_s = self._began + UNROUTED_S + self._request.more_s - self._lifetime.world.now
        self._timer = self._lifetime.after(left_s, self._end)

    def _end(self) -> None:
        self._timer.cancel()
        self._wire.close()
        self._done(self._node)
