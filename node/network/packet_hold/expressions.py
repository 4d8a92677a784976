"""The conditions and actions of nftables rules, as the kernel takes them (linux/netfilter/nf_tables.h).

The `nft` program cannot write these rules: it would own the table itself, and it lacks the action `NFQUEUE`, which
more kernels have than nftables' own `queue`. A rule is the concatenation of its expressions.
"""

import enum
import struct
import sys
from typing import Final

from node.network.netlink import attribute, nested

_VERDICT_REGISTER: Final = 0
_REGISTER: Final = 1
_INTERFACE_BYTES: Final = 16


class Is(enum.IntEnum):
    """How a loaded value compares with a constant."""

    EQUAL = 0
    UNEQUAL = 1
    AT_MOST = 3
    AT_LEAST = 5


def _expression(name: str, *attributes: bytes) -> bytes:
    return nested(1, attribute(1, name), nested(2, *attributes))


def _constant(kind: int, value: bytes) -> bytes:
    return nested(kind, attribute(1, value))


def _host_order(number: int) -> bytes:
    return number.to_bytes(4, sys.byteorder)


# Values.


def _load_meta(key: int) -> bytes:
    return _expression("meta", attribute(1, _REGISTER), attribute(2, key))


def _load_connection(key: int, *more: bytes) -> bytes:
    """A rule with this does not match a packet that connection tracking has yet to see."""
    return _expression("ct", attribute(1, _REGISTER), attribute(2, key), *more)


def _load_payload(base: int, offset: int, length: int) -> bytes:
    attributes = (attribute(1, _REGISTER), attribute(2, base), attribute(3, offset), attribute(4, length))
    return _expression("payload", *attributes)


def ip_header(offset: int, length: int) -> bytes:
    """Load bytes of the IP header."""
    return _load_payload(1, offset, length)


def transport_header(offset: int, length: int) -> bytes:
    """Load bytes of the header of TCP, UDP or ICMP."""
    return _load_payload(2, offset, length)


_ORIGINAL: Final = attribute(3, b"\0")
PACKET_MARK: Final = _load_meta(3)
PROTOCOL: Final = _load_meta(16)
DIRECTION: Final = _load_connection(1)
CONNECTION_STATUS: Final = _load_connection(2)
CONNECTION_MARK: Final = _load_connection(3)
CALLED_PORT: Final = _load_connection(12, _ORIGINAL)
"""The port that the client has called, before any translation."""
CALLED_IPV4: Final = _load_connection(20, _ORIGINAL)


def _bitwise(mask: bytes, flipped: bytes) -> bytes:
    registers = attribute(1, _REGISTER) + attribute(2, _REGISTER)
    return _expression("bitwise", registers, attribute(3, len(mask)), _constant(4, mask), _constant(5, flipped))


# Conditions.


def compare(load: bytes, value: bytes, relation: Is = Is.EQUAL, *, mask: bytes | None = None) -> bytes:
    """Match if the loaded value, or its bits in `mask`, has `relation` to `value`."""
    if mask is not None:
        load += _bitwise(mask, bytes(len(mask)))
    return load + _expression("cmp", attribute(1, _REGISTER), attribute(2, relation), _constant(3, value))


def has_bit(load: bytes, bit: int) -> bytes:
    """Match if a mark or a status has `bit`."""
    return compare(load, _host_order(bit), mask=_host_order(bit))


def arrives_on(interface: str) -> bytes:
    """Match the packets from `interface`, or from any port if it is a bridge."""
    return compare(_load_meta(6), interface.encode().ljust(_INTERFACE_BYTES, b"\0"))


# Actions.


def _change_bit(bit: int, *, is_set: bool) -> bytes:
    return _bitwise(_host_order(0xFFFFFFFF ^ bit), _host_order(bit if is_set else 0))


def mark_packet(bit: int, *, is_set: bool) -> bytes:
    """Change one bit of the packet's mark."""
    return PACKET_MARK + _change_bit(bit, is_set=is_set) + _expression("meta", attribute(2, 3), attribute(3, _REGISTER))


def mark_connection(bit: int) -> bytes:
    """Set one bit of the connection's mark."""
    return CONNECTION_MARK + _change_bit(bit, is_set=True) + _expression("ct", attribute(2, 3), attribute(4, _REGISTER))


def _verdict(code: int, *more: bytes) -> bytes:
    verdict = nested(2, attribute(1, code), *more)
    return _expression("immediate", attribute(1, _VERDICT_REGISTER), nested(2, verdict))


DROP: Final = _verdict(0)
ACCEPT: Final = _verdict(1)
"""Ends only this table's part. The rules of Docker and of the user still apply."""


def jump(chain: str) -> bytes:
    """Go through `chain`, and continue here unless that decides."""
    return _verdict(-3, attribute(2, chain))


def enqueue(number: int) -> bytes:
    """Give the packet to a queue. If no socket is bound to that, the packet is dropped."""
    settings = struct.pack("=HHHxx", number, 1, 0)
    return _expression("target", attribute(1, "NFQUEUE"), attribute(2, 3), attribute(3, settings))
