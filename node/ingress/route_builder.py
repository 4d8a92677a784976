"""Build the proxy's routes from desired and observed state. No I/O."""

from collections import Counter
from collections.abc import Container, Mapping
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.reconciliation.staged_rollout import traffic_weights
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import takes_traffic
from consensus.state.queries.services.served_specs import served_spec
from consensus.state.queries.updates.status import is_shut
from node.core.network.zones import zone_of
from node.network.backend_selection import may_sleep
from node.proxy.limits import WAKE_S
from node.proxy.routing.route_table import Preview, RoutedService, Target
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId
from orca.model.ingress.published_ports import WEB_PORTS, public_relays_of
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.replicas.replication import replicates_itself
from orca.model.services.views import RolloutState
from orca.model.spec.ingress import Balance, CopyProtocol, HttpsMode
from orca.model.spec.service import Protocol

SHUT_QUEUE_MAX: Final = 2048
"""So many requests may wait for an update or a restart. It is half of what a small host's proxy serves."""


def is_served(record: ServiceRecord) -> bool:
    """Return whether the ingress routes any traffic to the service."""
    spec = served_spec(record)
    return bool(spec.routes or spec.ingress.tcp or spec.ingress.udp or spec.relayed_ports)


def routed_service(
    state: ClusterState,
    record: ServiceRecord,
    statuses: Mapping[AllocationId, AllocationStatus],
    own: NodeId,
    alive: Mapping[NodeId, NodeFacts] | None = None,
    *,
    reachable: Container[NodeId] = (),
) -> RoutedService:
    """Return the routes and targets of one routed service. `reachable` are the nodes with a working tunnel.

    Replicas on nodes that are not `alive` (None: all are) are used only if the service has no others: failure detection
    may be wrong, and a failed request is no worse than a rejected one. Replicas on a node that announced its shutdown
    are treated the same if a tunnel reaches them, and are otherwise never used; requests may wait for it to return.

    Replicas of an older revision serve alongside new ones until the scheduler stops them.
    """
    if is_shut(state, record.spec.project):
        return replace(
            _routed(record, [], hold_of(state, record)),
            is_shut=True,
            queue_timeout_s=state.updates[record.spec.project].downtime_s,
            queue_max=max(record.spec.ingress.queue_max, SHUT_QUEUE_MAX),
        )

    home = zone_of(state, alive, own)
    ingress = served_spec(record).ingress
    datagram_ports = {one.port for one in ingress.udp}
    heard: list[Target] = []
    silent: list[Target] = []
    unready: list[Target] = []
    for allocation in state.allocation_table.of_service(record.id).values():
        status = statuses.get(allocation.id) if takes_traffic(state, allocation) else None
        if allocation.desired is DesiredStatus.RUNNING and status is not None:
            is_heard = alive is None or allocation.node == own or allocation.node in alive
            address = direct_address(record, status, reachable)
            if not (allocation.node == own or takes_requests(alive, allocation.node)):
                if not address:
                    continue
                is_heard = False  # its host may be shutting down too
            is_near = home != "" and zone_of(state, alive, allocation.node) == home
            distance = 0 if allocation.node == own else 1 if is_near else 2
            speaks_http2 = ingress.protocol is CopyProtocol.H2C
            found = _targets(allocation, status, own, address, distance=distance, speaks_http2=speaks_http2)
            wanted = [one for one in found if one.protocol is Protocol.TCP or one.port in datagram_ports]
            if status.is_ready:
                (heard if is_heard else silent).extend(wanted)
            elif record.spec.relayed_ports and status.phase is Phase.RUNNING:
                unready.extend(wanted)
    return replace(_routed(record, heard or silent, hold_of(state, record)), unready_targets=tuple(unready))


def hold_of(state: ClusterState, record: ServiceRecord) -> WriteHold | None:
    """Return the ownership that must confirm the service's output; None if that is not held."""
    if record.spec.failover is None or replicates_itself(record.spec):
        return None
    group = state.failover.get(record.spec.project)
    hold = None if group is None else group.hold
    return None if hold is None else replace(hold, service=record.id)


def direct_address(record: ServiceRecord, status: AllocationStatus, reachable: Container[NodeId]) -> str:
    """Return the address at which another node's container is reached through the tunnel; empty if there is none."""
    # On several networks, a server may listen only on the address that its probes use.
    is_listening = len(record.spec.networks) == 1 or all(one.host == status.address for one in status.endpoints)
    return status.address if status.node in reachable and is_listening else ""


def takes_requests(alive: Mapping[NodeId, NodeFacts] | None, node: NodeId) -> bool:
    """Return whether `node` has not announced that its replicas are unreachable."""
    facts = None if alive is None else alive.get(node)
    return facts is None or facts.takes_requests


def _targets(
    allocation: Allocation, status: AllocationStatus, own: NodeId, address: str, *, distance: int, speaks_http2: bool
) -> list[Target]:
    node = None if status.node == own else status.node
    return [
        Target(
            allocation=status.allocation,
            revision=allocation.revision,
            node=node,
            port=one.port,
            host=address or one.host,
            is_direct=bool(address),
            host_port=one.host_port,
            speaks_http2=speaks_http2,
            distance=distance,
            protocol=one.protocol,
        )
        for one in status.endpoints
    ]


def _routed(record: ServiceRecord, targets: list[Target], hold: WriteHold | None) -> RoutedService:
    spec, header = served_spec(record), record.spec.ingress.preview_header
    return RoutedService(
        service=record.id,
        routes=spec.routes,
        has_former_routes=spec.routes != record.spec.routes,
        main_port=spec.main_port,
        targets=tuple(targets),
        weights=traffic_weights(record, Counter(one.revision for one in targets)),
        drain_timeout_s=spec.drain_timeout_s,
        queue_timeout_s=queue_timeout_s(record),
        queue_max=max(spec.ingress.queue_max, SHUT_QUEUE_MAX if _is_restarting(record) else 0),
        to_https=spec.ingress.https is HttpsMode.REDIRECT or spec.ingress.passes_tls,
        automatic_redirects=spec.ingress.automatic_redirects,
        rules=spec.ingress.rules,
        tcp=spec.ingress.tcp,
        udp=spec.ingress.udp,
        passes_tls=spec.ingress.passes_tls,
        proxy_protocol=spec.ingress.proxy_protocol,
        preview=Preview(header, record.current.revision) if header and record.is_staged else None,
        slow_start_s=spec.ingress.slow_start_s,
        copy_max=spec.ingress.copy_max,
        has_breaker=spec.ingress.has_breaker,
        is_even=spec.ingress.balance is Balance.EVEN,
        maintenance=None if record.maintenance is None else record.maintenance.message,
        pages=spec.ingress.pages,
        may_sleep=may_sleep(record),
        hold=hold,
        unheld_ports=spec.ingress.unheld_ports,
    )


def sharing_web_ports(service: RoutedService, record: ServiceRecord, ingress_ports: Mapping[str, int]) -> RoutedService:
    """Let `service` share ports 80 and 443 if it publishes them and they are the `ingress_ports`, by scheme."""
    published = {port.listen: port for port in public_relays_of(record.spec)}
    shared = {
        scheme: published.get(number) for scheme, number in WEB_PORTS.items() if ingress_ports.get(scheme) == number
    }
    return replace(service, shared_http=shared.get("http"), shared_tls=shared.get("https"))


def queue_timeout_s(record: ServiceRecord) -> float:
    """Return how long a request waits for a replica: long enough for a start if the service restarts or may sleep."""
    if not (record.replicas or record.sleeps):
        return 0.0
    if _is_restarting(record):
        return max(record.spec.ingress.queue_timeout_s, record.spec.stop_timeout_s + WAKE_S)
    return max(record.spec.ingress.queue_timeout_s, WAKE_S if may_sleep(record) else 0.0)


def _is_restarting(record: ServiceRecord) -> bool:
    return record.rollout.state is RolloutState.PROGRESSING and record.is_restarting
