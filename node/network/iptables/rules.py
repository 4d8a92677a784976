"""The iptables rules for one range of service addresses. No I/O.

Rule comments hold what the next daemon must know. That state matters for as long as the containers run, which is also
how long the kernel keeps it.

Networks are isolated by the sending host, which knows the bridge that a packet comes from and so needs no news about a
client that has just started. The receiving host accepts what a peer sends through the tunnel.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import permutations
from typing import Final

from node.core.network.packet_mark import FOR_REPLICA
from node.network.address_leases import DYNAMIC_ADDRESSES
from node.network.forwarding_table import Container, Inherited, ServiceRoute, Table
from node.network.iptables.verification import RulesByChain
from node.network.recent_calls import recording_match
from node.network.service_addresses import Reservation
from node.network.subnet_plan import BRIDGE_PREFIX
from orca.model.ids import ServiceId
from orca.model.units import WallMs

BRIDGES: Final = "br-+"
"""Matches the bridges of Docker's user-defined networks."""
BOUND: Final = f"{FOR_REPLICA:#x}/{FOR_REPLICA:#x}"
"""Marks a packet that may leave its bridge only by the port that its address is bound to."""
GATE_PORT: Final = 688
"""The gate's port on the node's own addresses. It is below 1024, so that only root can pose as a gate."""
_UNTRANSLATED: Final = "169.254.0.0/16"
"""The source of packets that Docker masqueraded into the tunnel, because their host has lost these rules."""
_ESTABLISHED: Final = "-m conntrack --ctstate ESTABLISHED,RELATED"


class Chains:
    """The chains of the range `own`, in which the node has the address `node`. `tunnel` is an interface."""

    def __init__(self, own: IPv4Network, node: IPv4Address, tunnel: str) -> None:
        self._tunnel = tunnel
        self._own = own
        self._node = node
        suffix = f"{int(own.network_address):08X}"
        self.entry = f"ORCA-TO-{suffix}"
        self.local = f"ORCA-LOCAL-{suffix}"
        self.direct = f"ORCA-DIRECT-{suffix}"
        self.raw = f"ORCA-RAW-{suffix}"
        self.source = f"ORCA-SNAT-{suffix}"
        self.input = f"ORCA-IN-{suffix}"
        self.sealed = f"ORCA-SEAL-{suffix}"
        self.forward = f"ORCA-FWD-{suffix}"
        self.calls = f"ORCA-CALL-{suffix}"
        self.ports = f"ORCA-PORT-{suffix}"
        self.checksum = f"ORCA-SUM-{suffix}"

    def relay_rules(self, port: int, upgraded_at_ms: WallMs) -> dict[str, RulesByChain]:
        """Try local replicas, then the relay at `port`. Only containers may use the node's address."""
        note = f" {_comment(f'upgraded {upgraded_at_ms}')}" if upgraded_at_ms else ""
        entry = [
            f"-i {BRIDGES} -d {self._own}{note} -j {self.local}",
            f"-d {self._node} -j RETURN",
            f"-i {BRIDGES} -d {self._own} -p tcp -j DNAT --to-destination {self._node}:{port}",
        ]
        accepted = [f"-j {self.sealed}", f"-i {BRIDGES} -d {self._node} -j ACCEPT", f"! -i lo -d {self._node} -j DROP"]
        accepted.append(f"-i {self._tunnel} -s {_UNTRANSLATED} -j DROP")
        accepted.append(f"-i {self._tunnel} -p tcp --dport {GATE_PORT} -j ACCEPT")
        return {"nat": {self.entry: entry}, "filter": {self.input: accepted}}

    def call_rules(self) -> RulesByChain:
        """Record which containers call which, for DNS. The nodes' own addresses in the tunnel end in 1."""
        calling = f"-o {BRIDGES} -m conntrack --ctdir ORIGINAL {recording_match(self._node)}"
        return {self.calls: [f"-i {BRIDGES} {calling}", f"-i {self._tunnel} ! -s 0.0.0.1/0.0.0.255 {calling}"]}

    def raw_rules(self) -> str:
        """Exempt the tunnel from the rules with which Docker 28 drops packets that are routed to a container."""
        return restore_input({"raw": {self.raw: [f"-i {self._tunnel} -j ACCEPT"]}})

    def priority_rules(self) -> str:
        """Move the source rules ahead of Docker's masquerading, which is inserted first for every new network."""
        return f"*nat\n-D POSTROUTING -j {self.source}\n-I POSTROUTING -j {self.source}\nCOMMIT\n"

    def table_rules(
        self, table: Table, relay_port: int, *, unfiltered: Collection[str] = (), bound: Collection[str] = ()
    ) -> dict[str, RulesByChain]:
        """Forward `table`. Packets between the ports of the `unfiltered` bridges bypass iptables.

        The `bound` addresses are bound to a bridge port.
        """
        translated = f"-m conntrack --ctstate DNAT --ctorigdst {self._own}"
        local = [rule for service in table.services for rule in _balancing_rules(service, table.multihomed)]
        local += [f"-d {address} -j ACCEPT" for address in table.starting]  # untranslated, and dropped below
        local += [_comment(f"reserved {one.address} {one.service} {one.created_at_ms}") for one in table.reservations]
        # A response must pass through the host's NAT again. It would not from a replica to itself, nor over an
        # unfiltered bridge.
        addresses = sorted({attachment.address for attachment in table.local_backends})
        masqueraded = [*(f"-s {one} -d {one}" for one in addresses), *(f"-o {one}" for one in sorted(unfiltered))]
        source = [f"{match} {translated} -j MASQUERADE" for match in masqueraded]
        source += (rule for client in table.multihomed for rule in _crossing_sources(client, translated))
        source += self._tunnel_sources(table)
        sent = (f"{translated} --ctdir ORIGINAL", f"-i {self._tunnel} -m conntrack --ctdir ORIGINAL")
        forward = [f"-j {self.calls}"]
        forward += [f"-d {one} {match} -j MARK --set-xmark {BOUND}" for one in sorted(bound) for match in sent]
        forward += self._tunnel_filter(table, translated)
        crossings = sorted({pair for client in table.multihomed for pair in permutations(client.addresses, 2)})
        forward += [f"-i {first} -o {second} {translated} -j ACCEPT" for first, second in crossings]
        # The client's answer to `connection_reset`, the only thing that opens a flow from a service's address.
        answer = "-p tcp -m conntrack --ctstate ESTABLISHED --ctdir REPLY"
        forward.append(f"-i {BRIDGES} -d {self._own} {answer} -j REJECT --reject-with tcp-reset")
        forward.append(f"-i {BRIDGES} -d {self._own} -p tcp -j DROP")
        # Otherwise a datagram with no replica leaves by the default route, and its flow keeps going there.
        forward.append(f"-i {BRIDGES} -d {self._own} -j REJECT")
        nat = {self.local: local, self.source: source, self.direct: list(self._direct_rules(table, relay_port))}
        filters = {self.forward: forward, self.sealed: list(self._sealed_rules(table, relay_port))}
        return {"filter": filters, "nat": nat}

    def _sealed_rules(self, table: Table, relay_port: int) -> Iterator[str]:
        """An internal network still reaches its host, and so the ingress, published ports and any mail server."""
        if table.sealed:
            yield f"{_ESTABLISHED} -j RETURN"
            yield f"-d {self._node} -p tcp --dport {relay_port} -j RETURN"
            for protocol in ("udp", "tcp"):  # DNS, which is redirected to another port
                yield f"-d {self._node} -p {protocol} -m conntrack --ctorigdstport 53 -j RETURN"
            yield from (f"-i {bridge} -j REJECT" for bridge in sorted(table.sealed))

    def _tunnel_filter(self, table: Table, translated: str) -> Iterator[str]:
        tunnel = self._tunnel
        if table.subnets:
            yield f"-o {tunnel} {_ESTABLISHED} -j ACCEPT"
            yield f"-i {tunnel} {_ESTABLISHED} -j ACCEPT"
            yield f"-i {tunnel} -s {_UNTRANSLATED} -j DROP"
            # Whatever has one of Docker's dynamic addresses is a replica only if the table says so.
            known = sorted({one.address for one in table.reusable})
            for subnet in map(IPv4Network, table.subnets):
                replicas = (one for one in known if IPv4Address(one) in subnet)
                yield from (f"-i {tunnel} -o {BRIDGES} -d {one} -j ACCEPT" for one in replicas)
                yield f"-i {tunnel} -d {_dynamic_addresses(subnet)} -j DROP"
            yield from (f"-i {tunnel} -o {BRIDGES} -m conntrack --ctorigdst {one} -j ACCEPT" for one in table.subnets)
            yield f"-i {BRIDGES} -o {tunnel} {translated} -j ACCEPT"
        for service in table.services:
            for match, _, _ in _callers(service, table.multihomed):
                yield from (f"{match} -o {tunnel} -d {address} -j ACCEPT" for address in service.members)
        yield f"-i {tunnel} -j DROP"
        yield f"-o {tunnel} -j DROP"

    def _tunnel_sources(self, table: Table) -> Iterator[str]:
        """Let servers on other hosts see each client's cluster address."""
        leaving = f"-o {self._tunnel}"
        yield from (f"{leaving} -s {one} -j ACCEPT" for one in table.subnets)
        yield from (f"{leaving} -s {one.own} -j SNAT --to-source {one.cluster}" for one in table.mappings)
        if table.tunnel_address:
            # Not the host's own probes: under a new identity, their flow would keep the old address for good.
            yield f"{leaving} -m addrtype ! --src-type LOCAL -j SNAT --to-source {table.tunnel_address}"

    def _direct_rules(self, table: Table, relay_port: int) -> Iterator[str]:
        """Translate the addresses of single replicas that are not simply routed."""
        for one in table.mappings:
            comment = _comment(f"mapped {one.allocation}")
            yield f"-d {one.cluster}/32 -i {self._tunnel} {comment} -j DNAT --to-destination {one.own}"
        for service in table.services:
            for address in service.relayed:
                yield f"-d {address} -i {BRIDGES} -p tcp -j DNAT --to-destination {self._node}:{relay_port}"

    def inherited(self, listing: str, now_ms: WallMs) -> Inherited:
        """Read the previous daemon's state from the output of `iptables -t nat -S`."""
        entry, local, direct = (
            "\n".join(line for line in listing.splitlines() if line.startswith(f"-A {chain} "))
            for chain in (self.entry, self.local, self.direct)
        )
        if self.local not in entry:
            return Inherited(upgraded_at_ms=now_ms if entry else WallMs(0))
        upgraded = re.search(r'"upgraded (\d+)"', entry)
        return Inherited(
            replicas=dict(re.findall(r'"replica ([^\s"]+).* --to-destination ([\d.]+)', local)),
            mapped={one: address for address, one in re.findall(r'-d ([\d.]+)/32 .*"mapped ([^\s"]+)', direct)},
            clients=frozenset(re.findall(r' for ([^\s"]+)"', local)),
            reservations=tuple(
                Reservation(IPv4Address(address), ServiceId(service), WallMs(int(created)))
                for address, service, created in re.findall(r'"reserved ([\d.]+) (\S+) (\d+)"', local)
            ),
            upgraded_at_ms=WallMs(int(upgraded[1]) if upgraded else 0),
        )


def _crossing_sources(client: Container, translated: str) -> Iterator[str]:
    """Give a client that calls by another network its address in the server's. Docker would give it the bridge's."""
    for sent_from, shared in permutations(client.attachments, 2):
        yield f"-s {sent_from.address} -o {shared.bridge} {translated} -j SNAT --to-source {shared.address}"


def _dynamic_addresses(subnet: IPv4Network) -> str:
    """Return an address and a mask that match the lowest addresses of every Docker network in `subnet`."""
    host_bits, low_bits = 2 ** (32 - BRIDGE_PREFIX) - 1, 2 ** DYNAMIC_ADDRESSES.bit_length() - 1
    return f"{subnet.network_address}/{IPv4Address(int(subnet.netmask) | host_bits & ~low_bits)}"


def _callers(service: ServiceRoute, multihomed: Sequence[Container]) -> Iterator[tuple[str, str, str]]:
    """Yield a match for each source that may call `service`, the bridge that they share, and a note for the comment.

    Every match names the bridge that a packet arrives on, which keeps networks and projects isolated.
    """
    for bridge in service.bridges:
        yield f"-i {bridge}", bridge, ""
    # A container sends to other subnets by its default route, which need not be the network that both are on.
    for client in multihomed:
        shared = next((bridge for bridge in service.bridges if bridge in client.addresses), None)
        for bridge, address in client.addresses.items():
            if shared is not None and bridge not in service.bridges:
                yield f"-i {bridge} -s {address}", shared, f" for {client.allocation}"


def _balancing_rules(service: ServiceRoute, multihomed: Sequence[Container]) -> Iterator[str]:
    destination = f"-d {service.address}{' ! -p tcp' if service.relays_tcp else ''}"
    for match, bridge, note in _callers(service, multihomed):
        replicas = [(one.allocation, one.addresses[bridge]) for one in service.local if bridge in one.addresses]
        replicas += [(one.allocation, one.address) for one in service.remote]
        weights = [service.weights.get(allocation, 1.0) for allocation, _ in replicas]
        remaining = sum(weights)
        for index, (allocation, address) in enumerate(replicas):
            share = f" -m statistic --mode random --probability {min(1.0, weights[index] / remaining):.6f}"
            remaining -= weights[index]
            comment = _comment(f"replica {allocation}{note}")
            is_last = index == len(replicas) - 1
            yield f"{match} {destination}{'' if is_last else share} {comment} -j DNAT --to-destination {address}"


def _comment(text: str) -> str:
    return f'-m comment --comment "{text}"'


def restore_input(tables: Mapping[str, RulesByChain]) -> str:
    """Return input for `iptables-restore` that replaces the chains of each table atomically."""
    lines = []
    for table, chains in tables.items():
        lines.append(f"*{table}")
        lines += [f":{chain} - [0:0]" for chain in chains]
        lines += [f"-A {chain} {rule}" for chain, rules in chains.items() for rule in rules]
        lines.append("COMMIT")
    return "\n".join(lines) + "\n"
