"""Describe managed DNS and floating IPs for the API, the doctor and alerts. No I/O."""

from collections.abc import Iterator, Mapping
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.managed_domains import routed_domains
from consensus.state.records.public_address import DomainStatus
from node.core.ingress.public_address.eligibility import Rank, candidates
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.ingress.public_address import (
    FloatingIpView,
    ManagedDomainView,
    PublicAddressReply,
    PublicNodeView,
    ZoneView,
)
from orca.model.monitoring.doctor import Finding
from orca.model.nodes.facts import NodeFacts
from orca.model.observation import Observation

ADDRESS_FIX: Final = "set public.addresses in cluster.toml, or add the zone with --allow-private"
EXTRA_FIX: Final = "run `orca upgrade`, or install Orca with its `dns` extra and reload the node"
_NO_CANDIDATE: Final = (
    "no node can hold it: that needs root, an ingress on all addresses, and an interface on its network, --interface "
    "or public.floating_ip_command"
)
Nodes = Mapping[NodeId, NodeFacts]


def address_reply(state: ClusterState, nodes: Nodes, observation: Observation) -> PublicAddressReply:
    """Describe all zones, domains, floating IPs and nodes."""
    return PublicAddressReply(
        observation=observation,
        zones=tuple(
            ZoneView(
                zone=name, provider=one.provider, ttl_s=one.ttl_s, allow_private=one.allow_private, problem=one.failure
            )
            for name, one in sorted(state.dns_zones.items())
        ),
        domains=tuple(_domains(state)),
        floating_ips=tuple(_floating_ips(state, nodes)),
        nodes=tuple(sorted(_nodes(state, nodes), key=lambda one: one.name)),
    )


def address_findings(state: ClusterState, nodes: Nodes) -> Iterator[Finding]:
    """Yield an error for each zone or floating IP that fails, and a warning for each domain or node left out."""

    def finding(severity: Severity, subject: str, message: str, fix: str) -> Finding:
        return Finding(severity=severity, subject=subject, message=message, mend=fix)

    for name, zone in sorted(state.dns_zones.items()):
        if zone.failure:
            fix = f"check the provider, or replace the credentials with `orca address zone add {name}`"
            yield finding(Severity.ERROR, f"zone {name}", f"cannot be updated: {zone.failure}", fix)
        for domain, status in zone.domains.items():
            if status.problem:
                severity = Severity.ERROR if status.is_owned else Severity.WARNING
                yield finding(severity, f"domain {domain}", status.problem, status.fix)
    for one in _floating_ips(state, nodes):
        if one.problem or not one.holder:
            yield finding(Severity.ERROR, f"floating IP {one.address}", one.problem or "has no holder", "orca address")
    for node, record in state.nodes.items() if state.dns_zones else ():
        facts = nodes[node].ingress if node in nodes else None
        if facts is not None and not facts.has_dns_extra and record.role is NodeRole.MEMBER:
            yield finding(Severity.WARNING, record.name, "could not update DNS as the leader", EXTRA_FIX)
        if facts is not None and not record.is_witness and (problem := facts.listen_problem or facts.route_problem):
            yield finding(Severity.WARNING, record.name, f"is left out of DNS: {problem}", "orca address")


def address_failures(state: ClusterState, nodes: Nodes) -> int | None:
    """Count the errors, or return None if no address is managed."""
    if not (state.dns_zones or state.floating_ips):
        return None
    return sum(one.severity is Severity.ERROR for one in address_findings(state, nodes))


def _domains(state: ClusterState) -> Iterator[ManagedDomainView]:
    for name, zone in sorted(state.dns_zones.items()):
        for domain in routed_domains(state, zone):
            status = zone.domains.get(domain, DomainStatus())
            yield ManagedDomainView(
                domain=domain,
                zone=name,
                addresses=status.addresses,
                is_owned=status.is_owned,
                is_pending=domain not in zone.domains or zone.reported_version != zone.version,
                problem=status.problem,
                fix=status.fix,
            )


def _floating_ips(state: ClusterState, nodes: Nodes) -> Iterator[FloatingIpView]:
    facts = {state.nodes[node].name: one.facts for node, one in candidates(state, nodes).items()}
    for address, record in sorted(state.floating_ips.items()):
        able = sorted(name for name, one in facts.items() if address in one.floating)
        problems = [f"{name}: {text}" for name in able if (text := facts[name].floating_problems.get(address))]
        yield FloatingIpView(
            address=address,
            interface=record.interface,
            holder=next((name for name in able if address in facts[name].floating_held), ""),
            candidates=tuple(able),
            problem="; ".join(problems[:3]) if able else _NO_CANDIDATE,
        )


def _nodes(state: ClusterState, nodes: Nodes) -> Iterator[PublicNodeView]:
    found, allow_private = candidates(state, nodes), any(one.allow_private for one in state.dns_zones.values())
    for node, record in state.nodes.items():
        if record.is_witness:
            continue
        if (one := found.get(node)) is None:
            facts = nodes[node].ingress if node in nodes else None
            yield PublicNodeView(name=record.name, problem="down" if facts is None else facts.listen_problem)
            continue
        addresses = one.addresses(allow_private=allow_private)
        problem = one.facts.route_problem or ("" if one.rank is Rank.HEALTHY else one.rank.name.lower())
        if state.dns_zones and not addresses:
            problem = problem or f"no public address; {ADDRESS_FIX}"
        yield PublicNodeView(name=record.name, addresses=addresses, problem=problem)
