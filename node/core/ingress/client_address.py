"""Determine the client's address, also behind load balancers, and pass it to replicas. No I/O."""

from collections.abc import Callable, Sequence
from ipaddress import ip_address

import msgspec

Field = tuple[bytes, bytes]
"""The name and the value of a header."""


class Origin(msgspec.Struct, frozen=True, gc=False):
    """A request's origin: the `client` address, the forwarding `chain`, and the original scheme and host.

    `host` is empty if the request's own Host header applies.
    """

    client: str
    chain: bytes
    scheme: bytes
    host: bytes = b""

    @property
    def is_secure(self) -> bool:
        """Whether the client used TLS, to this proxy or to a load balancer."""
        return self.scheme == b"https"

    def fields(self, host: bytes) -> list[Field]:
        """Return the X-Forwarded-*, X-Real-IP and Forwarded (RFC 7239) headers for a request to `host`."""
        host = self.host or host
        address = self.client.partition("%")[0].encode("ascii")
        client = b'"[%b]"' % address if b":" in address else address
        quoted = host.translate(None, b'"\\;,')
        return [
            (b"X-Forwarded-For", self.chain),
            (b"X-Real-IP", address),
            (b"X-Forwarded-Proto", self.scheme),
            (b"X-Forwarded-Host", host),
            (b"Forwarded", b'for=%b;proto=%b;host="%b"' % (client, b"https" if self.is_secure else b"http", quoted)),
        ]


def plain_address(host: str) -> str:
    """Return an address of a dual-stack socket as users write it: `::ffff:192.0.2.1` is `192.0.2.1`."""
    return host.removeprefix("::ffff:") if host.startswith("::ffff:") and "." in host else host


def origin_of(fields: Sequence[Field], peer: str, scheme: bytes, is_trusted: Callable[[str], bool]) -> Origin:
    """Determine the origin of a request from `peer`, honouring forwarding headers only if `is_trusted(peer)`.

    The client is the last untrusted address in the chain. `Forwarded` is read only if X-Forwarded-For is missing,
    because load balancers that set one header pass the other through from the client.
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
    """Parse an RFC 7239 §4 element. Quotes are ignored: an unclosed one could hide what a load balancer appended."""
    pairs = (pair.partition(b"=") for pair in element.split(b";"))
    return {name.strip().lower(): value.strip(b' \t"') for name, _, value in pairs}


def _address_in(member: bytes) -> str | None:
    """Return the IP address in a chain entry without port and zone, or None if there is none."""
    text = member.strip(b" \t").decode("latin-1")
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        return str(ip_address(text.partition("%")[0]))
    except ValueError:
        return None
