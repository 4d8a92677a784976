"""Which of a service's published ports the ingress can serve, and which of those wait for a standby."""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from orca.model.network.allowed_hosts import canonical_address
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import is_isolated
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import PortSpec, Protocol, RuntimeKind, ServiceSpec

WEB_PORTS: Final = {"http": 80, "https": 443}
"""The ports that the ingress shares with a service that publishes them."""
_PORTS_SHOWN: Final = 10
_EVERY_ADDRESS: Final = frozenset({"0.0.0.0", "::"})  # noqa: S104


def is_on_every_address(port: PortSpec) -> bool:
    """Return whether a published port is open on all addresses of a host."""
    return port.host_ip.strip("[]") in _EVERY_ADDRESS


def is_on_every_node(spec: ServiceSpec, port: PortSpec) -> bool:
    """Return whether a published port responds on every node, wherever its replica runs."""
    return spec.is_relayed(port) and is_on_every_address(port)


def forwarded_ports(spec: ServiceSpec) -> tuple[PortSpec, ...]:
    """Return the ports that Docker forwards from other hosts. The daemon itself listens for a Wasm service."""
    published = (port for port in spec.ports if port.host_port is not None and not spec.is_relayed(port))
    return tuple(port for port in published if spec.runtime is RuntimeKind.DOCKER and not _is_on_loopback(port))


def _is_on_loopback(port: PortSpec) -> bool:
    try:
        return canonical_address(ip_address(port.host_ip.strip("[]"))).is_loopback
    except ValueError:
        return False  # `apply` must accept any spec


def loopback_hosts(spec: ServiceSpec, listen: int | None) -> tuple[str, ...]:
    """Return the addresses of the published TCP port `listen` if all are on loopback, and otherwise none."""
    hosts = set()
    for port in spec.ports:
        if port.host_port != listen or port.protocol is not Protocol.TCP:
            continue
        try:
            address = canonical_address(ip_address(port.host_ip.strip("[]")))
        except ValueError:
            return ()  # `apply` must accept any spec
        if not address.is_loopback:
            return ()
        hosts.add(str(address))
    return tuple(sorted(hosts))


def can_relay(spec: ServiceSpec, port: PortSpec) -> bool:
    """Return whether the ingress could serve a published port without opening it to more clients than Docker does."""
    if port.protocol is not Protocol.TCP or spec.schedule is not None or is_isolated(spec):
        return False
    bindings = [other for other in spec.ports if (other.host_port, other.protocol) == (port.host_port, port.protocol)]
    if any(binding.port != port.port for binding in bindings):
        return False
    if loopback_hosts(spec, port.host_port):
        return True

    # Otherwise the ingress always listens on IPv4.
    has_ipv4 = any(":" not in binding.host_ip for binding in bindings)
    return has_ipv4 and all(map(is_on_every_address, bindings))


def has_opted_out(spec: ServiceSpec, listen: int) -> bool:
    """Return whether the user has turned holding off for the published or forwarded port `listen`."""
    return spec.ingress.rules.hold == () or listen in spec.ingress.unheld_ports


def wants_relay(spec: ServiceSpec, listen: int) -> bool:
    """Return whether the ingress should serve a published port, so that it can wait for a standby or an update.

    The clients of a global service want the replica on the node that they chose. A replicated database has its own
    standbys.
    """
    has_to_wait = spec.fails_over or (spec.failover is not None and spec.updates is not None)
    return has_to_wait and not (has_opted_out(spec, listen) or spec.is_global or replicates_itself(spec))


def relays_of(spec: ServiceSpec) -> tuple[RelayedPort, ...]:
    """Return the published ports that the ingress serves."""
    targets = {port.host_port: port.port for port in spec.ports if spec.is_relayed(port)}
    return tuple(RelayedPort(listen=number, port=targets[number]) for number in spec.relayed_ports if number in targets)


def public_relays_of(spec: ServiceSpec) -> tuple[RelayedPort, ...]:
    """Return the published ports that the ingress serves on all addresses of every node."""
    return tuple(relay for relay in relays_of(spec) if not loopback_hosts(spec, relay.listen))


def loopback_relays_of(spec: ServiceSpec) -> tuple[RelayedPort, ...]:
    """Return the published ports that the ingress serves only on loopback, and only where a replica is."""
    return tuple(relay for relay in relays_of(spec) if loopback_hosts(spec, relay.listen))


def ipv6_ports(spec: ServiceSpec) -> tuple[int, ...]:
    """Return the published ports that the ingress serves on IPv6 too.

    Orca gives Docker the address `0.0.0.0` for a port that names none, so Docker's port needs `[::]` for IPv6 as well.
    """
    on_ipv6 = {port.host_port for port in spec.ports if spec.is_relayed(port) and ":" in port.host_ip}
    return tuple(number for number in spec.relayed_ports if number in on_ipv6)


def describe_ports(numbers: Iterable[int]) -> str:
    """Return `port 80` or `ports 80, 443`. Of a long list, only the first are named."""
    distinct = sorted(set(numbers))
    listed = ", ".join(map(str, distinct[:_PORTS_SHOWN]))
    more = f" and {len(distinct) - _PORTS_SHOWN} more" if len(distinct) > _PORTS_SHOWN else ""
    return f"port {listed}" if len(distinct) == 1 else f"ports {listed}{more}"
