"""Metrics that only raise alerts and are not stored: blocked tunnels, and services that cannot be placed."""

from collections.abc import Collection, Iterator

from node.cluster.setup import ClusterServices
from node.core.alert_rules.cluster import TUNNEL_DOWN, TUNNEL_UNDERSIZED
from node.core.alert_rules.services import SERVICE_BLOCKED
from node.core.observed_state_watch import WatchedObservedTable
from node.monitoring.timeseries.series_names import peer_subject, service_subject
from node.network.tunnel.controller import Tunnels
from orca.model.core_api_view import RolloutState
from orca.model.ids import NodeId
from orca.model.member_view import MemberState


class FaultMetrics:
    """Samples the faulty tunnels and the services that cannot be placed."""

    def __init__(self, cluster: ClusterServices, observed: WatchedObservedTable, tunnels: Tunnels) -> None:
        self._cluster = cluster
        self._observed = observed
        self._tunnels = tunnels

    def sample(self) -> dict[str, dict[str, float]]:
        """Return the faulty subjects by metric."""
        return {
            TUNNEL_DOWN: self._alive(self._tunnels.silent()),
            TUNNEL_UNDERSIZED: self._alive(self._tunnels.undersized()),
            SERVICE_BLOCKED: dict(self._blocked()),
        }

    def _alive(self, peers: Collection[NodeId]) -> dict[str, float]:
        members = self._cluster.membership.members() if peers else ()
        return {peer_subject(one.name): 1.0 for one in members if one.id in peers and one.state is MemberState.ALIVE}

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
