"""`allowed_hosts`: the destinations outside the cluster that a Wasm service may connect to. No I/O.

A name, `*.DOMAIN` or `*` allows only public addresses, because the owner of a name chooses what it resolves to.
Any other address must be listed itself, and one on loopback together with its port.
"""

import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

import msgspec

Address = IPv4Address | IPv6Address
FORMS: Final = '"api.example.com", "*.example.com:443", "*", "10.0.0.5:5432", "10.0.0.0/8" or "[fd00::/8]:443"'
_ENTRY: Final = re.compile(r"(?:\[([^\[\]]+)\]|([^:\[\]]+))(?::([0-9]{1,5}))?")
_NAME: Final = re.compile(r"\*|(\*\.)?([a-z0-9_-]{1,63}\.){0,126}[a-z][a-z0-9_-]{0,62}")
_NAT64: Final = IPv6Network("64:ff9b::/96")


class Rule(msgspec.Struct, frozen=True, kw_only=True):
    """One entry: a name pattern or a network, on one port or any."""

    name: str = ""
    network: IPv4Network | IPv6Network | None = None
    port: int | None = None

    def matches_name(self, name: str) -> bool:
        """Return whether the pattern covers `name`; `*` also covers the empty name of a literal address."""
        name = name.lower().removesuffix(".")
        return name.endswith(self.name[1:]) if self.name.startswith("*") else bool(name) and name == self.name

    def covers(self, address: Address, port: int, name: str) -> bool:
        """Return whether the entry names this destination, by its address or by the name that resolved to it."""
        is_host = self.matches_name(name) if self.network is None else address in self.network
        return is_host and self.port in (None, port)


def parse_rule(entry: str) -> Rule:
    """Parse one entry. Raises ValueError with the reason."""
    if "://" in entry:
        raise ValueError("it must not have a scheme")
    match = _ENTRY.fullmatch(entry.lower())
    if match is None:
        raise ValueError("it is not HOST or HOST:PORT, with an IPv6 address in brackets")
    port = None if match[3] is None else int(match[3])
    if port is not None and not 0 < port < 65536:
        raise ValueError("the port is not between 1 and 65535")
    if match[2] and _NAME.fullmatch(match[2]):
        return Rule(name=match[2], port=port)
    try:
        network = ip_network(match[1] or match[2])
    except ValueError:
        raise ValueError("the host is not a name, an address or a network") from None
    if network.is_loopback and port is None:
        raise ValueError("a loopback address needs a port")
    return Rule(network=network, port=port)


def canonical_address(address: Address) -> Address:
    """Return the IPv4 address behind an IPv4-mapped one, and any other unchanged."""
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def embedded_address(address: Address) -> Address:
    """Return the address at which a packet ends up: without a scope, and as IPv4 if it is mapped or translated."""
    if address in _NAT64:
        return IPv4Address(address.packed[12:])
    return canonical_address(ip_address(address.packed))


def is_public(address: Address) -> bool:
    """Return whether `address` is a unicast address on the internet."""
    if isinstance(address, IPv6Address):
        if address in _NAT64:
            return is_public(IPv4Address(address.packed[12:]))
        if address.is_reserved or address.is_site_local or address.sixtofour is not None:
            return False
    return address.is_global and not address.is_multicast


def private_entries(entries: Iterable[str]) -> list[str]:
    """Return the entries that may reach the host, other projects' containers or the local network."""
    found = []
    for entry in entries:
        try:
            network = parse_rule(entry).network
        except ValueError:
            continue  # validation reports it
        if network is not None and not (network.num_addresses == 1 and is_public(network.network_address)):
            found.append(entry)
    return found


class AllowedHosts:
    """The policy of one service."""

    def __init__(self, entries: Iterable[str]) -> None:
        self._rules = [parse_rule(entry) for entry in entries]

    def may_resolve(self, name: str) -> bool:
        """Return whether `name` could resolve to an allowed address."""
        return any(rule.network is not None or rule.matches_name(name) for rule in self._rules)

    def objection(self, address: Address, port: int, name: str) -> str:
        """Return why a connection is denied, or an empty string. `name` resolved to `address`, or is empty."""
        address = canonical_address(address)
        if address.is_unspecified or address.is_multicast or not port:
            return "it is not the address of one host"
        rules = [rule for rule in self._rules if rule.port in (None, port)]
        networks = [rule.network for rule in rules if rule.network is not None and address in rule.network]
        if any(network.is_loopback or not address.is_loopback for network in networks):
            return ""
        if not is_public(address):
            return "the address is not public, so allowed_hosts must list the address itself"
        return "" if any(rule.matches_name(name) for rule in rules) else "it is not in allowed_hosts"
