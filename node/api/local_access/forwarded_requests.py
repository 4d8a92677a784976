"""Recognize a request that a proxy has passed on, and find its real client. Never blocks."""

from collections.abc import Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Final

from node.api.browser_guard import is_local_name, split_host
from node.core.ingress.client_address import origin_of, plain_address
from orca.http import Request

_PROXY_HEADER_PREFIXES: Final = ("forwarded", "x-forwarded", "x-original-", "via")
_PROXY_HEADER_SUFFIXES: Final = ("-real-ip", "client-ip", "-connecting-ip")


def forwarding_evidence(request: Request, api_port: int | None) -> str:
    """Return what shows that `request` was passed on, or an empty string. `api_port` is None on the unix socket."""
    for name, _ in request.headers:
        if name.startswith(_PROXY_HEADER_PREFIXES) or name.endswith(_PROXY_HEADER_SUFFIXES):
            return f"it has the header {name[:40]}"

    host = request.header("host")
    if not host or api_port is None:
        return ""

    # A client names the address that it has dialed. SSH contexts send a plain `localhost`.
    name, port = split_host(host)
    if port == api_port or (port is None and is_local_name(name)):
        return ""
    return f"it was sent to {host[:80]!r}, and not to port {api_port}"


def client_address(request: Request, sender: str, trusted_proxies: Sequence[IPv4Network | IPv6Network]) -> str:
    """Return the address of the client for whom `sender` makes `request`. That is `sender`, unless it is a proxy.

    Proxies on this host are trusted too. An address grants no access, so a forged one cannot let anybody in.
    """

    def is_trusted(text: str) -> bool:
        address = ip_address(plain_address(text).partition("%")[0])
        return address.is_loopback or any(address in network for network in trusted_proxies)

    fields = [(name.encode(), value.encode(errors="replace")) for name, value in request.headers if "forwarded" in name]
    if not fields:
        return sender
    return origin_of(fields, sender, b"http", is_trusted).client
