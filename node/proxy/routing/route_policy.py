"""Per-route rules, compiled when the route table is built. No I/O."""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from hashlib import blake2b
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final

import msgspec

from node.proxy.errors import BadHeadError
from node.proxy.http1.header_parser import FRAMING_FIELDS, Field, normalize_header_name, parse_field
from orca.model.ids import AllocationId
from orca.model.spec.route_rules import NO_RULES, AskSpec, RedirectSpec, RouteRules

type Network = IPv4Network | IPv6Network
SECURITY_FIELDS: Final[tuple[Field, ...]] = (
    (b"X-Content-Type-Options", b"nosniff"),
    (b"X-Frame-Options", b"SAMEORIGIN"),
    (b"Referrer-Policy", b"strict-origin-when-cross-origin"),
)
STRICT_TRANSPORT: Final[Field] = (b"Strict-Transport-Security", b"max-age=31536000")
"""Sent only over TLS, as RFC 6797 §7.2 requires."""
ELSEWHERE: Final = AskSpec(url="http://elsewhere.invalid/")
"""Marker auth service for routes served by another process. It never resolves, so it fails closed."""
PLAIN_TIMEOUT_S: Final = 1.0
"""Shorter timeouts need the slow path, because the fast path checks deadlines once a second."""


class FieldChanges(msgspec.Struct, frozen=True):
    """Header edits: remove the lower-case names in `cut`, then append `put`."""

    put: tuple[Field, ...]
    cut: frozenset[bytes]

    def apply(self, fields: list[Field]) -> list[Field]:
        """Return `fields` with the edits applied."""
        return [*(field for field in fields if field[0].lower() not in self.cut), *self.put]

    def apply_to_head(self, head: bytes) -> bytes:
        """Apply the edits to a serialized head, for the fast path."""
        lines = head[:-4].split(b"\r\n")
        kept = [line for line in lines if line.partition(b":")[0].lower() not in self.cut]
        return b"\r\n".join([*kept, *(b"%b: %b" % field for field in self.put), b"\r\n"])


class RoutePolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The compiled `rules` and redirect of a route. Routes with the same `scope` share their limits.

    `maintenance` is the message for clients, possibly empty, or None outside maintenance. `is_plain` means that the
    fast path can apply the whole policy to an admitted request.
    """

    scope: str
    rules: RouteRules = NO_RULES
    allow: tuple[Network, ...] = ()
    deny: tuple[Network, ...] = ()
    request_changes: FieldChanges | None = None
    response_changes: FieldChanges | None = None
    redirect: RedirectSpec | None = None
    maintenance: str | None = None
    is_plain: bool = False

    @property
    def is_diverted(self) -> bool:
        """Whether every request gets a redirect or the maintenance page."""
        return self.redirect is not None or self.maintenance is not None

    @property
    def restricts_access(self) -> bool:
        """Whether some clients are kept out, by their address or for lack of credentials."""
        return bool(self.allow or self.deny or self.rules.users or self.rules.ask)

    def admits(self, client: str) -> bool:
        """Return whether the allow and deny lists admit the address `client`."""
        if not (self.allow or self.deny):
            return True
        address = ip_address(client.partition("%")[0])
        if any(address in network for network in self.deny):
            return False
        return not self.allow or any(address in network for network in self.allow)

    def response_fields(self, fields: list[Field], *, is_secure: bool) -> list[Field]:
        """Apply the policy to response headers."""
        if self.rules.security_headers:
            present = {name.lower() for name, _ in fields}
            wanted = (*SECURITY_FIELDS, STRICT_TRANSPORT) if is_secure else SECURITY_FIELDS
            fields = [*fields, *(field for field in wanted if field[0].lower() not in present)]
        return fields if self.response_changes is None else self.response_changes.apply(fields)

    def response_lines(self, lines: list[bytes], *, is_secure: bool) -> list[bytes]:
        """Apply the policy to response head lines, status line first, for the fast path."""
        if not (self.rules.security_headers or self.response_changes):
            return lines
        fields = self.response_fields(fields_of(lines), is_secure=is_secure)
        return [lines[0], *(b"%b: %b" % field for field in fields)]

    def cookie_for(self, replica: AllocationId, cookie: bytes, *, is_secure: bool) -> Field | None:
        """Return the Set-Cookie header for `replica`; None if the route is not sticky or `cookie` matches."""
        if self.rules.sticky is None or cookie_of(replica) == cookie:
            return None
        value = b"%b=%b; Path=/; HttpOnly; SameSite=Lax" % (self.rules.sticky.encode("ascii"), cookie_of(replica))
        return (b"Set-Cookie", value + b"; Secure" if is_secure else value)


def compile_policy(
    scope: str, rules: RouteRules, redirect: RedirectSpec | None, maintenance: str | None = None
) -> RoutePolicy | None:
    """Compile a route's policy; return None if there is nothing to enforce."""
    if rules == NO_RULES and redirect is None and maintenance is None:
        return None
    changes = _changes(rules.request_headers), _changes(rules.response_headers)
    return RoutePolicy(
        scope=scope,
        rules=rules,
        allow=tuple(ip_network(one) for one in rules.allow),
        deny=tuple(ip_network(one) for one in rules.deny),
        request_changes=changes[0],
        response_changes=changes[1],
        redirect=redirect,
        maintenance=maintenance,
        is_plain=redirect is None
        and maintenance is None
        and rules.users is None
        and rules.ask is None
        and (rules.timeout_s is None or rules.timeout_s >= PLAIN_TIMEOUT_S)
        and all(one is None or _is_plain(one) for one in changes),
    )


def _changes(wanted: dict[str, str]) -> FieldChanges | None:
    if not wanted:
        return None
    fields = tuple((name.encode("ascii"), value.encode("ascii")) for name, value in wanted.items())
    return FieldChanges(
        put=tuple(field for field in fields if field[1]), cut=frozenset(name.lower() for name, _ in fields)
    )


def _is_plain(changes: FieldChanges) -> bool:
    """Return whether h11 on the slow path would pass the edits through unchanged."""
    try:
        names = [parse_field(b"%b: %b" % field)[0].lower() for field in changes.put]
    except BadHeadError:
        return False
    return not any(normalize_header_name(name) in FRAMING_FIELDS for name in (*names, *changes.cut))


def fields_of(lines: Sequence[bytes]) -> list[Field]:
    """Parse the `NAME: VALUE` lines of a head, skipping the start line."""
    return [(name, value) for name, _, value in (line.partition(b": ") for line in lines[1:])]


def redirect_url(redirect: RedirectSpec, target: str) -> str:
    """Return the redirect URL for `target`; the query is kept only with the path."""
    if not redirect.keeps_path:
        return redirect.to
    return redirect.to + (target if target.startswith("/") else "/")


@lru_cache(maxsize=4096)
def cookie_of(allocation: AllocationId) -> bytes:
    """Return the opaque sticky cookie value for a replica."""
    return blake2b(allocation.encode(), digest_size=9, person=b"orca-sticky").hexdigest().encode("ascii")


def cookie_in(values: Iterable[bytes], name: str) -> bytes:
    """Return the value of cookie `name` in a request's Cookie headers, or empty."""
    wanted = name.encode("ascii")
    for value in values:
        for pair in value.split(b";"):
            found, _, content = pair.strip().partition(b"=")
            if found == wanted:
                return content
    return b""
