"""Choose the port of an `https://` address that names none. Blocks, and does not import trio.

A cluster's domain is served on port 443, and a node's own API on 6880. Released scripts leave out the latter, and port
443 of the same host may belong to an app, which must never get a token. So the port is 443 only if Orca responds there.
"""

import functools
from typing import Final
from urllib.parse import urlsplit

import msgspec

from orca.client.credentials import Credentials
from orca.client.node_discovery import NodeAddress, parse_address
from orca.errors import UNREADABLE, ErrorEnvelope, PeerProtocolError, RateLimitedError, UnauthorizedError

HTTPS_PORT: Final = 443
PROBE_S: Final = 3.0
_BODY_BYTES_MAX: Final = 8192


def may_be_domain(text: str) -> bool:
    """Return whether the valid address `text` could be a cluster's domain without its port."""
    if not text.startswith("https://"):
        return False
    parts = urlsplit(text)
    _, dot, last_label = (parts.hostname or "").rpartition(".")
    return parts.port is None and bool(dot) and not last_label.isdecimal()


def resolve_address(text: str, ca_file: str) -> NodeAddress:
    """Parse an address that a user has typed. Raises InvalidRequestError."""
    address = parse_address(text)
    if may_be_domain(text) and _serves_api(address.host, ca_file):
        return msgspec.structs.replace(address, port=HTTPS_PORT)
    return address


@functools.cache
def _serves_api(host: str, ca_file: str) -> bool:
    """Return whether port 443 of `host` asks for an API token. No token is sent."""
    import socket
    import ssl

    from orca.client.synchronous_reads import exchange

    context = Credentials(ca_file=ca_file).tls()
    if not ca_file:
        # The public certificate may not have been issued yet. Every real request verifies it.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE

    try:
        with (
            socket.create_connection((host, HTTPS_PORT), PROBE_S) as plain,
            context.wrap_socket(plain, server_hostname=host) as connection,
        ):
            headers = (("host", host.encode("idna").decode()),)
            response = exchange(connection, "GET", "/v1/session", headers, PROBE_S, _BODY_BYTES_MAX)
        code = msgspec.json.decode(response.body, type=ErrorEnvelope).error.code
    except (OSError, UnicodeError, PeerProtocolError, *UNREADABLE):
        return False
    return code in {UnauthorizedError.code, RateLimitedError.code}
