"""Rebuild a node's routes incrementally, only for services whose inputs changed. No I/O.

A full table takes 40 ms for a thousand services, and a large deploy causes hundreds of status updates per second, most
of which change no route. Detecting that nothing changed takes 1 ms.
"""

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.replicated_data.lookup import member_groups
from node.core.observed_state import ObservedTable
from node.core.zones import zone_of
from node.ingress.route_builder import hold_of, is_served, routed_service, sharing_web_ports, takes_requests
from node.proxy.routing.route_table import RoutedService, RouteTable, Target, build_route_table
from orca.model.failover import WriteHold
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.spec import RouteSpec
from orca.model.webhook_view import CALL_PATH


class _Seen(msgspec.Struct, frozen=True):
    """The inputs, other than the live nodes, from which a service's routes were last built."""

    record: ServiceRecord
    replicas: int
    statuses: int
    hold: WriteHold | None


class RouteCache:
    """Caches the routes of each service for node `own`.

    `calls_port` is the loopback port that receives git webhooks, or None.
    """

    calls_port: int | None = None

    def __init__(self, own: NodeId) -> None:
        self._own = own
        self._seen: dict[ServiceId, _Seen] = {}
        self._routed: dict[ServiceId, RoutedService] = {}
        self._alive: tuple[tuple[NodeId, str, bool], ...] = ()
        self._reachable: frozenset[NodeId] = frozenset()
        self._is_first = True
        self._calls: RoutedService | None = None
        self._ingress_ports: dict[str, int] = {}

    def set_ingress_ports(self, ports: dict[str, int]) -> None:
        """Record the ports on which this node's ingress listens, by scheme."""
        self._ingress_ports = ports
        self._seen.clear()

    def changed(
        self, state: ClusterState, beliefs: ObservedTable, reachable: frozenset[NodeId] = frozenset()
    ) -> RouteTable | None:
        """Return the current table; None if it has not changed since the last call."""
        alive = tuple(
            (node, zone_of(state, beliefs.nodes, node), takes_requests(beliefs.nodes, node)) for node in beliefs.nodes
        )
        if (alive, reachable) != (self._alive, self._reachable):
            self._alive, self._reachable = alive, reachable
            self._seen.clear()
        is_other, self._is_first = self._is_first, False
        versions = beliefs.view().status_versions or {}
        replicated = {group.service for group in member_groups(state)}
        for name, record in state.services.items():
            replicas, statuses = state.allocation_table.version_of(name), versions.get(name, 0)
            seen = None if name in replicated else self._seen.get(name)  # its owner may have changed
            inputs = replicas, statuses, hold_of(state, record)
            if seen is None or seen.record is not record or (seen.replicas, seen.statuses, seen.hold) != inputs:
                self._seen[name] = _Seen(record, *inputs)
                is_other |= self._rebuild(state, record, beliefs)
        for name in [name for name in self._routed if name not in state.services]:
            del self._routed[name]
            self._seen.pop(name, None)
            is_other = True
        calls = self._webhook_service(state)
        if calls != self._calls:
            self._calls, is_other = calls, True
        if not is_other:
            return None
        return build_route_table([*self._routed.values(), *([] if calls is None else [calls])], beliefs.changes)

    def targets_of(self, service: ServiceId) -> tuple[Target, ...]:
        """Return a service's targets in the last table."""
        routed = self._routed.get(service)
        return () if routed is None else routed.targets

    def _webhook_service(self, state: ClusterState) -> RoutedService | None:
        """Return the webhook routes, as a pseudo-service with one local replica."""
        if self.calls_port is None or not state.webhooks:
            return None
        port = self.calls_port
        return RoutedService(
            service=ServiceId("@orca/webhooks"),
            routes=tuple(RouteSpec(domain=one.domain, path=CALL_PATH + one.id) for one in state.webhooks.values()),
            main_port=port,
            targets=(Target(allocation=AllocationId("webhooks"), port=port, host="127.0.0.1", host_port=port),),
        )

    def _rebuild(self, state: ClusterState, record: ServiceRecord, beliefs: ObservedTable) -> bool:
        """Rebuild the routes of `record` and return whether they changed."""
        before = self._routed.pop(record.id, None)
        if not is_served(record):
            return before is not None
        routed = routed_service(state, record, beliefs.statuses, self._own, beliefs.nodes, reachable=self._reachable)
        routed = sharing_web_ports(routed, self._ingress_ports)
        self._routed[record.id] = routed
        return routed != before
