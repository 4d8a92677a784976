"""What the proxy does for a service that publishes port 80 or 443, and so gets the names that no route claims.

A TLS connection has one name, so it goes to the gate (`node.ingress.gate`) as a whole. A plain one may come from a load
balancer, which sends the requests for all sites over it. The proxy must therefore find the end and the name of each
request, and passes the connection on only after a 101. It forwards a head as it was sent, and refuses only what would
leave that end or that name in doubt.
"""

import re
import socket
from collections.abc import Callable, Sequence
from typing import Final
from urllib.parse import quote_from_bytes

import msgspec

from node.proxy.http1.header_parser import RequestHead, parse_request_head
from node.proxy.routing.route_table import Target
from node.proxy.transport.buffered_socket import reset_socket
from orca.model.failover.settings import WriteHold

HEAD_BYTES_MAX: Final = 256 * 1024
HEAD_LINES_MAX: Final = 2000
SHARE_OF_CONNECTIONS: Final = 0.75
"""Its requests have no timeout, so they must leave some of the proxy's connections to the routes."""
_METHOD: Final = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_PLAIN_BYTES: Final = bytes(byte for byte in range(0x21, 0x7F) if byte not in b"#\\") + b" \t"
_OTHER_EXPECTATION: Final = re.compile(rb"(?im)^expect:(?![ \t]*100-continue[ \t]*\r).*\n")
_HOST_LINE: Final = re.compile(rb"(?im)^host:.*\n")
_UPGRADE_LINE: Final = re.compile(rb"(?im)^upgrade:.*\n")


class ForGate(msgspec.Struct, frozen=True, kw_only=True, tag="ForGate"):
    """A client of the port `listen`, from which the proxy has `received` some bytes.

    If the proxy has connected it to a `target` already, that socket follows the client's, and its output needs `hold`.
    """

    listen: int
    peer: str
    received: bytes = b""
    target: Target | None = None
    hold: WriteHold | None = None


type PassToGate = Callable[[ForGate, Sequence[socket.socket]], None]
"""Takes over the sockets."""


def without_gate(_client: ForGate, sockets: Sequence[socket.socket]) -> None:
    """Reset the sockets, as a proxy must that has no gate."""
    for connected in sockets:
        reset_socket(connected)


def parse_leniently(raw: bytes) -> tuple[RequestHead, bytes]:
    """Parse a head that only its app can judge. Return it with a form that h11 accepts. Raises BadHeadError.

    Its size, method, target and expectations may be anything. The rules for its framing and its name stay strict.
    """
    line, _, fields = raw.partition(b"\r\n")
    method, _, rest = line.partition(b" ")
    remainder = b" %b\r\n%b" % (quote_from_bytes(rest, _PLAIN_BYTES).encode(), _OTHER_EXPECTATION.sub(b"", fields))

    # A server that ignores case would frame these two differently.
    is_ordinary = _METHOD.fullmatch(method) and method.upper() not in {b"CONNECT", b"HEAD"}
    head = parse_request_head((b"OPTIONS" if is_ordinary else method) + remainder, HEAD_LINES_MAX, len(remainder))
    return msgspec.structs.replace(head, method=method), method + remainder


def as_sent(raw: bytes, head: RequestHead) -> bytes:
    """Return the `raw` bytes of `head`, changed only where the app could serve something that the proxy did not see."""
    fields = raw.removesuffix(b"\r\n")

    # An absolute target overrides the Host header, but not in every server.
    host = head.host.encode("ascii")
    if head.first(b"host") != host:
        fields = _HOST_LINE.sub(b"", fields) + b"Host: %b\r\n" % host

    # After a switch to HTTP/2, the connection could carry requests for any name.
    if b", ".join(head.all(b"upgrade")) != head.upgrade:
        fields = _UPGRADE_LINE.sub(b"", fields)
        if head.upgrade:
            fields += b"Upgrade: %b\r\n" % head.upgrade
    return fields + b"\r\n"
