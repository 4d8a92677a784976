"""HAProxy's PROXY protocol, versions 1 and 2. No I/O.

Section numbers refer to `doc/proxy-protocol.txt` in HAProxy.
"""

from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

import msgspec

from node.proxy.errors import BadHeadError

SIGNATURE: Final = b"\r\n\r\n\x00\r\nQUIT\n"
"""§2.2."""
LINE_BYTES_MAX: Final = 107
"""§2.1: maximum length of a version 1 line, including CRLF."""
BINARY_BYTES_MAX: Final = 4096
"""Maximum length of a version 2 header, including extensions (§2.2.1), which are skipped."""
_HEAD_BYTES: Final = 16
_ADDRESS_BYTES: Final = {0x1: 4, 0x2: 16}


class ProxyHeader(msgspec.Struct, frozen=True, kw_only=True):
    """A PROXY header of `length` bytes; `client` is empty for a LOCAL or UNKNOWN connection."""

    length: int
    client: str = ""


def read_proxy_header(received: bytes) -> ProxyHeader | None:
    """Parse the PROXY header at the start of `received`; return None if it is incomplete.

    Raises BadHeadError for anything else: the receiver must not guess whether a header is present (§2).
    """
    if received[: len(SIGNATURE)] == SIGNATURE[: len(received)]:
        return _read_binary(received)
    end = received.find(b"\r\n", 0, LINE_BYTES_MAX)
    if received[:6] != b"PROXY "[: len(received)] or (end < 0 and len(received) >= LINE_BYTES_MAX):
        raise BadHeadError("connection does not start with a PROXY header")
    return None if end < 0 else _read_line(received[:end])


def _read_line(line: bytes) -> ProxyHeader:
    length = len(line) + 2
    words = line.decode("latin-1").split(" ")
    if words[1] == "UNKNOWN":
        return ProxyHeader(length=length)
    kinds = {"TCP4": IPv4Address, "TCP6": IPv6Address}
    try:
        _, kind, source, _target, _source_port, _target_port = words
        return ProxyHeader(length=length, client=str(kinds[kind](source)))
    except (ValueError, KeyError) as error:
        raise BadHeadError("PROXY line has no valid client address") from error


def _read_binary(received: bytes) -> ProxyHeader | None:
    if len(received) < _HEAD_BYTES:
        return None
    version, command = received[12] >> 4, received[12] & 0xF
    length = _HEAD_BYTES + int.from_bytes(received[14:16], "big")
    if version != 2 or command > 1 or length > BINARY_BYTES_MAX:
        raise BadHeadError("unsupported PROXY protocol version, command or length")
    if len(received) < length:
        return None
    size = _ADDRESS_BYTES.get(received[13] >> 4, 0)
    if not command or not size:
        return ProxyHeader(length=length)
    if length < _HEAD_BYTES + 2 * size + 4:
        raise BadHeadError("PROXY header is too short for its addresses")
    return ProxyHeader(length=length, client=str(ip_address(received[_HEAD_BYTES : _HEAD_BYTES + size])))


def make_proxy_header(version: int, client: tuple[str, int], server: tuple[str, int]) -> bytes:
    """Encode a PROXY header for a connection from `client` to `server`, each an address and port."""
    source, target = ip_address(client[0].partition("%")[0]), ip_address(server[0].partition("%")[0])
    if source.version != target.version:
        source, target = (_mapped(one) for one in (source, target))
    if version == 1:
        return f"PROXY TCP{source.version} {source} {target} {client[1]} {server[1]}\r\n".encode("ascii")
    kind = b"\x11" if source.version == 4 else b"\x21"
    ports = client[1].to_bytes(2, "big") + server[1].to_bytes(2, "big")
    content = source.packed + target.packed + ports
    return SIGNATURE + b"\x21" + kind + len(content).to_bytes(2, "big") + content


def _mapped(address: IPv4Address | IPv6Address) -> IPv6Address:
    """Return the IPv4-mapped IPv6 address (RFC 4291 §2.5.5.2)."""
    return IPv6Address(f"::ffff:{address}") if isinstance(address, IPv4Address) else address
