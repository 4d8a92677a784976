"""The iptables rules for one range of service addresses. No I/O.

Rule comments hold what the next daemon must know. That state matters for as long as the containers run, which is also
how long the kernel keeps it.
"""

import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import permutations
from typing import Final

import msgspec

from node.names.naming import Reservation
from node.runtime.attachment import Attachment
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import WallMs

BRIDGES: Final = "br-+"
"""Matches the bridges of Docker's user-defined networks."""


class Container(msgspec.Struct, frozen=True):
    """A running container of this node."""

    allocation: AllocationId
    attachments: tuple[Attachment, ...]

    @property
    def addresses(self) -> dict[str, str]:
        """Its address on each bridge."""
        return {one.bridge: one.address for one in self.attachments}


class LocalService(msgspec.Struct, frozen=True, kw_only=True):
    """A service and the replicas on this node that take its traffic. With `relays_tcp`, TCP goes to the relay."""

    address: IPv4Address
    replicas: tuple[Container, ...]
    relays_tcp: bool = False


class Table(msgspec.Struct, frozen=True, kw_only=True):
    """Everything the kernel forwards by itself.

    `multihomed` are the containers on more than one network. TCP handshakes with `starting` addresses are dropped, so
    the client's kernel retries them until a replica is ready.
    """

    services: tuple[LocalService, ...] = ()
    starting: tuple[IPv4Address, ...] = ()
    multihomed: tuple[Container, ...] = ()
    reservations: tuple[Reservation, ...] = ()

    @property
    def backends(self) -> frozenset[tuple[IPv4Address, Attachment]]:
        """Each service address paired with each destination."""
        return frozenset(
            (service.address, one)
            for service in self.services
            for replica in service.replicas
            for one in replica.attachments
        )


class Inherited(msgspec.Struct, frozen=True, kw_only=True):
    """State left by the previous daemon. Until `upgraded_at_ms`, names resolved to container addresses."""

    replicas: frozenset[AllocationId] = frozenset()
    clients: frozenset[AllocationId] = frozenset()
    reservations: tuple[Reservation, ...] = ()
    upgraded_at_ms: WallMs = WallMs(0)


class Chains:
    """The chains of the range `own`, in which the node has the address `node`."""

    def __init__(self, own: IPv4Network, node: IPv4Address) -> None:
        self._own = own
        self._node = node
        suffix = f"{int(own.network_address):08X}"
        self.entry = f"ORCA-TO-{suffix}"
        self.local = f"ORCA-LOCAL-{suffix}"
        self.source = f"ORCA-SNAT-{suffix}"
        self.input = f"ORCA-IN-{suffix}"
        self.forward = f"ORCA-FWD-{suffix}"

    def relay_rules(self, port: int, upgraded_at_ms: WallMs) -> str:
        """Try local replicas, then the relay at `port`. Only containers may use the node's address."""
        note = f" {_comment(f'upgraded {upgraded_at_ms}')}" if upgraded_at_ms else ""
        entry = [
            f"-i {BRIDGES} -d {self._own}{note} -j {self.local}",
            f"-i {BRIDGES} -d {self._own} -p tcp -j DNAT --to-destination {self._node}:{port}",
        ]
        accepted = [f"-i {BRIDGES} -d {self._node} -j ACCEPT", f"! -i lo -d {self._node} -j DROP"]
        return _section("nat", {self.entry: entry}) + _section("filter", {self.input: accepted})

    def local_rules(self, table: Table, *, filters_bridges: bool) -> str:
        """Forward `table`. `filters_bridges` says whether bridged packets pass through iptables."""
        translated = f"-m conntrack --ctstate DNAT --ctorigdst {self._own}"
        local = [rule for service in table.services for rule in _service_rules(service, table.multihomed)]
        local += [f"-d {address} -j ACCEPT" for address in table.starting]  # untranslated, and dropped below
        local += [_comment(f"reserved {one.address} {one.service} {one.created_at_ms}") for one in table.reservations]
        # A response must pass through the host's NAT again. It would not from a replica to itself, nor over an
        # unfiltered bridge. Docker itself masquerades from one bridge to another.
        addresses = sorted({attachment.address for _, attachment in table.backends})
        masqueraded = [f"-s {one} -d {one}" for one in addresses] if filters_bridges else [f"-o {BRIDGES}"]
        source = [f"{match} {translated} -j MASQUERADE" for match in masqueraded]
        crossings = sorted({pair for client in table.multihomed for pair in permutations(client.addresses, 2)})
        forward = [f"-i {first} -o {second} {translated} -j ACCEPT" for first, second in crossings]
        forward.append(f"-i {BRIDGES} -d {self._own} -p tcp -j DROP")
        # Otherwise a datagram with no replica leaves by the default route, and its flow keeps going there.
        forward.append(f"-i {BRIDGES} -d {self._own} -j REJECT")
        return _section("filter", {self.forward: forward}) + _section("nat", {self.local: local, self.source: source})

    def inherited(self, listing: str, now_ms: WallMs) -> Inherited:
        """Read the previous daemon's state from the output of `iptables -t nat -S`."""
        entry, local = (
            "\n".join(line for line in listing.splitlines() if line.startswith(f"-A {chain} "))
            for chain in (self.entry, self.local)
        )
        if self.local not in entry:
            return Inherited(upgraded_at_ms=now_ms if entry else WallMs(0))
        upgraded = re.search(r'"upgraded (\d+)"', entry)
        return Inherited(
            replicas=frozenset(re.findall(r'"replica ([^\s"]+)', local)),
            clients=frozenset(re.findall(r' for ([^\s"]+)"', local)),
            reservations=tuple(
                Reservation(IPv4Address(address), ServiceId(service), WallMs(int(created)))
                for address, service, created in re.findall(r'"reserved ([\d.]+) (\S+) (\d+)"', local)
            ),
            upgraded_at_ms=WallMs(int(upgraded[1]) if upgraded else 0),
        )


def _service_rules(service: LocalService, multihomed: Sequence[Container]) -> Iterator[str]:
    """Every rule names the bridge that a packet arrives on, which keeps networks and projects isolated."""
    destination = f"-d {service.address}{' ! -p tcp' if service.relays_tcp else ''}"
    bridges = sorted({bridge for replica in service.replicas for bridge in replica.addresses})
    for bridge in bridges:
        yield from _balanced(f"-i {bridge} {destination}", service, bridge)
    # A container sends to a service address by its default route, which need not be the network that both are on.
    for client in multihomed:
        shared = next((bridge for bridge in bridges if bridge in client.addresses), None)
        for bridge, address in client.addresses.items():
            if shared is not None and bridge not in bridges:
                match = f"-i {bridge} -s {address} {destination}"
                yield from _balanced(match, service, shared, f" for {client.allocation}")


def _balanced(match: str, service: LocalService, bridge: str, note: str = "") -> Iterator[str]:
    replicas = [replica for replica in service.replicas if bridge in replica.addresses]
    for index, replica in enumerate(replicas):
        remaining = len(replicas) - index
        share = f" -m statistic --mode random --probability {1 / remaining:.6f}" if remaining > 1 else ""
        comment = _comment(f"replica {replica.allocation}{note}")
        yield f"{match}{share} {comment} -j DNAT --to-destination {replica.addresses[bridge]}"


def _comment(text: str) -> str:
    return f'-m comment --comment "{text}"'


def _section(table: str, chains: dict[str, list[str]]) -> str:
    """Input for `iptables-restore` that replaces `chains` atomically."""
    declared = [f":{chain} - [0:0]" for chain in chains]
    appended = [f"-A {chain} {rule}" for chain, rules in chains.items() for rule in rules]
    return "\n".join((f"*{table}", *declared, *appended, "COMMIT\n"))
