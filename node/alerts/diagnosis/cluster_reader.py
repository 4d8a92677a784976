"""Read what a diagnosis needs from this node's copy of the cluster state, and from gossip."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.host_ties import home_of
from consensus.state.queries.volumes.locations import data_nodes, slots_of
from node.alerts.diagnosis.host_faults import HostState
from node.alerts.diagnosis.observations import SecretChange
from node.app_data.failover.outage_recovery import recovery_advice
from node.workloads.stale_status import known_nodes, mark_services
from orca.model.ids import NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import MemberView
from orca.model.secrets.references import find_secret, secrets_of
from orca.model.services.views import ServiceView
from orca.model.spec.connectivity import network_id
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import local_volumes


@dataclass(frozen=True)
class ClusterReader:
    """Local reads only. `tunnels` returns the peers that respond through their tunnel."""

    state: Callable[[], ClusterState]
    members: Callable[[], tuple[MemberView, ...]]
    facts: Callable[[], Mapping[NodeId, NodeFacts]]
    tunnels: Callable[[], Collection[NodeId]]
    voters: Callable[[], Collection[NodeId]]

    def hosts(self, now_ms: int) -> tuple[HostState, ...]:
        """Return the nodes that belong to the cluster. One that gossip has never seen counts as gone."""
        members, facts = {one.id: one for one in self.members()}, self.facts()
        tunnels, voters, found = self.tunnels(), self.voters(), []
        for node, record in self.state().nodes.items():
            member, runtimes = members.get(node), facts[node].runtimes if node in facts else ()
            gone_since_ms = 0 if member is None else now_ms - member.state_age_ms if member.state.is_gone else None
            found.append(
                HostState(
                    node=node,
                    name=record.name,
                    gone_since_ms=gone_since_ms,
                    lacks_engine=any(one.kind is RuntimeKind.DOCKER and not one.is_available for one in runtimes),
                    has_tunnel=node in tunnels,
                    tunnel_port=None if record.tunnel is None else record.tunnel.port,
                    is_voter=node in voters,
                )
            )
        return tuple(found)

    def liveness(self) -> Callable[[ServiceView], ServiceView]:
        """Return a function that discounts the replicas of the nodes that are gone now."""
        nodes = known_nodes(self.members())
        return lambda view: mark_services((view,), nodes)[0]

    def nodes_of(self, spec: ServiceSpec) -> frozenset[NodeId]:
        """Return the nodes that have the service's replicas or data, or to which it is pinned."""
        state = self.state()
        found = {one.node for one in state.allocations_of(spec.id)}
        found.update(*(data_nodes(state, spec, slot, one) for slot in slots_of(spec) for one in local_volumes(spec)))
        if spec.placement.node is not None:
            found.update(one.id for one in state.nodes.values() if spec.placement.node in {one.id, one.name})
        home = home_of(state, spec)
        return frozenset(found if home is None else {home, *found})

    def changed_since(self, specs: Collection[ServiceSpec], since_ms: int) -> list[ServiceSpec]:
        """Return those of `specs` that got a revision since then, the latest first. A run is not a change."""
        records = self.state().services
        times = {spec.id: records[spec.id].current.at_ms for spec in specs if spec.id in records and not is_run(spec)}
        changed = [spec for spec in specs if spec.id in times and times[spec.id] >= since_ms]
        return sorted(changed, key=lambda spec: -times[spec.id])

    def recovery(self, service: ServiceId) -> str:
        """Return how to bring back a service whose data is unreachable or lost; empty for any other."""
        record = self.state().services.get(service)
        return "" if record is None else recovery_advice(self.state(), record, self.facts())

    def services_on(self, nodes: Collection[NodeId]) -> list[ServiceId]:
        """Return the services that are tied to one of `nodes`."""
        records = self.state().services.values() if nodes else ()
        return sorted(one.id for one in records if not self.nodes_of(one.spec).isdisjoint(nodes))

    def neighbours(self, spec: ServiceSpec) -> Iterator[ServiceSpec]:
        """Yield the services of other projects that share a network with `spec`."""
        networks = {network_id(spec, one) for one in spec.networks}
        for other in (one.spec for one in self.state().services.values()):
            if other.project != spec.project and any(network_id(other, one) in networks for one in other.networks):
                yield other

    def secret_changes(self, spec: ServiceSpec) -> Iterator[SecretChange]:
        """Yield the last change of each secret that the service uses."""
        secrets = self.state().secrets
        for name in secrets_of(spec):
            found = find_secret(spec.project, name, secrets.__contains__)
            if found is not None and (one := secrets[found]).updated_at_ms > one.created_at_ms:
                yield SecretChange(
                    name=name, at_ms=one.updated_at_ms, actor=one.updated_by, is_deployed=one.is_deployed
                )
