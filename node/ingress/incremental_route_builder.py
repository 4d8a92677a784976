"""Rebuild a node's routes incrementally, only for services whose inputs changed. No I/O.

A full table takes 40 ms for a thousand services, and a large deploy causes hundreds of status updates per second, most
of which change no route. Detecting that nothing changed takes 1 ms.
"""

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.replicated_data.lookup import member_groups
from node.core.observed_state import ObservedTable
from node.core.zones import zone_of
from node.ingress.own_routes import own_services, without_domain
from node.ingress.route_builder import hold_of, is_served, routed_service, sharing_web_ports, takes_requests
from node.proxy.routing.route_table import RoutedService, RouteTable, Target, build_route_table
from orca.model.failover import WriteHold
from orca.model.ids import NodeId, ServiceId


class _Seen(msgspec.Struct, frozen=True):
    """The inputs, other than the live nodes, from which a service's routes were last built."""

    record: ServiceRecord
    replicas: int
    statuses: int
    hold: WriteHold | None


class RouteCache:
    """Caches the routes of each service for node `own`.

    `calls_port` is the loopback port that receives git webhooks, and `api_port` the one for the dashboard's domain.
    """

    calls_port: int | None = None
    api_port: int | None = None

    def __init__(self, own: NodeId) -> None:
        self._own = own
        self._seen: dict[ServiceId, _Seen] = {}
        self._routed: dict[ServiceId, RoutedService] = {}
        self._alive: tuple[tuple[NodeId, str, bool], ...] = ()
        self._reachable: frozenset[NodeId] = frozenset()
        self._is_first = True
        self._own_services: list[RoutedService] = []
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

        own = own_services(state, self.calls_port, self.api_port)
        if not is_other and own == self._own_services:
            return None
        self._own_services = own

        # No deploy can take the dashboard's domain, but a restore can bring back a release that had it earlier.
        services = list(self._routed.values())
        if domain := state.settings.dashboard_domain:
            services = [without_domain(service, domain) for service in services]
        return build_route_table([*services, *own], beliefs.changes)

    def targets_of(self, service: ServiceId) -> tuple[Target, ...]:
        """Return a service's targets in the last table."""
        routed = self._routed.get(service)
        return () if routed is None else routed.targets

    def _rebuild(self, state: ClusterState, record: ServiceRecord, beliefs: ObservedTable) -> bool:
        """Rebuild the routes of `record` and return whether they changed."""
        before = self._routed.pop(record.id, None)
        if not is_served(record):
            return before is not None
        routed = routed_service(state, record, beliefs.statuses, self._own, beliefs.nodes, reachable=self._reachable)
        routed = sharing_web_ports(routed, record, self._ingress_ports)
        self._routed[record.id] = routed
        return routed != before
