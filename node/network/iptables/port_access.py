"""Work out from the hosts' filter rules whether the ingress would admit a client that Docker's port keeps out. No I/O.

A connection to a port that Docker publishes passes the chain `DOCKER-USER` of one host. If the ingress serves it,
it passes `INPUT` instead, and on every node. This module follows a connection's first packet through both chains.

It does so for all clients at once. The rules cut the address space into ranges whose clients fare alike, and a set of
ranges is an integer with one bit for each. A condition that the listing does not decide, such as being in an ipset,
is tried as true and as false, with the same value wherever it appears.
"""

import shlex
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from ipaddress import IPv4Address, IPv6Address, ip_network
from itertools import product
from typing import Final, NamedTuple

import msgspec

from node.network.address_set import AddressSet
from orca.model.spec.ingress import RelayedPort

USER_CHAIN: Final = "DOCKER-USER"
ANY_INTERFACE: Final = "?"
BLOCKING: Final = frozenset({"DROP", "REJECT", "NFQUEUE"})
_NOT_CONDITIONS: Final = frozenset({"-m", "--comment"})


class Condition(NamedTuple):
    """A match of a rule, such as `! -s 192.0.2.0/24`."""

    option: str
    value: str
    is_negated: bool

    @property
    def text(self) -> str:
        """The match without its negation."""
        return f"{self.option} {self.value}"


class Rule(NamedTuple):
    """Sends the packets that meet all `conditions` to `target`, a verdict or a chain."""

    conditions: tuple[Condition, ...]
    target: str
    is_goto: bool


class InputChain(NamedTuple):
    """A chain that incoming packets enter, with the `rules` of its whole `table`. iptables' table has no name here."""

    table: str
    name: str
    drops: bool
    rules: dict[str, list[Rule]]


class HostFilter(msgspec.Struct, frozen=True, kw_only=True):
    """A node's filter table for one IP version, as `iptables -S` lists it.

    Clients arrive on the `interfaces`, of which the first has the default route. Containers have their addresses in the
    `container_networks`. A client must also pass the `native_chains` of nftables.
    """

    name: str
    listing: str
    interfaces: tuple[str, ...]
    container_networks: tuple[str, ...] = ()
    native_chains: tuple[InputChain, ...] = ()


class Opening(NamedTuple):
    """`DOCKER-USER` on the node `restricted_on` keeps `client` out, but `INPUT` on the nodes `open_on` does not."""

    client: str
    restricted_on: str
    open_on: tuple[str, ...]


class Table:
    """The parsed rules of a host."""

    def __init__(self, host: HostFilter) -> None:
        self.host = host
        self.drops_input = "-P INPUT DROP" in host.listing.splitlines()
        self.chains: dict[str, list[Rule]] = {}
        for line in host.listing.splitlines():
            if line.startswith("-A "):
                _, chain, *words = shlex.split(line)
                self.chains.setdefault(chain, []).append(_parse_rule(words))

    def rules_from(self, chain: str) -> Iterator[Rule]:
        """Yield the rules of `chain` and of the chains that it leads to. The kernel allows no loops."""
        rules = self.chains.get(chain, [])
        yield from rules
        for target in dict.fromkeys(rule.target for rule in rules):
            yield from self.rules_from(target)

    def source_networks(self) -> Iterator[str]:
        """Yield the networks by which the rules tell clients apart."""
        yield from self.host.container_networks
        for rule in (*self.rules_from(USER_CHAIN), *self.rules_from("INPUT")):
            yield from (condition.value for condition in rule.conditions if condition.option == "-s")


class _Clients:
    """The ranges into which some networks cut the address space."""

    def __init__(self, networks: Iterable[str], version: int) -> None:
        self._address = IPv4Address if version == 4 else IPv6Address
        end = 2 ** self._address(0).max_prefixlen
        self._starts = sorted({0, *(bound for network in networks for bound in _bounds(network))} - {end})
        self._end = end
        self.all = (1 << len(self._starts)) - 1

    def within(self, network: str) -> int:
        first, end = (bisect_left(self._starts, bound) for bound in _bounds(network))
        return (1 << end) - (1 << first)

    def as_minority(self, ranges: int) -> AddressSet | None:
        """Return the addresses of `ranges`; None if those are most of all addresses."""
        bounds: list[int] = []
        for index, start in enumerate([*self._starts, self._end]):
            if ranges >> index & 1 != len(bounds) % 2:
                bounds.append(start)

        if sum(bounds[1::2]) - sum(bounds[::2]) > self._end // 2:
            return None
        return AddressSet(tuple(self._address(bound).packed for bound in bounds if bound < self._end))

    def example(self, ranges: int) -> str:
        return str(self._address(self._starts[ranges.bit_length() - 1]))


class Packet(NamedTuple):
    """The first packet of a connection to `port`, from any client. Docker has translated it if `is_forwarded`."""

    host: HostFilter
    port: RelayedPort
    interface: str
    is_forwarded: bool
    protocol: str = "tcp"

    def decide(self, option: str, value: str) -> bool | None:  # noqa: PLR0911 - one for each kind of condition
        """Return whether the packet meets a condition; None if that depends on more than is known."""
        host = self.host
        match option:
            case "-p":
                return not {self.protocol, "all"}.isdisjoint(value.split(","))
            case "-i":
                return any(fnmatchcase(self.interface, name.replace("+", "*")) for name in value.split(","))
            case "-o" if value in host.interfaces:
                return False
            case "-d" if self.is_forwarded:
                may_be_container = any(ip_network(value).overlaps(ip_network(own)) for own in host.container_networks)
                return None if may_be_container else False
            case "--dport" | "--dports":
                return _has_port(value, self.port.port if self.is_forwarded else self.port.listen)
            case "--ctorigdstport":
                return _has_port(value, self.port.listen)
            case "--ctstate" | "--state":
                return "NEW" in value or (self.is_forwarded and "DNAT" in value)
            case "--ctdir":
                return value == "ORIGINAL"
            case "--tcp-flags":
                examined, required = value.split()
                return required == ("SYN" if "SYN" in examined else "NONE")
            case "--dst-type":
                return ("UNICAST" if self.is_forwarded else "LOCAL") in value
            case _:
                return None


class _Walk(NamedTuple):
    """Follows the first packets of all clients through a table. Docker has translated them if `is_forwarded`.

    Of the conditions that the listing does not decide, the `assumed` ones hold.
    """

    table: Table
    clients: _Clients
    port: RelayedPort
    interface: str
    is_forwarded: bool
    assumed: frozenset[str]

    @property
    def _first_chain(self) -> str:
        return USER_CHAIN if self.is_forwarded else "INPUT"

    def assumptions(self) -> Iterator[frozenset[str]]:
        """Yield, for each rule, the undecided conditions that make it match, and then all its undecided ones."""
        for rule in self.table.rules_from(self._first_chain):
            needed = [condition for condition in rule.conditions if condition.option != "-s"]
            undecided = [condition for condition in needed if self._decide(condition.option, condition.value) is None]
            yield frozenset(condition.text for condition in undecided if not condition.is_negated)
            yield frozenset(condition.text for condition in undecided)

    def blocked(self) -> int:
        """Return the clients that do not get through."""
        outside = self.clients.all
        if self.is_forwarded:
            for network in self.table.host.container_networks:
                outside &= ~self.clients.within(network)

        blocked, returned = self._follow(self._first_chain, outside)
        if not self.is_forwarded and self.table.drops_input:
            blocked |= returned
        return blocked

    def _follow(self, chain: str, pending: int) -> tuple[int, int]:
        """Return which of the `pending` clients `chain` blocks, and which return from it. The rest are accepted."""
        blocked = returned = 0
        for rule in self.table.chains.get(chain, ()):
            matched = pending
            for condition in rule.conditions:
                if matched:
                    meeting = self._meeting(condition)
                    matched &= ~meeting if condition.is_negated else meeting
            pending &= ~matched

            if rule.target in BLOCKING:
                blocked |= matched
            elif rule.target == "RETURN":
                returned |= matched
            elif rule.target != "ACCEPT" and matched:  # a target such as LOG acts like an empty chain
                blocked_there, back = self._follow(rule.target, matched)
                blocked |= blocked_there
                if rule.is_goto:
                    returned |= back
                else:
                    pending |= back
        return blocked, returned | pending

    def _meeting(self, condition: Condition) -> int:
        if condition.option == "-s":
            return self.clients.within(condition.value)

        holds = self._decide(condition.option, condition.value)
        if holds is None:
            holds = condition.text in self.assumed
        return self.clients.all if holds else 0

    def _decide(self, option: str, value: str) -> bool | None:
        return Packet(self.table.host, self.port, self.interface, self.is_forwarded).decide(option, value)


class PortAccess:
    """Compares the two ways to a port on `hosts`. Raises ValueError for a listing that it cannot read.

    `restrictions` are the `DOCKER-USER` chains that count, if not those of the `hosts` themselves.
    """

    def __init__(
        self, hosts: Sequence[HostFilter], version: int, restrictions: Sequence[HostFilter] | None = None
    ) -> None:
        self._tables = [Table(host) for host in hosts if host.interfaces]
        self._restricting = self._tables if restrictions is None else [Table(host) for host in restrictions]
        tables = (*self._tables, *self._restricting)
        self._clients = _Clients((network for table in tables for network in table.source_networks()), version)

    def opening(self, port: RelayedPort) -> Opening | None:
        """Return a client that would gain access if the ingress served `port`, or None."""
        return next(filter(None, map(self._compare, self._walks_to_docker(port))), None)

    def is_restricted(self, port: RelayedPort) -> bool:
        """Return whether `DOCKER-USER` keeps any client from `port`."""
        return any(walk.blocked() for walk in self._walks_to_docker(port))

    def banned(self, port: RelayedPort) -> AddressSet | None:
        """Return the clients that `DOCKER-USER` may keep from `port`; None if it admits only a few instead."""
        excluded = 0
        for walk in self._walks_to_docker(port):
            excluded |= walk.blocked()
        return self._clients.as_minority(excluded)

    def loses_clients(self, port: RelayedPort) -> bool:
        """Return whether `INPUT` blocks a client that every `DOCKER-USER` chain admits."""
        admitted = self._clients.all
        for table in self._restricting:
            admitted &= ~self._default_walk(table, port, is_forwarded=True).blocked()
            for network in table.host.container_networks:
                admitted &= ~self._clients.within(network)
        return any(admitted & self._default_walk(table, port, is_forwarded=False).blocked() for table in self._tables)

    def _default_walk(self, table: Table, port: RelayedPort, *, is_forwarded: bool) -> _Walk:
        return _Walk(table, self._clients, port, table.host.interfaces[0], is_forwarded, frozenset())

    def _walks_to_docker(self, port: RelayedPort) -> Iterator[_Walk]:
        for table, assumed in product(self._restricting, self._assumptions(port)):
            for interface in table.host.interfaces:
                yield _Walk(table, self._clients, port, interface, is_forwarded=True, assumed=assumed)

    def _assumptions(self, port: RelayedPort) -> list[frozenset[str]]:
        """Return the cases to try: no undecided condition holds, those of one rule do, and all do."""
        cases = [frozenset[str]()]
        for table in self._restricting:
            cases += self._default_walk(table, port, is_forwarded=True).assumptions()
        for table in self._tables:
            cases += self._default_walk(table, port, is_forwarded=False).assumptions()

        cases.append(cases[0].union(*cases))
        return list(dict.fromkeys(cases))

    def _compare(self, to_docker: _Walk) -> Opening | None:
        excluded = to_docker.blocked()
        if not excluded:
            return None

        # Hosts name their interfaces differently, but those with the default route face the same clients.
        is_default = to_docker.interface == to_docker.table.host.interfaces[0]
        gaining = {}
        for table in self._tables:
            interface = table.host.interfaces[0] if is_default else to_docker.interface
            to_ingress = to_docker._replace(table=table, interface=interface, is_forwarded=False)
            has_interface = interface in table.host.interfaces or ANY_INTERFACE in table.host.interfaces
            if has_interface and (clients := excluded & ~to_ingress.blocked()):
                gaining[table.host.name] = clients

        if not gaining:
            return None
        return Opening(self._clients.example(max(gaining.values())), to_docker.table.host.name, tuple(sorted(gaining)))


def filter_program(version: int) -> str:
    """Return the program that lists and changes the rules of an IP version."""
    return "iptables" if version == 4 else "ip6tables"


def restricting_rules(host: HostFilter) -> HostFilter | None:
    """Return `host` with only `DOCKER-USER` and the chains that it leads to; None if they block nothing."""
    targets = {rule.target for rule in Table(host).rules_from(USER_CHAIN)}
    if targets.isdisjoint(BLOCKING) or not host.interfaces:
        return None
    prefixes = tuple(f"-A {chain} " for chain in (USER_CHAIN, *sorted(targets)))
    listing = "\n".join(line for line in host.listing.splitlines() if line.startswith(prefixes))
    return msgspec.structs.replace(host, listing=listing, native_chains=())


def _parse_rule(words: list[str]) -> Rule:
    conditions: list[Condition] = []
    is_negated = False
    while words:
        option = words.pop(0)
        if option in {"-j", "-g"}:
            return Rule(tuple(conditions), words[0], is_goto=option == "-g")

        if option in _NOT_CONDITIONS:
            words.pop(0)
        elif option != "!":
            values = []
            while words and not words[0].startswith(("-", "!")):
                values.append(words.pop(0))
            conditions.append(Condition(option, " ".join(values), is_negated))
        is_negated = option == "!"
    return Rule(tuple(conditions), "", is_goto=False)  # it only counts packets


def _bounds(text: str) -> tuple[int, int]:
    network = ip_network(text)
    return int(network.network_address), int(network.broadcast_address) + 1


def _has_port(ranges: str, port: int) -> bool:
    bounds = (item.split(":") for item in ranges.split(",") if item)
    return any(int(ends[0]) <= port <= int(ends[-1]) for ends in bounds)
