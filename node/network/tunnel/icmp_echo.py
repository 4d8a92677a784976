"""ICMP echo requests through one interface, on a raw socket."""

import contextlib
import os
import socket
import struct
from collections.abc import Iterable
from typing import Final

HEADER_BYTES: Final = 28
"""IPv4 and ICMP."""
_ECHO_REPLY: Final = 0
_ECHO_REQUEST: Final = 8
_BUFFER_BYTES: Final = 1 << 21
"""Holds one round of probes, or their responses, for a few thousand peers. Linux caps it at net.core.[rw]mem_max."""
_READS_MAX: Final = 4096
# From the Linux headers; the socket module lacks them.
_SOL_RAW: Final = 255
_ICMP_FILTER: Final = 1
_IP_MTU_DISCOVER: Final = 10
_IP_PMTUDISC_PROBE: Final = 3


class EchoSocket(socket.socket):
    """Sends don't-fragment packets of `packet_bytes` through `interface`. Never blocks. Raises OSError unless root."""

    def __init__(self, interface: str, packet_bytes: int = HEADER_BYTES) -> None:
        super().__init__(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP)
        self._interface = interface.encode()
        self._token = os.urandom(4)  # as identifier and sequence number
        total = sum(struct.unpack("!HH", self._token)) + (_ECHO_REQUEST << 8)
        checksum = -total % 0xFFFF
        self._request = struct.pack("!BBH", _ECHO_REQUEST, 0, checksum) + self._token
        self._request += bytes(packet_bytes - HEADER_BYTES)
        self.setsockopt(_SOL_RAW, _ICMP_FILTER, ~(1 << _ECHO_REPLY))
        self.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
        self.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        self.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)

    def probe(self, addresses: Iterable[str]) -> bool:
        """Send a request to each address; return False if the interface does not exist."""
        try:
            self.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self._interface)  # it may have been recreated
        except OSError:
            return False
        for address in addresses:
            with contextlib.suppress(OSError):  # the missing response reports it
                self.sendto(self._request, (address, 0))
        return True

    def responders(self) -> list[str]:
        """Return the addresses that have responded since the last call."""
        found = []
        with contextlib.suppress(OSError):
            for _ in range(_READS_MAX):
                packet, (address, _port) = self.recvfrom(HEADER_BYTES)
                if packet[HEADER_BYTES - len(self._token) :] == self._token:
                    found.append(address)
        return found
