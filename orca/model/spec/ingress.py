"""Per-service settings of the ingress proxy."""

import enum
from typing import Annotated, Final

import msgspec

from orca.model.compatibility.fields import Since
from orca.model.spec.route_rules import NO_RULES, RouteRules


class HttpsMode(enum.Enum):
    """Handling of plain HTTP requests."""

    BOTH = "both"
    """Serve them like HTTPS requests."""
    REDIRECT = "redirect"
    """Redirect them to HTTPS (308) if the domain has a certificate."""


class CopyProtocol(enum.Enum):
    """Protocol between the proxy and a service's replicas."""

    HTTP = "http"
    """HTTP/1.1."""
    H2C = "h2c"
    """Cleartext HTTP/2 with prior knowledge, as used by gRPC servers (RFC 9113 §3.3)."""


class Balance(enum.Enum):
    """Load balancing policy."""

    NEAR = "near"
    """Prefer replicas on the receiving node, then in its zone, unless they are overloaded."""
    EVEN = "even"
    """Treat all replicas equally."""


class TlsSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A user-provided certificate for a service's domains, as the names of two secrets in PEM format.

    The certificate is followed by its chain.
    """

    certificate: str
    key: str


class RelayedPort(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Forwards port `listen` on every node to `port` on the replicas."""

    listen: int
    port: int


class IngressSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Proxy settings for all routes of a service. Changing them does not replace replicas.

    `queue_timeout_s` is how long a request waits while no replica is ready; the default covers a restart, and 0 returns
    503 immediately. `queue_max` limits the waiting requests per node; further ones get 503. Requests do not wait for a
    stopped service or one scaled to zero.

    `https` controls plain HTTP requests. `tls` is a user-provided certificate. With `acme` the public CA issues one,
    and with `uses_ingress_ca` the cluster does. Without these settings, the `automatic_domains` get a public
    certificate and a redirect, and other domains get neither. The cluster fills that field in at a deploy, and ignores
    it in requests. A service that `declines_redirect` has `https = "both"` in its file. `rules` apply to every route
    without its own.

    `tcp` and `udp` forward raw ports. `passes_tls` forwards TLS for the service's domains without terminating it.
    `proxy_protocol` is the PROXY protocol version (1 or 2; 0 is off) sent on forwarded connections.

    With `failover`, all output waits for a standby, except the replies on the `unheld_ports` of the host, and the calls
    to `unheld_calls` (`orca.model.failover.unheld_calls`). A service that is a `tunnel` brings clients in by dialing
    out, so its project's updates are not rehearsed.

    `pages` are custom HTML pages, by status code or `maintenance`. `balance` is the load balancing policy. A newly
    ready replica ramps up to its full share over `slow_start_s`. During a canary or blue-green rollout, requests with
    `preview_header` (lowercase) go to the new revision.

    `copy_max` (`replica_requests_max` in files) limits each node's concurrent requests per replica; 0 is unlimited, and
    excess requests queue. With `has_breaker`, requests get 503 immediately while all replicas are failing.
    """

    queue_timeout_s: float = 5.0
    queue_max: int = 100
    https: HttpsMode = HttpsMode.BOTH
    tls: TlsSpec | None = None
    rules: RouteRules = NO_RULES
    protocol: CopyProtocol = CopyProtocol.HTTP
    acme: bool = False
    tcp: tuple[RelayedPort, ...] = ()
    udp: tuple[RelayedPort, ...] = ()
    passes_tls: bool = False
    proxy_protocol: int = 0
    pages: dict[str, str] = {}
    balance: Balance = Balance.NEAR
    slow_start_s: float = 0.0
    copy_max: int = 0
    has_breaker: bool = False
    preview_header: str = ""
    unheld_ports: tuple[int, ...] = ()
    tunnel: bool | None = None
    unheld_calls: tuple[str, ...] = ()
    uses_ingress_ca: Annotated[bool, Since(9)] = False
    declines_redirect: Annotated[bool, Since(9)] = False
    automatic_domains: Annotated[tuple[str, ...], Since(9)] = ()

    @property
    def automatic_redirects(self) -> tuple[str, ...]:
        """The domains that redirect to HTTPS without a setting, once they have their public certificate."""
        return () if self.declines_redirect or self.https is HttpsMode.REDIRECT else self.automatic_domains


_PRIVATE_SUFFIXES: Final = ("localhost", "local", "internal", "lan", "home.arpa", "invalid", "onion")


def why_not_public(domain: str) -> str:
    """Return why a public CA cannot certify `domain`, or an empty string (RFC 6761, RFC 6762, RFC 8375)."""
    name = domain.lower().removesuffix(".")
    if ":" in name or name.replace(".", "").isdecimal():
        return "only the cluster CA certifies IP addresses"
    if "." not in name:
        return "a name without a dot is not public"
    end = next((one for one in _PRIVATE_SUFFIXES if name == one or name.endswith(f".{one}")), "")
    return f"names under .{end} are not public" if end else ""
