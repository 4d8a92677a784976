"""The chains that carry out a plan, for one version of IP.

TCP is judged after connection tracking, which knows Orca's own connections and the direction of a call. Everything
else is judged before it. Otherwise each datagram of a new flow would wait with an entry of its own, and they would
leave the host from different ports.
"""

import socket
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final, NamedTuple

from node.core.network.packet_mark import FOR_REPLICA, MAY_LEAVE, OWN_TRAFFIC_CLASS
from node.network.packet_hold import expressions as nft
from node.network.packet_hold.expressions import ACCEPT, DROP, Is, arrives_on, compare, has_bit, jump
from node.network.packet_hold.plan import Plan
from node.network.packet_hold.policy import Exemptions, Holds, Sender
from node.network.packet_hold.tables import Chain, Hook

_PREROUTING: Final = 0
_OUTPUT: Final = 3
_BEFORE_TRACKING: Final = -310
_AFTER_TRACKING: Final = -160
"""This is still before the rules that translate addresses or change marks."""

_IS_TCP: Final = compare(nft.PROTOCOL, bytes([socket.IPPROTO_TCP]))
_IS_UDP: Final = compare(nft.PROTOCOL, bytes([socket.IPPROTO_UDP]))
_IS_NOT_TCP: Final = compare(nft.PROTOCOL, bytes([socket.IPPROTO_TCP]), Is.UNEQUAL)
_IS_CALL: Final = compare(nft.DIRECTION, b"\0")
_IS_REPLY: Final = compare(nft.DIRECTION, b"\1")
_IS_TRANSLATED: Final = has_bit(nft.CONNECTION_STATUS, 0x20)
_SOURCE_PORT: Final = nft.transport_header(0, 2)
_DESTINATION_PORT: Final = nft.transport_header(2, 2)
_FIN, _RST, _ACK = 0x01, 0x04, 0x10
_TCP_HEADER_WORDS: Final = range(5, 16)
_DNS_PORT: Final = 53
_NEIGHBOUR_DISCOVERY: Final = range(130, 144)
"""The types of ICMPv6 that take the place of ARP and IGMP."""


class IpVersion(NamedTuple):
    """Where a version of IP has its fields. Its length field counts `header_bytes` of its own header."""

    number: int
    family: socket.AddressFamily
    source: bytes
    destination: bytes
    length: bytes
    header_bytes: int


IPV4: Final = IpVersion(4, socket.AF_INET, nft.ip_header(12, 4), nft.ip_header(16, 4), nft.ip_header(2, 2), 20)
IPV6: Final = IpVersion(6, socket.AF_INET6, nft.ip_header(8, 16), nft.ip_header(24, 16), nft.ip_header(4, 2), 0)


class Rules:
    """The chains of a node whose interface to the others is `tunnel`, and whose services have addresses in `services`.

    Without `queues`, which has the number for each of the plan's, they are those of the backstop.
    """

    def __init__(self, ip: IpVersion, tunnel: str, services: IPv4Network, queues: Mapping[Holds, int] | None) -> None:
        self._ip = ip
        self._tunnel = tunnel
        self._services = services
        self._queues = queues

    def chains(self, plan: Plan) -> dict[str, Chain]:
        """Return the whole table."""
        # The backstop comes right after the owned table, so that no other rule can change a mark in between.
        step = 1 if self._queues is None else 0
        is_own = has_bit(nft.PACKET_MARK, FOR_REPLICA)
        chains = {
            "own": Chain([is_own + nft.mark_connection(MAY_LEAVE)], Hook(_OUTPUT, _AFTER_TRACKING + step)),
            "datagrams": Chain([_IS_NOT_TCP + jump("bridges")], Hook(_PREROUTING, _BEFORE_TRACKING + step)),
            "streams": Chain(list(self._stream_rules()), Hook(_PREROUTING, _AFTER_TRACKING + step)),
            "bridges": Chain(list(self._bridge_rules(plan))),
            "harmless": Chain(list(self._harmless_rules())),
            "acknowledgements": Chain(list(self._acknowledgement_rules())),
            "inside": Chain([nft.mark_connection(MAY_LEAVE), ACCEPT]),
            # No packet gets here. The kernel rejects it if it cannot hold packets, which a standby must know early.
            "trial": Chain([nft.enqueue(0)]),
        }

        sources = [jump("harmless")]
        names: dict[Sender, str] = {}
        for address, sender in sorted(plan.senders.items()):
            name = names.setdefault(sender, f"sender-{len(names)}")
            sources += [source + jump(name) for source in self._within(self._ip.source, address)]
        for address in sorted(plan.others):
            sources += [source + ACCEPT for source in self._within(self._ip.source, address)]
        chains["sources"] = Chain(sources)

        for sender, name in names.items():
            exempt = self._exempt_rules(sender.exemptions)
            chains[name] = Chain([jump(f"to-{sender.project}"), *exempt, *self._holding_rules(sender.holds)])
        for project, addresses in plan.insiders.items():
            matches = (match for one in sorted(addresses) for match in self._within(self._ip.destination, one))
            chains[f"to-{project}"] = Chain([match + jump("inside") for match in matches])
        return chains

    def _stream_rules(self) -> Iterator[bytes]:
        yield _IS_NOT_TCP + ACCEPT
        yield has_bit(nft.CONNECTION_MARK, MAY_LEAVE) + ACCEPT
        if self._ip is IPV4:
            # A mark does not cross the tunnel. A node's own address there is the first of its subnet.
            is_from_node = arrives_on(self._tunnel) + compare(nft.ip_header(15, 1), b"\1")
            is_own = compare(nft.ip_header(1, 1), bytes([OWN_TRAFFIC_CLASS]), mask=b"\xfc")
            yield is_from_node + is_own + _IS_CALL + jump("inside")
        yield jump("bridges")

    def _bridge_rules(self, plan: Plan) -> Iterator[bytes]:
        for bridge in sorted(plan.bridges):
            yield arrives_on(bridge) + jump("sources")
            if bridge in plan.unknown:
                yield from (arrives_on(bridge) + rule for rule in self._holding_rules(plan.unknown[bridge]))

    def _harmless_rules(self) -> Iterator[bytes]:
        """Holding acknowledgements would slow a download into the volume, at which every packet follows a write."""
        only_acknowledges = compare(nft.transport_header(13, 1), bytes([_ACK]), mask=bytes([_FIN | _RST | _ACK]))
        longest = self._ip.header_bytes + 4 * _TCP_HEADER_WORDS[-1]
        is_short = compare(self._ip.length, longest.to_bytes(2), Is.AT_MOST)
        yield _IS_TCP + only_acknowledges + is_short + jump("acknowledgements")

        for protocol in (_IS_UDP, _IS_TCP + _IS_CALL):
            yield protocol + compare(_DESTINATION_PORT, _DNS_PORT.to_bytes(2)) + ACCEPT

        if self._ip is IPV6:
            kind = nft.transport_header(0, 1)
            is_icmp = compare(nft.PROTOCOL, bytes([socket.IPPROTO_ICMPV6]))
            is_from_first = compare(kind, bytes([_NEIGHBOUR_DISCOVERY[0]]), Is.AT_LEAST)
            is_up_to_last = compare(kind, bytes([_NEIGHBOUR_DISCOVERY[-1]]), Is.AT_MOST)
            yield is_icmp + is_from_first + is_up_to_last + ACCEPT

    def _acknowledgement_rules(self) -> Iterator[bytes]:
        """A packet has no data if its headers make up its whole length. Rules cannot subtract, so each size has one."""
        for words in _TCP_HEADER_WORDS:
            has_length = compare(self._ip.length, (self._ip.header_bytes + 4 * words).to_bytes(2))
            has_header = compare(nft.transport_header(12, 1), bytes([words << 4]), mask=b"\xf0")
            yield has_length + has_header + ACCEPT

    def _exempt_rules(self, exemptions: Exemptions) -> Iterator[bytes]:
        if exemptions.has_all_replies:
            yield _IS_TCP + _IS_REPLY + ACCEPT
        for port in exemptions.unheld_udp_ports:
            yield _IS_UDP + compare(_SOURCE_PORT, port.to_bytes(2)) + ACCEPT

        is_published = _IS_TCP + _IS_REPLY + _IS_TRANSLATED
        if self._ip is IPV4:  # the call of a service's own address is translated too
            services = self._services
            first = services.network_address.packed
            is_published += compare(nft.CALLED_IPV4, first, Is.UNEQUAL, mask=services.netmask.packed)
        for port in exemptions.published_tcp_ports:
            yield is_published + compare(nft.CALLED_PORT, port.to_bytes(2)) + ACCEPT

        from_no_server = (compare(_SOURCE_PORT, port.to_bytes(2), Is.UNEQUAL) for port in exemptions.udp_ports)
        for is_call in (_IS_TCP + _IS_CALL, _IS_UDP + b"".join(from_no_server)):
            if exemptions.has_all_calls:
                yield is_call + ACCEPT
            for addresses, called_port in exemptions.callees:
                has_port = b"" if called_port is None else compare(_DESTINATION_PORT, called_port.to_bytes(2))
                for match in self._within(self._ip.destination, addresses):
                    yield is_call + match + has_port + ACCEPT

    def _holding_rules(self, holds: Holds) -> list[bytes]:
        if not holds:
            return [DROP]
        if self._queues is None:
            return [has_bit(nft.PACKET_MARK, MAY_LEAVE) + nft.mark_packet(MAY_LEAVE, is_set=False) + ACCEPT, DROP]
        return [nft.mark_packet(MAY_LEAVE, is_set=True) + nft.enqueue(self._queues[holds])]

    def _within(self, field: bytes, addresses: str | IPv4Network | IPv6Network) -> Iterator[bytes]:
        """Yield the condition that `field` is among `addresses`; nothing if those are of the other version."""
        network = ip_network(addresses)
        if network.version == self._ip.number:
            mask = None if network.num_addresses == 1 else network.netmask.packed
            yield compare(field, network.network_address.packed, mask=mask)
