"""Decide which addresses a node may connect to on behalf of a project. No I/O.

A node connects from its host's network, behind the firewall, and often returns what it receives. A project may
therefore reach through it only what anyone on the internet can reach, and what an admin has allowed.
"""

import enum
from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Final

from orca.model.network.allowed_hosts import Address, Rule, embedded_address, is_public

_PLATFORM: Final = (IPv4Network("168.63.129.16/32"), IPv4Network("192.0.0.0/24"))
"""Clouds serve their hosts here, although Python counts all or some of these addresses as global."""


class Route(enum.Enum):
    """Where the kernel would deliver a packet."""

    LOCAL = enum.auto()
    CONTAINER = enum.auto()
    OUTSIDE = enum.auto()


@dataclass(frozen=True, kw_only=True)
class EgressPolicy:
    """`nodes` are the addresses of all nodes, and `ranges` those of the cluster's containers.

    `ingress_ports` are open to everyone anyway. `allowed` are the admin's exceptions, which never cover
    `control_ports` of a node.
    """

    nodes: Collection[Address] = ()
    ranges: Collection[IPv4Network] = ()
    ingress_ports: Collection[int] = ()
    control_ports: Collection[int] = ()
    allowed: Collection[Rule] = ()

    def objection(self, address: Address, port: int, name: str, route: Route) -> str:
        """Return why a connection to `address`, which `name` resolved to, is denied; empty if it is allowed."""
        host = embedded_address(address)
        if host.is_unspecified or host.is_multicast:
            return "it is not the address of one host"
        is_node = route is Route.LOCAL or host.is_loopback or host in self.nodes
        if is_node and port in self.control_ports:
            return "it is a port of the node's daemon"
        if any(rule.covers(host, port, name) for rule in self.allowed):
            return ""
        if route is Route.CONTAINER or any(host in one for one in self.ranges):
            return "the address belongs to a container network"
        if not is_public(host) or any(host in one for one in _PLATFORM):
            return "the address is not public"
        return "the address belongs to a node" if is_node and port not in self.ingress_ports else ""
