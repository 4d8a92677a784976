"""Per-route proxy rules: limits, authentication and headers."""

import msgspec

from orca.model.failover.settings import HELD_METHODS
from orca.model.units import Bytes


class _Part(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Part of a spec: immutable, compared by value and strictly decoded."""


class RateSpec(_Part, frozen=True):
    """Rate limit of `requests` per `per_s` seconds. `burst` defaults to `requests` if it is 0."""

    requests: int
    per_s: float = 1.0
    burst: int = 0


class AskSpec(_Part, frozen=True):
    """Forward authentication: a request is allowed if a GET of `url` returns 2xx.

    The listed `headers` of that response are passed to the service, replacing any sent by the client.
    """

    url: str
    headers: tuple[str, ...] = ()


class RedirectSpec(_Part, frozen=True):
    """Redirects to the HTTP URL `to`. `keeps_path` appends the request's path and query."""

    to: str
    is_permanent: bool = True
    keeps_path: bool = True


class RouteRules(_Part, frozen=True):
    """Request rules, all off by default. A *client* is an IPv4 address or an IPv6 /64 network.

    `timeout_s` (default 60) runs from the end of the request to the response headers. Bodies over `body_bytes_max` get
    413. Addresses in `deny`, or outside a non-empty `allow`, get 403. `rate` (per client) and `total_rate` are
    approximate cluster-wide limits, and `client_max` limits a client's concurrent requests (429). `users` names a
    secret with `name:bcrypt-hash` lines from `htpasswd -B`. `ask` is `forward_auth` in files.

    `request_headers` and `response_headers` set headers; an empty value removes one. `security_headers` adds common
    security headers that the service does not send. `compress` gzips text responses. `sticky` names a cookie that keeps
    a browser on one replica while that is ready.

    `hold` applies only to a service with `failover`. Its methods are held as writes, without the exceptions for
    reads. Unless it has all `HELD_METHODS`, no other method is held, and an empty one holds nothing at all.
    """

    timeout_s: float | None = None
    body_bytes_max: Bytes | None = None
    allow: tuple[str, ...] = ()
    deny: tuple[str, ...] = ()
    rate: RateSpec | None = None
    total_rate: RateSpec | None = None
    client_max: int | None = None
    users: str | None = None
    ask: AskSpec | None = None
    request_headers: dict[str, str] = {}
    response_headers: dict[str, str] = {}
    security_headers: bool = False
    compress: bool = False
    sticky: str | None = None
    hold: tuple[str, ...] | None = None

    @property
    def held_methods(self) -> tuple[str, ...]:
        """The methods that are held as writes if the service has `failover`."""
        return HELD_METHODS if self.hold is None else self.hold

    @property
    def holds_every_write(self) -> bool:
        """Whether all other methods are held too, since an app may write during any of them."""
        return set(HELD_METHODS).issubset(self.held_methods)


NO_RULES = RouteRules()
