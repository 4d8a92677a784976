"""A UDP ingress socket shared by many clients."""

import errno
import socket
import struct
from typing import Final

from node.proxy.transport.datagram_relay import BYTES_MAX
from orca.errors import AddressInUseError

type Client = tuple[str, int] | tuple[str, int, int, int]
"""A socket address as returned by the kernel."""
_PACKET_INFO: Final = {socket.AF_INET: (socket.IPPROTO_IP, 8), socket.AF_INET6: (socket.IPPROTO_IPV6, 50)}
"""Level and type of the control message that carries the local address (Linux ip(7) and ipv6(7))."""
_RECEIVE_PACKET_INFO: Final = {socket.AF_INET: 8, socket.AF_INET6: 49}
_INFO_4: Final = struct.Struct("@i4s4s")
_INFO_BYTES: Final = socket.CMSG_SPACE(20)


class DatagramPort:
    """A UDP socket bound to one address or to all addresses of a family.

    Responses are sent from the address that the client used. Otherwise the kernel might choose another, and the client
    would drop them.
    """

    def __init__(self, bound: socket.socket) -> None:
        self.socket = bound
        self._level, self._kind = _PACKET_INFO[bound.family]
        bound.setsockopt(self._level, _RECEIVE_PACKET_INFO[bound.family], 1)

    def receive(self) -> tuple[bytes, Client, bytes] | None:
        """Return a datagram, its sender and its local address, or None if none is pending."""
        try:
            payload, extra, _, client = self.socket.recvmsg(BYTES_MAX, _INFO_BYTES)
        except OSError:
            return None
        asked = next((data for level, kind, data in extra if (level, kind) == (self._level, self._kind)), b"")
        if asked and self._level == socket.IPPROTO_IP:
            _, own, _ = _INFO_4.unpack(asked)
            asked = _INFO_4.pack(0, own, bytes(4))
        return payload, client, asked

    def send(self, payload: bytes, client: Client, asked: bytes) -> bool:
        """Send to `client` from the local address `asked`; return False if the kernel rejects it."""
        extra = [(self._level, self._kind, asked)] if asked else []
        try:
            self.socket.sendmsg([payload], extra, 0, client)
        except OSError:
            return False
        return True


def open_datagram_ports(host: str | None, port: int) -> list[DatagramPort]:
    """Bind `port` on `host`, or on all addresses. Raises AddressInUseError."""
    found: list[DatagramPort] = []
    places = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE | socket.AI_NUMERICHOST)
    for family, kind, protocol, _, address in places:
        try:
            bound = socket.socket(family, kind, protocol)
        except OSError as error:
            if error.errno == errno.EAFNOSUPPORT:
                continue
            raise
        try:
            bound.setblocking(False)
            if family == socket.AF_INET6:
                bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            bound.bind(address)
        except OSError as error:
            bound.close()
            for one in found:
                one.socket.close()
            raise AddressInUseError(
                f"the proxy cannot listen on UDP port {port} of {host or 'any address'}: {error.strerror or error}",
                hint="stop the process that uses the port, or choose another port",
            ) from error
        found.append(DatagramPort(bound))
    return found
