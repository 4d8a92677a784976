"""What the output of a replica waits for, and what is exempt from that. No I/O."""

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network

import msgspec
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.network.held_projects import holds_replies, is_cut_off, project_hold
from orca.model.failover.settings import WriteHold
from orca.model.failover.unheld_calls import ALL_CALLS, parse_callee
from orca.model.ids import ProjectName, ServiceId
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.service import Protocol, ServiceSpec

type Holds = tuple[WriteHold, ...]
"""A packet leaves once all of these have confirmed. Without any, it is dropped."""
type ResolvedNames = Mapping[tuple[ServiceId, str], Sequence[str]]
"""The addresses that a name has for a service."""


class Exemptions(msgspec.Struct, frozen=True, kw_only=True):
    """What a user lets pass. `callees` are ranges of addresses, each at one port or at any.

    A datagram counts as a reply if it comes from one of the `udp_ports`, and otherwise as a call.
    """

    has_all_calls: bool = False
    callees: tuple[tuple[IPv4Network | IPv6Network, int | None], ...] = ()
    has_all_replies: bool = False
    published_tcp_ports: tuple[int, ...] = ()
    unheld_udp_ports: tuple[int, ...] = ()
    udp_ports: tuple[int, ...] = ()


class Sender(msgspec.Struct, frozen=True, kw_only=True):
    """The rule for the packets with which a replica leaves its `project`."""

    project: ProjectName
    holds: Holds = ()
    exemptions: Exemptions = Exemptions()


def sender_of(state: ClusterState, spec: ServiceSpec, names: ResolvedNames) -> Sender | None:
    """Return the rule for a replica that starts now; None if all of its packets pass."""
    if is_cut_off(state, spec.project):
        return Sender(project=spec.project)

    # The project decides, not the service: a worker without volumes announces what the database has stored.
    hold = project_hold(state, spec.project)
    if hold is None or replicates_itself(spec):
        return None

    exemptions = _exemptions(spec, names)
    if exemptions.has_all_calls and exemptions.has_all_replies:
        return None  # including the packets that are neither, such as those of ICMP
    return Sender(project=spec.project, holds=(replace(hold, service=spec.id),), exemptions=exemptions)


def exempt_names(spec: ServiceSpec) -> list[str]:
    """Return the host names among the exempt destinations of a service."""
    callees = filter(None, map(parse_callee, spec.ingress.unheld_calls))
    return [callee.host for callee in callees if isinstance(callee.host, str)]


def _exemptions(spec: ServiceSpec, names: ResolvedNames) -> Exemptions:
    callees = []
    for callee in filter(None, map(parse_callee, spec.ingress.unheld_calls)):
        if isinstance(callee.host, str):
            callees += [(ip_network(address), callee.port) for address in names.get((spec.id, callee.host), ())]
        else:
            callees.append((callee.host, callee.port))

    udp_ports = {port.port for port in spec.ports if port.protocol is Protocol.UDP}
    udp_ports.update(relayed.port for relayed in spec.ingress.udp)
    unheld = spec.ingress.unheld_ports
    unheld_udp_ports = {port.port for port in spec.ports if port.protocol is Protocol.UDP and port.host_port in unheld}
    unheld_udp_ports.update(relayed.port for relayed in spec.ingress.udp if relayed.listen in unheld)

    return Exemptions(
        has_all_calls=ALL_CALLS in spec.ingress.unheld_calls,
        callees=tuple(callees),
        has_all_replies=not holds_replies(spec),
        published_tcp_ports=unheld,
        unheld_udp_ports=tuple(sorted(unheld_udp_ports if holds_replies(spec) else udp_ports)),
        udp_ports=tuple(sorted(udp_ports)),
    )
