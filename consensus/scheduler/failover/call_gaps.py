"""Find the output that is not held because of the rest of the cluster: its hosts, and its other projects. No I/O."""

from collections.abc import Iterator, Mapping, Sequence

from consensus.scheduler.failover.service_gaps import TURN_ON
from consensus.state.cluster import ClusterState
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.ids import NodeId
from orca.model.network.shared_networks import network_members, shared_networks
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import network_id
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec


class CallGaps:
    """Checks the projects in `state` against what the live `nodes` report."""

    def __init__(self, state: ClusterState, nodes: Mapping[NodeId, NodeFacts]) -> None:
        self._state = state
        self._nodes = nodes
        self._members = network_members(record.spec for record in state.services.values())

    def of_project(self, specs: Sequence[ServiceSpec]) -> Iterator[ProtectionGap]:
        """Yield the gaps of the project that consists of `specs`."""
        specs = [spec for spec in specs if not replicates_itself(spec)]
        for spec in specs:
            yield from self._opt_out_gaps(spec)

        # The daemon itself holds what a WebAssembly guest sends.
        containers = [spec for spec in specs if spec.runtime is RuntimeKind.DOCKER]
        if containers:
            yield from _packet_gaps(self._hosts_of(specs), containers)

    def _opt_out_gaps(self, spec: ServiceSpec) -> Iterator[ProtectionGap]:
        if spec.fails_over or is_run(spec) or spec.schedule is not None:
            return
        for network in shared_networks(spec, self._members):
            problem = f"the replies of {spec.name} to clients on network {network} are not held"
            yield ProtectionGap(kind=GapKind.CALL, problem=problem, fix=TURN_ON)

    def _hosts_of(self, specs: Sequence[ServiceSpec]) -> list[NodeFacts]:
        """Return the live nodes that run one of `specs`, or could take over."""
        nodes: set[NodeId] = set()
        for spec in specs:
            nodes.update(replica.node for replica in self._state.allocation_table.of_service(spec.id).values())
            if (group := self._state.failover.get(spec.project)) is not None:
                nodes.update(group.members)
        return [facts for node, facts in self._nodes.items() if node in nodes]


def _packet_gaps(hosts: Sequence[NodeFacts], containers: Sequence[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each reason why `hosts` cannot hold packets. Hosts with the same reason share one."""
    networks = {network_id(spec, network) for spec in containers for network in spec.networks}
    names_by_cause: dict[tuple[str, str], list[str]] = {}
    for facts in sorted(hosts, key=lambda facts: facts.name):
        if facts.hold_problem:
            names_by_cause.setdefault(("packets", facts.hold_problem), []).append(facts.name)
            continue
        for network in sorted(networks.intersection(facts.unheld_networks)):
            cause = (f"packets on network {network}", facts.unheld_networks[network])
            names_by_cause.setdefault(cause, []).append(facts.name)

    for (packets, reason), names in names_by_cause.items():
        where = ", ".join(names)
        yield ProtectionGap(
            kind=GapKind.CALL,
            problem=f"{packets} that leave the project are not held on {where}: {reason}",
            fix=f"change that on {where}",
        )
