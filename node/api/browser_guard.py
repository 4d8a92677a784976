"""Protect the local API from DNS rebinding and cross-site requests. Never blocks."""

import ipaddress
from urllib.parse import urlsplit

import msgspec

from orca.errors import ForbiddenError
from orca.http import Request

_READING = frozenset({"GET", "HEAD"})


class BrowserGuard(msgspec.Struct, frozen=True, kw_only=True):
    """The browser checks of one TCP listener.

    Any web page can make a browser send requests to 127.0.0.1. Its scripts can read the responses if the site's own
    name resolves to 127.0.0.1 (DNS rebinding), so a loopback listener (`names` is not None) accepts only this host's
    names in `Host`. A page can also submit forms without reading the response, so writes and WebSocket upgrades must
    not come from another origin.
    """

    names: frozenset[str] | None

    def check(self, request: Request) -> None:
        """Raise ForbiddenError if the `Host` or `Origin` header is not allowed."""
        host = request.header("host") or ""
        if self.names is not None and host and not self._is_ours(host):
            raise ForbiddenError(
                f"invalid Host header {host[:80]!r}: not a name of this host",
                hint="connect to localhost, or list that name in `api.names`; `orca domain dashboard` needs no proxy",
            )
        origin = request.header("origin")
        is_reading = request.method in _READING and request.header("upgrade") is None
        if origin is not None and not is_reading and _authority(origin) != host.lower():
            raise ForbiddenError(f"cross-origin request from {origin[:80]!r} to {host[:80]!r} is not allowed")

    def _is_ours(self, host: str) -> bool:
        assert self.names is not None, "called only when host names are restricted"
        name, _ = split_host(host)
        return name in self.names or is_local_name(name)


def make_guard(address: str, names: tuple[str, ...]) -> BrowserGuard:
    """Return the guard for connections to `address`; `names` are additional names of this node.

    For a client trusted as local, pass its loopback address whichever address it connected to: it may be a browser.
    """
    if not ipaddress.ip_address(address.partition("%")[0]).is_loopback:
        return BrowserGuard(names=None)
    return BrowserGuard(names=frozenset(name.lower() for name in names))


def is_local_name(name: str) -> bool:
    """Return whether `name` always means the host on which it is used."""
    if name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False


def split_host(host: str) -> tuple[str, int | None]:
    """Return the name and the port in a `Host` header. The name is empty if the header is malformed."""
    try:
        parts = urlsplit(f"//{host}")
        return (parts.hostname or "").rstrip("."), parts.port
    except ValueError:
        return "", None


def _authority(origin: str) -> str:
    try:
        return urlsplit(origin).netloc.lower()
    except ValueError:
        return ""
