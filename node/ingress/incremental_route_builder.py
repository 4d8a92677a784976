"""Rebuild a node's routes incrementally, only for services whose inputs changed. No I/O.

A full table takes 40 ms for a thousand services, and a large deploy causes hundreds of status updates per second, most
of which change no route.
"""

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import member_groups
from consensus.state.queries.updates.shut_services import shut_services
from consensus.state.records.services import ServiceRecord
from consensus.state.tables.services import asks_for_failover
from consensus.state.tables.tracked import ChangeReader
from node.core.network.zones import zone_of
from node.core.state.observed_state import ObservedTable
from node.ingress.own_routes import own_services, without_domain
from node.ingress.route_builder import hold_of, is_served, routed_service, sharing_web_ports, takes_requests
from node.proxy.routing.route_table import RoutedService, RouteTable, Target, build_route_table
from orca.model.ids import NodeId, ServiceId


class RouteCache:
    """Caches the routes of each service for node `own`.

    `calls_port` is the loopback port that receives git webhooks, and `api_port` the one for the dashboard's domain.
    """

    calls_port: int | None = None
    api_port: int | None = None

    def __init__(self, own: NodeId) -> None:
        self._own = own
        self._changes = ChangeReader[ServiceId]()
        self._routed: dict[ServiceId, RoutedService] = {}
        self._shared_inputs: object = None
        self._replicated: set[ServiceId] = set()
        self._shut: dict[ServiceId, ServiceRecord] = {}
        self._reachable: frozenset[NodeId] = frozenset()
        self._table: RouteTable | None = None
        self._own_services: list[RoutedService] = []
        self._ingress_ports: dict[str, int] = {}

    def set_ingress_ports(self, ports: dict[str, int]) -> None:
        """Record the ports on which this node's ingress listens, by scheme."""
        self._ingress_ports = dict(ports)

    def changed(
        self, state: ClusterState, beliefs: ObservedTable, reachable: frozenset[NodeId] = frozenset()
    ) -> RouteTable | None:
        """Return the current table; None if it has not changed since the last call."""
        alive = tuple(
            (node, zone_of(state, beliefs.nodes, node), takes_requests(beliefs.nodes, node)) for node in beliefs.nodes
        )
        changed = self._changes.read(state.services, state.allocation_table.versions, beliefs.view().status_versions)
        shared_inputs = (alive, reachable, self._ingress_ports, state.settings.dashboard_domain)
        if changed is None or shared_inputs != self._shared_inputs:
            changed = {*state.services, *self._routed}
        self._shared_inputs = shared_inputs
        self._reachable = reachable

        # The owner of a service's data can change while the service does not.
        replicated = {group.service for group in member_groups(state)}
        changed |= replicated | self._replicated
        self._replicated = replicated
        for record in state.service_table.where(asks_for_failover):
            if record.id in self._routed and self._routed[record.id].hold != hold_of(state, record):
                changed.add(record.id)

        # An update shuts and opens a project without changing its services.
        changed.update(self._shut)
        self._shut = shut_services(state)
        changed.update(self._shut)

        is_other = self._table is None
        for service in sorted(changed):
            is_other |= self._rebuild(state, service, beliefs)

        own = own_services(state, self.calls_port, self.api_port)
        if not is_other and own == self._own_services:
            return None
        self._own_services = own

        self._table = build_route_table([*self._routed.values(), *own], beliefs.changes, self._table)
        return self._table

    def targets_of(self, service: ServiceId) -> tuple[Target, ...]:
        """Return a service's targets in the last table."""
        routed = self._routed.get(service)
        return () if routed is None else routed.targets

    def _rebuild(self, state: ClusterState, service: ServiceId, beliefs: ObservedTable) -> bool:
        """Rebuild the routes of `service` and return whether they changed."""
        record = self._shut.get(service) or state.services.get(service)
        if record is None or not is_served(record):
            return self._routed.pop(service, None) is not None

        routed = routed_service(state, record, beliefs.statuses, self._own, beliefs.nodes, reachable=self._reachable)
        routed = sharing_web_ports(routed, record, self._ingress_ports)
        # No deploy can take the dashboard's domain, but a restore can bring back a release that had it earlier.
        if domain := state.settings.dashboard_domain:
            routed = without_domain(routed, domain)

        if routed == self._routed.get(service):
            return False
        self._routed[service] = routed
        return True
