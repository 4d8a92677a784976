"""Metrics that only raise alerts and are not stored: network faults, expiring CAs and services that do not run."""

from collections.abc import Collection, Iterator
from itertools import count
from typing import Final

from consensus.state.queries.replicated_data.lookup import groups_failing_over
from node.cluster.pki.ca_expiry import ca_ends
from node.cluster.setup import ClusterServices
from node.core.services.exited_servers import is_exited_server
from node.core.state.observed_state_watch import WatchedObservedTable
from node.monitoring.alert_rules.cluster import (
    CLUSTER_CA_LEFT,
    INGRESS_CA_LEFT,
    LINK_FAILED,
    TUNNEL_DOWN,
    TUNNEL_UNDERSIZED,
)
from node.monitoring.alert_rules.nodes import ALONE_SINCE, FIREWALL_BROKEN, NO_SUBNET, UNDIALABLE
from node.monitoring.alert_rules.services import LEFT_STOPPED, SERVER_EXITED, SERVICE_BLOCKED
from node.monitoring.timeseries.series_names import NODE, peer_subject, service_subject
from node.network.setup import Network
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState
from orca.model.services.views import RolloutState
from orca.timing.clock_rng_ids import Clock

EXITS_REFRESH_TURNS: Final = 5


class FaultMetrics:
    """Samples the faults that this node sees."""

    def __init__(
        self, cluster: ClusterServices, observed: WatchedObservedTable, network: Network, clock: Clock
    ) -> None:
        self._cluster = cluster
        self._observed = observed
        self._network = network
        self._tunnels = network.tunnels
        self._clock = clock
        self._exited: dict[str, float] = {}
        self._turns = count()

    def sample(self) -> dict[str, dict[str, float]]:
        """Return the faulty subjects by metric."""
        facts, ends = self._cluster.local_node.facts, ca_ends(self._cluster.replica.state)
        return {
            FIREWALL_BROKEN: {NODE: float(bool(self._network.firewall_faults()))},
            UNDIALABLE: {NODE: float(bool(facts.dial_problem))},
            NO_SUBNET: {NODE: float(bool(facts.subnet_problem))},
            ALONE_SINCE: {NODE: self._alone_since_s(facts.id)},
            CLUSTER_CA_LEFT: self._left_s(ends.cluster_ms),
            INGRESS_CA_LEFT: self._left_s(ends.ingress_ms),
            TUNNEL_DOWN: self._alive(self._tunnels.silent()),
            TUNNEL_UNDERSIZED: self._alive(self._tunnels.undersized()),
            LINK_FAILED: self._alive(facts.failed_links),
            SERVICE_BLOCKED: dict(self._blocked()),
            SERVER_EXITED: self._exited_servers(),
            LEFT_STOPPED: self._stopped_by_docker(facts.id),
        }

    def _alone_since_s(self, node: NodeId) -> float:
        """Return the Unix time since which `node` has the only copy of a running service's writes; 0 if it has not."""
        state = self._cluster.replica.state
        times_ms = [pool.alone_since_ms for pool in groups_failing_over(state).values() if pool.owner == node]
        for service, database in state.postgres.items():
            # The standby of a stopped database cannot catch up, so its alert would never end.
            if database.primary == node and service in state.services and state.services[service].replicas:
                times_ms.append(database.alone_since_ms)
        return min(filter(None, times_ms), default=0) / 1000

    def _left_s(self, ends_at_ms: int | None) -> dict[str, float]:
        return {} if ends_at_ms is None else {NODE: max(0.0, (ends_at_ms - self._clock.wall()) / 1000)}

    def _alive(self, peers: Collection[NodeId]) -> dict[str, float]:
        """A node that is cut off loses all its tunnels before it suspects all its peers."""
        membership = self._cluster.membership
        members = membership.members() if peers and not membership.cut_off_observer() else ()
        return {peer_subject(one.name): 1.0 for one in members if one.id in peers and one.state is MemberState.ALIVE}

    def _exited_servers(self) -> dict[str, float]:
        """Only the leader reports them, since their replicas may be gone."""
        replica = self._cluster.replica
        if not replica.is_leader:
            return {}
        if next(self._turns) % EXITS_REFRESH_TURNS == 0:
            ended = [record for record in replica.state.services.values() if record.results]
            servers = [record.id for record in ended if is_exited_server(replica.state, record)]
            self._exited = {service_subject(service): 1.0 for service in servers}
        return self._exited

    def _stopped_by_docker(self, node: NodeId) -> dict[str, float]:
        """Each node reports its own replicas."""
        statuses = map(self._observed.statuses.get, self._cluster.replica.state.allocation_table.of_node(node))
        return {service_subject(status.service): 1.0 for status in statuses if status and status.is_stopped_by_docker}

    def _blocked(self) -> Iterator[tuple[str, float]]:
        """Only the leader knows them. A blocked rollout has its own deadline and alert."""
        replica, observed = self._cluster.replica, self._observed
        for service in replica.blocked if replica.is_leader else ():
            record = replica.state.services.get(service)
            if record is None or record.spec.is_job or record.rollout.state is not RolloutState.COMPLETED:
                continue
            statuses = (observed.statuses.get(one.id) for one in replica.state.allocations_of(service))
            if not any(one and one.is_ready and not one.is_unknown and one.node in observed.nodes for one in statuses):
                yield service_subject(service), record.replicas
