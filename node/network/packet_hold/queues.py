"""The kernel's queues of packets (linux/netfilter/nfnetlink_queue.h).

The packets stay in the kernel. The socket gets only a notice of each, with a number that rises.
"""

import errno
import secrets
import socket
import struct
from typing import Final

from node.network import netlink
from node.network.netlink import attribute

PACKETS_MAX: Final = 16_384
"""For one queue. The kernel drops further ones, as a congested router would."""
NOTICE_BYTES: Final = 1024
"""About what the kernel charges to the socket's buffer for each packet."""
NUMBERS: Final = range(0x4000, 0x10000)
"""Other programs count their queues from 0."""
ATTEMPTS_MAX: Final = 8
_NOTICE: Final = 0x300
_CONFIGURE: Final = 0x302
_BATCH_VERDICT: Final = 0x303
_BIND: Final = attribute(1, struct.pack("!BxH", 1, 0))
_WITHOUT_CONTENTS: Final = attribute(2, struct.pack("!IB", 0, 1))
_WITHOUT_SEGMENTING: Final = attribute(4, 4) + attribute(5, 4)
_NOTICE_HEAD: Final = struct.Struct("=4xH18x4s")
"""The kind of a message, and the packet's number if it is a notice."""
_SOL_NETLINK: Final = 270
_NETLINK_NO_ENOBUFS: Final = 5


def open_queue() -> tuple[int, socket.socket]:
    """Return the number of a new queue, and its socket. Raises OSError.

    The number is random, so that rules from before a crash do not lead to the queue of another project.
    """
    settings = _BIND + _WITHOUT_CONTENTS + attribute(3, PACKETS_MAX) + _WITHOUT_SEGMENTING
    with netlink.open_netfilter(PACKETS_MAX * NOTICE_BYTES) as queue:
        queue.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
        for _ in range(ATTEMPTS_MAX):
            number = secrets.choice(NUMBERS)
            try:
                list(netlink.request(queue, netlink.message(_CONFIGURE, settings, flags=netlink.ACK, resource=number)))
            except PermissionError:  # another socket has that number
                continue
            queue.setblocking(False)
            return number, queue.dup()
    raise PermissionError(errno.EPERM, "no queue can be bound")


def read_notice(queue: socket.socket) -> bytes | None:
    """Return the number of the next packet; None for any other message. Raises BlockingIOError."""
    kind, packet = _NOTICE_HEAD.unpack(queue.recv(_NOTICE_HEAD.size, socket.MSG_DONTWAIT))
    return packet if kind == _NOTICE else None


def decide(queue: socket.socket, number: int, last_packet: bytes, *, is_released: bool) -> None:
    """Release or drop all packets up to `last_packet` that are still in queue `number`. Raises OSError."""
    verdict = attribute(2, int(is_released).to_bytes(4) + last_packet)
    queue.send(netlink.message(_BATCH_VERDICT, verdict, resource=number))
