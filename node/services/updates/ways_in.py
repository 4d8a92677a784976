"""Find the ways into a project that an update cannot shut. A write that came that way could be undone. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from consensus.scheduler.failover.service_gaps import OPT_IN, relay_obstacle
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.host_ties import uses_engine_socket
from orca.model.ids import NodeId, display_name
from orca.model.ingress.published_ports import describe_ports, has_opted_out, loopback_hosts
from orca.model.network.shared_networks import NetworkMembers, network_members, shared_networks
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.connectivity import definition_of, is_isolated, joined_namespaces, network_of
from orca.model.spec.service import PortSpec, Protocol, ServiceSpec

_USE_INGRESS: Final = "let clients use a route or a published port"
_NO_WAY_IN: Final = f"Orca sees no way in for clients, so it cannot make them wait; {_USE_INGRESS}"


def shutting_obstacles(
    state: ClusterState, nodes: Mapping[NodeId, NodeFacts], specs: Sequence[ServiceSpec]
) -> list[str]:
    """Return each way into the project of `specs` on which clients would not wait, with what to do about it."""
    projects = {spec.project for spec in specs}
    outsiders = network_members(
        record.spec for record in state.services.values() if record.spec.project not in projects
    )

    obstacles: list[str] = []
    for spec in specs:
        obstacles += _port_obstacles(spec, nodes)
        obstacles += _network_obstacles(spec, outsiders)
        if spec.ingress.tunnel:
            obstacles.append(f"{spec.name} is a connector that brings clients past the ingress; {_USE_INGRESS}")
        if uses_engine_socket(spec):
            obstacles.append(f"{spec.name} can start containers through the Docker socket; remove the socket's mount")

    # Such a project fetches its work from somewhere, and would acknowledge it there.
    if not obstacles and not any(map(_is_behind_ingress, specs)):
        return [_NO_WAY_IN]
    return obstacles


def _is_behind_ingress(spec: ServiceSpec) -> bool:
    return bool(spec.ingress.tcp or spec.relayed_ports) or any(route.redirect is None for route in spec.routes)


def _port_obstacles(spec: ServiceSpec, nodes: Mapping[NodeId, NodeFacts]) -> Iterator[str]:
    udp_ports = [relayed.listen for relayed in spec.ingress.udp]
    tcp_ports_by_fix: dict[str, list[int]] = {}
    for port in spec.ports:
        if port.host_port is None or is_isolated(spec) or spec.is_relayed(port):
            continue
        if port.protocol is Protocol.UDP:
            udp_ports.append(port.host_port)
        else:
            fix = OPT_IN if has_opted_out(spec, port.host_port) else _publishing_fix(spec, port, nodes)
            tcp_ports_by_fix.setdefault(fix, []).append(port.host_port)

    if udp_ports:
        yield f"clients of {spec.name} cannot wait on UDP {describe_ports(udp_ports)}; let them use TCP instead"
    for fix, numbers in tcp_ports_by_fix.items():
        yield f"clients reach {describe_ports(numbers)} of {spec.name} without passing the ingress; {fix}"


def _publishing_fix(spec: ServiceSpec, port: PortSpec, nodes: Mapping[NodeId, NodeFacts]) -> str:
    if fix := relay_obstacle(spec, port):
        return fix
    if rootless := sorted(facts.name for facts in nodes.values() if facts.owner_uid and not facts.is_witness):
        return f"use a route or `ingress.tcp`, because Orca does not run as root on {', '.join(rootless)}"
    if spec.failover is None:
        return "set `history` and `updates: notify`, and deploy once without a rehearsal"
    if spec.updates is None:
        return "set `updates: notify`, and deploy once without a rehearsal"
    if loopback_hosts(spec, port.host_port):
        return f"run `orca stop {display_name(spec.id)}`, and then deploy once without a rehearsal"
    return "deploy once without a rehearsal, when every node leaves the port free"


def _network_obstacles(spec: ServiceSpec, outsiders: NetworkMembers) -> Iterator[str]:
    mode = network_of(spec).mode
    if mode not in {"", "none"} and "network" not in joined_namespaces(spec):
        yield f"clients reach {spec.name} directly with `network_mode: {mode}`; remove that, and {_USE_INGRESS}"

    shared = shared_networks(spec, outsiders).values()
    for network in spec.networks:
        if network in shared or definition_of(spec, network).driver in {"macvlan", "ipvlan"}:
            yield (
                f"callers outside the project can reach {spec.name} on network {network}; keep to bridge networks "
                f"of its own that have no `name`, and {_USE_INGRESS}"
            )
