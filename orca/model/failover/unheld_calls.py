"""The outgoing calls that a user exempts from holding, in `ingress.unheld_calls`. No I/O."""

import re
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network
from typing import Final, NamedTuple

ALL_CALLS: Final = "*"
"""The entry that stands for `unheld_calls: true`."""
_ENTRY: Final = re.compile(r"(?:\[(?P<bracketed>[^\]]+)\]|(?P<plain>[^:]+))(?::(?P<port>[0-9]{1,5}))?")
_NAME: Final = re.compile(r"(?:[a-z0-9_-]{1,63}\.)*(?=[0-9_-]*[a-z])[a-z0-9_-]{1,63}\.?")
"""The last label has a letter, so that a mistyped address or a bare port is not taken for a name."""
_NAME_LENGTH_MAX: Final = 253


class Callee(NamedTuple):
    """A host name or a range of addresses, at one `port` or at any."""

    host: str | IPv4Network | IPv6Network
    port: int | None = None


def parse_callee(entry: str) -> Callee | None:
    """Read `db.example.com:5432`, `192.0.2.0/24`, `[2001:db8::1]:5432` or the like; None if it is malformed."""
    if "%" in entry:  # the scope of an IPv6 address names an interface of one host
        return None
    with suppress(ValueError):
        return Callee(ip_network(entry, strict=False))

    found = _ENTRY.fullmatch(entry.lower())
    if found is None:
        return None
    port = None if found["port"] is None else int(found["port"])
    if port is not None and not 1 <= port <= 65535:
        return None

    host = found["bracketed"] or found["plain"]
    with suppress(ValueError):
        return Callee(ip_network(host, strict=False), port)
    is_name = not found["bracketed"] and len(host) <= _NAME_LENGTH_MAX and _NAME.fullmatch(host) is not None
    return Callee(host, port) if is_name else None


def is_unheld(entries: Collection[str], address: IPv4Address | IPv6Address, port: int, name: str) -> bool:
    """Return whether `entries` exempt a call. `name` is the one that the caller resolved to `address`, or empty."""
    if ALL_CALLS in entries:
        return True

    for callee in filter(None, map(parse_callee, entries)):
        if isinstance(callee.host, str):
            is_same_host = callee.host.removesuffix(".") == name.lower().removesuffix(".")
        else:
            is_same_host = address in callee.host
        if is_same_host and callee.port in {None, port}:
            return True
    return False
