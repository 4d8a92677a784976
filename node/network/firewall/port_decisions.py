"""Judge all the published ports that the ingress serves: before a deploy, and on a running node. No I/O."""

from collections.abc import Container, Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from node.network.address_set import AddressSet
from node.network.firewall.closed_ports import HostPorts, restriction_fix
from node.network.firewall.known_restrictions import KnownRestrictions
from node.network.iptables.port_access import USER_CHAIN, HostFilter, PortAccess, filter_program, restricting_rules
from orca.errors import ConflictError
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.ingress.published_ports import ipv6_ports, loopback_relays_of, public_relays_of
from orca.model.nodes.facts import ClosedPort
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import PortSpec, RuntimeKind, ServiceSpec


class ServedPort(NamedTuple):
    """A published port on one IP version. `DOCKER-USER` concerns only that of a container."""

    service: ServiceId
    relay: RelayedPort
    version: int
    is_container: bool


class Decision(NamedTuple):
    """Whether a node may listen on a port, or None if it cannot tell yet, and why clients do not reach it there.

    It must refuse the `banned` clients itself. That is None unless the port is open to all others.
    """

    may_open: bool | None
    closed: ClosedPort | None
    banned: AddressSet | None = None


def served_ports(specs: Iterable[ServiceSpec]) -> list[ServedPort]:
    """Return the published ports that the ingress serves to other hosts, once for each IP version."""
    ports = []
    for spec in specs:
        if not spec.relayed_ports:
            continue
        on_ipv6 = ipv6_ports(spec)
        for relay in public_relays_of(spec):
            for version in (4, 6) if relay.listen in on_ipv6 else (4,):
                ports.append(ServedPort(spec.id, relay, version, spec.runtime is RuntimeKind.DOCKER))
    return ports


def loopback_decisions(specs: Iterable[ServiceSpec]) -> dict[ServedPort, Decision]:
    """Return the decisions about the ports on loopback. Their clients pass `INPUT`, just as they do with Docker."""
    decisions = {}
    for spec in specs:
        for relay in loopback_relays_of(spec):
            decisions[ServedPort(spec.id, relay, 4, is_container=False)] = Decision(may_open=True, closed=None)
    return decisions


def review_new_ports(
    ports: Sequence[ServedPort], hosts: Mapping[NodeId, HostFilter], version: int
) -> dict[NodeId, list[ClosedPort]]:
    """Return the `ports` that each host's firewall would close.

    Raises ConflictError if one would be open to more clients than Docker's, or ValueError for an unreadable rule.
    """
    restrictions = list(filter(None, map(restricting_rules, hosts.values())))
    access = PortAccess(list(hosts.values()), version, restrictions)
    for port in ports:
        if port.is_container and (opening := access.opening(port.relay)):
            raise ConflictError(
                f"{USER_CHAIN} on {opening.restricted_on} keeps clients such as {opening.client} from port "
                f"{port.relay.listen} of {display_name(port.service)}, but that chain does not apply to a port that "
                f"the ingress serves, and INPUT lets them in on {', '.join(opening.open_on)}; nothing was changed",
                hint=restriction_fix(port.relay.listen, version),
            )

    blocked = {}
    for node, host in hosts.items():
        firewall = HostPorts(host, restrictions, version)
        blocked[node] = [closed for port in ports if (closed := firewall.blocked(port.relay))]
    return blocked


def review_forwarded_ports(
    ports: Sequence[PortSpec], hosts: Mapping[NodeId, HostFilter], version: int
) -> dict[NodeId, list[ClosedPort]]:
    """Return those of Docker's `ports` that each host's firewall would close. Raises ValueError like the above."""
    blocked = {}
    for node, host in hosts.items():
        firewall = HostPorts(host, (), version)
        relays = ((RelayedPort(listen=port.host_port or 0, port=port.port), port.protocol.value) for port in ports)
        blocked[node] = [closed for relay, protocol in relays if (closed := firewall.blocked(relay, protocol))]
    return blocked


def decide_ports(
    ports: Sequence[ServedPort], own: Mapping[int, HostFilter], known: KnownRestrictions, nodes: Container[NodeId]
) -> dict[ServedPort, Decision]:
    """Decide about the `ports` of a node, which has its `own` rules for each IP version."""

    @cache
    def firewall(restrictions: tuple[HostFilter, ...], version: int) -> HostPorts:
        return HostPorts(own[version], restrictions, version)

    def decide(port: ServedPort) -> Decision:
        number = port.relay.listen
        restrictions = known.applying_to(number, port.version, nodes) if port.is_container else ()
        try:
            too_open = firewall(restrictions, port.version).too_open(port.relay)
            blocked = firewall(restrictions, port.version).blocked(port.relay)
            banned = firewall(restrictions, port.version).banned(port.relay)
        except ValueError as error:
            fix = f"look for that rule in `{filter_program(port.version)} -S`"
            unreadable = ClosedPort(port=number, reason=f"Orca cannot read a firewall rule: {error}", fix=fix)
            too_open = unreadable if restrictions else None
            blocked = None
            banned = AddressSet()

        if too_open is not None:
            return Decision(may_open=False, closed=too_open)
        if port.is_container and not known.is_complete:
            reason = "the other nodes have not reported their firewall rules yet"
            fix = "if that lasts, check the connections between the nodes with `orca doctor`"
            return Decision(may_open=None, closed=ClosedPort(port=number, reason=reason, fix=fix))
        return Decision(may_open=True, closed=blocked, banned=banned)

    return {port: decide(port) for port in ports}
