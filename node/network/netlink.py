"""Messages to and from the kernel's netfilter (linux/netfilter/nfnetlink.h). Blocking."""

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

TIMEOUT_S: Final = 5.0
ACK: Final = 0x4
DUMP: Final = 0x300
CREATE: Final = 0x400
APPEND: Final = 0x800
_REQUEST: Final = 0x1
_NETLINK_NETFILTER: Final = 12
_SO_SNDBUFFORCE: Final = 32
_SO_RCVBUFFORCE: Final = 33
_ERROR: Final = 2
_DONE: Final = 3
_NESTED: Final = 0x8000
_TYPE_MASK: Final = 0x3FFF
_HEADER: Final = struct.Struct("=IHHII")
_FAMILY_HEADER: Final = struct.Struct("!BxH")
_ATTRIBUTE: Final = struct.Struct("=HH")


def open_netfilter(buffer_bytes: int = 0) -> socket.socket:
    """Return a socket with room for `buffer_bytes` in each direction, if that is allowed. Raises OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as netlink:
        netlink.bind((0, 0))
        if buffer_bytes:
            with suppress(PermissionError):  # root in a user namespace
                netlink.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, buffer_bytes)
                netlink.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, buffer_bytes)
        return netlink.dup()


def message(kind: int, attributes: bytes = b"", *, family: int = 0, flags: int = 0, resource: int = 0) -> bytes:
    """Return a request. `kind` has the subsystem in its upper byte."""
    body = _FAMILY_HEADER.pack(family, resource) + attributes
    return _HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body


def attribute(kind: int, value: bytes | str | int) -> bytes:
    """Return an attribute. A number has 32 bits, in network order."""
    if isinstance(value, str):
        value = value.encode() + b"\0"
    elif isinstance(value, int):
        value = (value % 2**32).to_bytes(4)
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def nested(kind: int, *attributes: bytes) -> bytes:
    """Return an attribute that consists of others."""
    return attribute(kind | _NESTED, b"".join(attributes))


def request(netlink: socket.socket, messages: bytes) -> Iterator[bytes]:
    """Send `messages`, and yield the attributes of each response until a dump or an acknowledgement ends them.

    Raises OSError with the kernel's first error.
    """
    netlink.settimeout(0)
    with suppress(BlockingIOError):
        while True:
            netlink.recv(1)  # what an earlier request has left unread

    netlink.settimeout(TIMEOUT_S)
    netlink.send(messages)
    while True:
        chunk = netlink.recv(65_536)
        offset = 0
        while offset < len(chunk):
            length, kind, *_ = _HEADER.unpack_from(chunk, offset)
            payload = chunk[offset + _HEADER.size : offset + length]
            if kind in (_ERROR, _DONE):
                code = -struct.unpack_from("=i", payload)[0]
                if code > 0:
                    raise OSError(code, os.strerror(code))
                return
            yield payload[_FAMILY_HEADER.size :]
            offset += _aligned(length)


def find_attribute(attributes: bytes, wanted: int, *inner: int) -> bytes:
    """Return the value at a path of attribute types; empty if there is none."""
    offset = 0
    while offset < len(attributes):
        length, kind = _ATTRIBUTE.unpack_from(attributes, offset)
        if kind & _TYPE_MASK == wanted:
            value = attributes[offset + _ATTRIBUTE.size : offset + length]
            return find_attribute(value, *inner) if inner else value
        offset += _aligned(length)
    return b""


def _aligned(length: int) -> int:
    return (length + 3) & ~3
