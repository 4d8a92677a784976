"""List and delete tracked connections over netlink (linux/netfilter/nfnetlink_conntrack.h). Blocking.

The `conntrack` program does the same, but a Docker host need not have it.
"""

import socket
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from node.network import netlink
from node.network.netlink import find_attribute

_GET, _DELETE = 0x101, 0x102
_TUPLE_ORIGINAL, _TUPLE_REPLY, _PROTOINFO = 1, 2, 4
_IP, _SOURCE, _DESTINATION = 1, 1, 2
_PROTOCOL, _SOURCE_PORT, _DESTINATION_PORT = 2, 2, 3
_TCP, _STATE = 1, 1
_SYN_SENT, _LAST_ACK = 1, 6
_STATUS, _DESTINATION_NAT = 3, 0x20
_ONLY_TRANSLATED: Final = netlink.attribute(_STATUS, _DESTINATION_NAT)


class Flow(NamedTuple):
    """Traffic to the address `service` that goes to `backend`. `tcp_state` is 0 for other protocols."""

    service: IPv4Address
    backend: str
    tcp_state: int
    key: bytes

    @property
    def client(self) -> IPv4Address:
        """The address that began it."""
        return IPv4Address(find_attribute(self.key, _IP, _SOURCE))

    @property
    def ports(self) -> tuple[bytes, bytes]:
        """The client's port and the service's, in network order."""
        return find_attribute(self.key, _PROTOCOL, _SOURCE_PORT), find_attribute(self.key, _PROTOCOL, _DESTINATION_PORT)

    @property
    def is_open(self) -> bool:
        """Whether it is a TCP connection on which at least one side can still send."""
        return _SYN_SENT <= self.tcp_state < _LAST_ACK

    @property
    def is_movable(self) -> bool:
        """Whether another replica could take its next packet."""
        return self.tcp_state <= _SYN_SENT


def list_flows(ranges: Collection[IPv4Network], *, needs_untranslated: bool = False) -> list[Flow]:
    """Return the flows to addresses in `ranges`. Raises OSError.

    Unless they are needed, Linux 5.15 and later leave out the flows whose destination was not translated. The ingress
    alone has one for every connection of the last two minutes.
    """
    flows = []
    for message in _request(_GET, netlink.DUMP, b"" if needs_untranslated else _ONLY_TRANSLATED):
        key = find_attribute(message, _TUPLE_ORIGINAL)
        service = IPv4Address(find_attribute(key, _IP, _DESTINATION))
        if any(service in one for one in ranges):
            backend = socket.inet_ntoa(find_attribute(message, _TUPLE_REPLY, _IP, _SOURCE))
            flows.append(Flow(service, backend, int.from_bytes(find_attribute(message, _PROTOINFO, _TCP, _STATE)), key))
    return flows


def delete_flows(flows: Iterable[Flow]) -> None:
    """Make the next packet of each flow pass through the rules again. Raises OSError."""
    for flow in flows:
        with suppress(FileNotFoundError):  # it has expired meanwhile
            list(_request(_DELETE, netlink.ACK, netlink.nested(_TUPLE_ORIGINAL, flow.key)))


def _request(command: int, flags: int, attributes: bytes) -> Iterator[bytes]:
    with netlink.open_netfilter() as kernel:
        yield from netlink.request(kernel, netlink.message(command, attributes, family=socket.AF_INET, flags=flags))
