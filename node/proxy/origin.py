"""Whom a request is from, also behind load balancers, and how a copy is told: pure."""

from collections.abc import Callable, Sequence
from ipaddress import ip_address

import msgspec

from node.proxy.heads import Field


class Origin(msgspec.Struct, frozen=True, gc=False):
    """The address of the `client`, the `chain` of all that passed its request on, and what it wrote in its URL.

    `host` is empty where the request's own says it.
    """

    client: str
    chain: bytes
    scheme: bytes
    host: bytes = b""

    @property
    def is_secure(self) -> bool:
        """Whether the client speaks TLS, here or with a balancer."""
        return self.scheme == b"https"

    def fields(self, host: bytes) -> list[Field]:
        """What a copy is told with a request for `host`: in the customary fields, and in that of RFC 7239."""
        host = self.host or host
        client = (b'"[%b]"' if ":" in self.client else b"%b") % self.client.partition("%")[0].encode("ascii")
        quoted = host.translate(None, b'"\\;,')
        return [
            (b"X-Forwarded-For", self.chain),
            (b"X-Forwarded-Proto", self.scheme),
            (b"X-Forwarded-Host", host),
            (b"Forwarded", b'for=%b;proto=%b;host="%b"' % (client, b"https" if self.is_secure else b"http", quoted)),
        ]


def origin_of(fields: Sequence[Field], peer: str, scheme: bytes, is_trusted: Callable[[str], bool]) -> Origin:
    """Of a request with `fields` that came from the address `peer` in `scheme`; only who `is_trusted` is believed.

    The client is the last address in the chain that is no trusted balancer itself. `Forwarded` is read only where
    X-Forwarded-For is missing: balancers that write the one pass on what clients say in the other.
    """
    own = peer.encode("ascii")
    if not is_trusted(peer):
        return Origin(peer, own, scheme)
    said: dict[bytes, list[bytes]] = {}
    for name, value in fields:
        if value:
            said.setdefault(name.lower(), []).append(value)
    earlier, host = said.get(b"x-forwarded-for", []), b""
    if not earlier and b"forwarded" in said:
        hops = [_pairs_in(element) for element in b",".join(said[b"forwarded"]).split(b",")]
        earlier = [(_address_in(hop.get(b"for", b"")) or "unknown").encode("ascii") for hop in hops]
        scheme, host = hops[-1].get(b"proto") or scheme, hops[-1].get(b"host", b"")
    for member in reversed(b",".join(earlier).split(b",")):
        if (address := _address_in(member)) is None:
            break
        peer = address
        if not is_trusted(peer):
            break
    scheme, host = said.get(b"x-forwarded-proto", [scheme])[0], said.get(b"x-forwarded-host", [host])[0]
    return Origin(peer, b", ".join((*earlier, own)), scheme, host)


def _pairs_in(element: bytes) -> dict[bytes, bytes]:
    """RFC 7239 §4. Quotes hide no separator: a client's open quote would swallow what a balancer adds behind it."""
    pairs = (pair.partition(b"=") for pair in element.split(b";"))
    return {name.strip().lower(): value.strip(b' \t"') for name, _, value in pairs}


def _address_in(member: bytes) -> str | None:
    """The IP address in one member of a chain, without port and zone; None when there is none."""
    text = member.strip(b" \t").decode("latin-1")
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        return str(ip_address(text.partition("%")[0]))
    except ValueError:
        return None
