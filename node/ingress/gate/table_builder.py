"""Derive a gate's table from the desired and the observed state. No I/O."""

from collections.abc import Callable, Container

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import takes_traffic
from consensus.state.queries.updates.shut_services import services_with_ports, shut_services
from consensus.state.queries.updates.status import is_shut
from consensus.state.tables.services import asks_for_failover
from node.core.state.observed_state import ObservedTable
from node.ingress.gate.messages import FOR_HOST, Destination, Entrance, Replica, Service, Table
from node.ingress.route_builder import hold_of, queue_timeout_s
from node.network.backend_selection import ready_backends, taking_traffic
from orca.model.ids import AllocationId, NodeId
from orca.model.ingress.published_ports import has_opted_out, loopback_hosts, relays_of
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.ingress import Balance
from orca.model.spec.service import RuntimeKind

HostsOf = Callable[[AllocationId], tuple[str, ...]]
"""Returns the addresses of a container that runs on this node; none for any other."""


def build_table(state: ClusterState, observed: ObservedTable, own: NodeId, hosts_of: HostsOf) -> Table:
    """Return the table of node `own`, without its keys."""
    # Every node that could run these has a gate, so that their first packets after a takeover do not wait for one.
    held = {}
    if own not in observed.nodes or not observed.nodes[own].is_witness:
        asking = state.service_table.where(asks_for_failover)
        held = {record.id: record for record in asking if record.spec.fails_over}

    ports: dict[int, Destination] = {}
    loopback_ports: dict[str, dict[int, Destination]] = {}
    services = {}
    candidates = held | services_with_ports(state)
    for record in candidates.values():
        spec = record.spec
        if not (spec.relayed_ports or record.id in held):
            continue
        services[record.id] = _service(state, observed, record, own, hosts_of)
        for relay in relays_of(spec):
            is_held = not has_opted_out(spec, relay.listen)
            destination = Destination(service=record.id, port=relay.port, is_held=is_held)
            hosts = loopback_hosts(spec, relay.listen)
            for host in hosts:
                loopback_ports.setdefault(host, {})[relay.listen] = destination
            if not hosts:
                ports[relay.listen] = destination

    # A node whose daemon restarts seems dead for a while, but keeps its replicas.
    nodes = set(observed.nodes)
    for service in services:
        placed = state.allocation_table.of_service(service).values()
        nodes.update(allocation.node for allocation in placed if allocation.desired is DesiredStatus.RUNNING)
    return Table(
        services=services,
        ports=ports,
        loopback_ports=loopback_ports,
        nodes=frozenset(nodes),
        silent_nodes=frozenset(nodes.difference(observed.nodes)),
    )


def loopback_entrances(state: ClusterState, table: Table, own: NodeId, present: Container[Entrance]) -> list[Entrance]:
    """Return the ports on loopback that node `own` opens. As with Docker, only the hosts of the replicas have them.

    A `present` listener stays while its service is being replaced or updated, so that the clients can wait.
    """
    entrances = []
    for host, destinations in table.loopback_ports.items():
        for port, destination in destinations.items():
            entrance = Entrance(kind=FOR_HOST, host=host, port=port)
            placed = state.allocation_table.of_service(destination.service).values()
            nodes = {allocation.node for allocation in placed if allocation.desired is DesiredStatus.RUNNING}
            is_waiting = not nodes or destination.service in shut_services(state)
            if own in nodes or (is_waiting and entrance in present):
                entrances.append(entrance)
    return entrances


def _service(
    state: ClusterState, observed: ObservedTable, record: ServiceRecord, own: NodeId, hosts_of: HostsOf
) -> Service:
    if is_shut(state, record.spec.project):
        return Service(hold=hold_of(state, record), wait_s=state.updates[record.spec.project].downtime_s)

    ready = taking_traffic(record, ready_backends(state, record, observed.statuses, own, observed.nodes))
    is_even = record.spec.ingress.balance is Balance.EVEN
    distances = {backend.allocation: 0 if is_even else backend.distance for backend in ready}

    replicas = []
    for allocation in state.allocation_table.of_service(record.id).values():
        status = observed.statuses.get(allocation.id)
        is_running = status is not None and status.phase in {Phase.RUNNING, Phase.STOPPING}
        is_wanted = allocation.desired is DesiredStatus.RUNNING
        # The last status of a lost node's replica says that it runs, for as long as the node stays away.
        is_draining = is_running and (allocation.node == own or allocation.node in observed.nodes)
        if not (is_wanted or is_draining):
            continue

        hosts: tuple[str, ...] = ()
        ports = {}
        if allocation.node == own and status is not None and is_running:
            hosts = hosts_of(allocation.id)
            if status.endpoints and (
                record.spec.runtime is RuntimeKind.WASM or status.endpoints[0].host == "127.0.0.1"
            ):
                hosts = (status.endpoints[0].host,)
                ports = {endpoint.port: endpoint.host_port for endpoint in status.endpoints}

        # Some apps become healthy only after a call to their port, so without a ready replica any will do.
        is_preferred = allocation.id in distances if ready else is_wanted and takes_traffic(state, allocation)
        replicas.append(
            Replica(
                allocation=allocation.id,
                node=None if allocation.node == own else allocation.node,
                hosts=hosts,
                ports=ports,
                is_preferred=is_preferred,
                distance=distances.get(allocation.id, 0),
            )
        )
    return Service(replicas=tuple(replicas), hold=hold_of(state, record), wait_s=queue_timeout_s(record))
