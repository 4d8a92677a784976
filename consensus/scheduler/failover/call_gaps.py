"""Find the calls from other projects and from tunnels whose replies are not held. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from consensus.scheduler.failover.service_gaps import DEPLOY_AGAIN, TURN_ON
from consensus.state.cluster import ClusterState
from orca.model.connectivity import definition_of, joined_namespaces, network_id, network_of
from orca.model.held_calls import acts_as_tunnel, needs_held_calls, network_members, open_networks, wants_held_calls
from orca.model.ids import NodeId
from orca.model.job_derivation import is_run
from orca.model.node import NodeFacts
from orca.model.protection import GapKind, ProtectionGap
from orca.model.spec import RuntimeKind, ServiceSpec

_NO_WAY_IN: Final = ProtectionGap(
    kind=GapKind.WAY_IN,
    problem="Orca sees no way in for clients, so no reply waits for a standby",
    fix="add a route or a published port, or set `ingress.tunnel: true` on the service that brings clients in",
)


class CallGaps:
    """Checks the projects in `state` against what the live `nodes` report."""

    def __init__(self, state: ClusterState, nodes: Mapping[NodeId, NodeFacts]) -> None:
        self._state = state
        self._nodes = nodes
        self._members = network_members(record.spec for record in state.services.values())

    def of_project(self, specs: Sequence[ServiceSpec]) -> Iterator[ProtectionGap]:
        """Yield the gaps of the project that consists of `specs`."""
        specs = [spec for spec in specs if not is_run(spec)]
        tunnels = [spec for spec in specs if spec.is_tunnel or acts_as_tunnel(spec)]
        for tunnel in tunnels:
            yield from _tunnel_gaps(tunnel, [spec for spec in specs if spec not in tunnels])

        for spec in filter(needs_held_calls, specs):
            for identity, network in open_networks(spec, self._members).items():
                problem = f"the replies of {spec.name} to clients on network {identity} are not held"
                if fix := _spec_fix(spec, network):
                    yield ProtectionGap(kind=GapKind.CALL, problem=problem, fix=fix)
                elif spec.runtime is RuntimeKind.DOCKER:  # no call reaches a WebAssembly guest without passing Orca
                    for node, reason in self._node_obstacles(spec, identity):
                        fix = f"change that on {node}, or use a route or a published port instead"
                        yield ProtectionGap(kind=GapKind.CALL, problem=f"{problem} on {node}: {reason}", fix=fix)

        yield from self._private_network_gaps([spec for spec in specs if wants_held_calls(spec)])

        # Each way in that is not held has a gap of its own.
        if not any(self._has_way_in(spec) for spec in specs):
            yield _NO_WAY_IN

    def _private_network_gaps(self, specs: Sequence[ServiceSpec]) -> Iterator[ProtectionGap]:
        """No call is held on a network that only the project should use, but anyone can attach a container to it."""
        private = {network_id(spec, network) for spec in specs for network in spec.networks}
        private.difference_update(identity for spec in specs for identity in open_networks(spec, self._members))
        for facts in self._nodes.values():
            for identity in sorted(private.intersection(facts.unheld_networks)):
                reason = facts.unheld_networks[identity]
                yield ProtectionGap(
                    kind=GapKind.CALL,
                    problem=f"the replies on network {identity} are not held on {facts.name}: {reason}",
                    fix="give the network a `name` of its own, and attach the container to that network instead",
                )

    def _has_way_in(self, spec: ServiceSpec) -> bool:
        has_route = any(route.redirect is None for route in spec.routes)
        has_port = any(port.host_port is not None for port in spec.ports)
        if has_route or has_port or spec.ingress.tcp or spec.ingress.udp or network_of(spec).mode == "host":
            return True
        if acts_as_tunnel(spec) and not spec.is_tunnel:
            return True
        return not spec.is_tunnel and bool(open_networks(spec, self._members))

    def _node_obstacles(self, spec: ServiceSpec, network: str) -> Iterator[tuple[str, str]]:
        """Yield each node that is on `network` or may take over, but cannot redirect calls, with its reason."""
        state = self._state
        group = state.failover.get(spec.project)
        for node, facts in self._nodes.items():
            reason = facts.hold_problem or facts.unheld_networks.get(network)
            if not reason:
                continue

            services = {allocation.service for allocation in state.allocation_table.of_node(node).values()}
            is_on_network = any(member.id in services for member in self._members[network])
            if is_on_network or (group is not None and node in group.members):
                yield facts.name, reason


def _tunnel_gaps(tunnel: ServiceSpec, apps: Sequence[ServiceSpec]) -> Iterator[ProtectionGap]:
    """The rules see only the calls that cross the bridge of a network."""
    problem = f"the replies through the connector {tunnel.name} are not held"
    shares_namespace = _namespace_of(tunnel) in map(_namespace_of, apps)
    if shares_namespace or network_of(tunnel).mode in {"host", "bridge"}:
        yield ProtectionGap(
            kind=GapKind.CALL,
            problem=f"{problem}, because it shares the network of {'an app' if shares_namespace else 'its host'}",
            fix="remove `network_mode`, and let the connector call the app by its service name",
        )
    elif not tunnel.is_tunnel:
        yield ProtectionGap(kind=GapKind.CALL, problem=problem, fix=DEPLOY_AGAIN)


def _namespace_of(spec: ServiceSpec) -> str:
    return joined_namespaces(spec).get("network", spec.name)


def _spec_fix(spec: ServiceSpec, network: str) -> str:
    if not spec.fails_over:
        return TURN_ON
    if not wants_held_calls(spec):
        return "do not set `ingress.hold` to false"
    if definition_of(spec, network).enable_ipv6:
        return "create the network again without `enable_ipv6`, because only IPv4 is held"
    return "" if spec.holds_calls else DEPLOY_AGAIN
