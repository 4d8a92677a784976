"""Per-route access control: address lists, rate limits, concurrency limits, basic auth and forward auth.

Checks run in that order, cheapest first. Rate limits are approximately cluster-wide (`cluster_rate_limit`); concurrent
requests and failed logins are counted per node. A check that cannot be performed fails closed.
"""

import ssl
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final, Protocol
from urllib.parse import SplitResult, urlsplit

import structlog
import trio

from node.core.network.egress_connector import Guard, connect
from node.proxy.access.basic_auth import PasswordChecker
from node.proxy.access.cluster_rate_limit import ClusterRates
from node.proxy.access.rate_limit import RateLimiter, client_key
from node.proxy.errors import MAINTENANCE, AuthDeniedError, PasswordWantedError, RejectedRequestError
from node.proxy.http1.header_forwarding_rules import FORWARDING_HEADERS, HOP_BY_HOP, without
from node.proxy.http1.header_parser import Field, RequestHead
from node.proxy.routing.route_policy import RoutePolicy, redirect_url
from orca.client.tls import tls_connector
from orca.errors import OrcaError
from orca.host.host_trust import client_context
from orca.http import Connect, HttpClient, HttpReply, tcp_connector
from orca.http.messages import Headers
from orca.model.ids import ServiceId
from orca.model.spec.route_rules import AskSpec, RateSpec
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger(__name__)
ReadSecret = Callable[[ServiceId, str], Awaitable[bytes]]
"""Reads a secret named in a service's ingress. Raises OrcaError."""

_FAILED_LOGIN_RATE: Final = RateSpec(requests=10, per_s=60.0)
"""Failed logins allowed per client: enough for a user, but only 14,400 guesses a day."""
_MAINTENANCE_S: Final = 60.0
_AUTH_TIMEOUT_S: Final = 5.0
_AUTH_RESPONSE_BYTES_MAX: Final = 64 * 1024
_AUTH_CLIENTS_MAX: Final = 64
_NOT_SENT_TO_AUTH: Final = (
    HOP_BY_HOP | FORWARDING_HEADERS | {b"host", b"expect", b"x-forwarded-method", b"x-forwarded-uri"}
)


class AuthAccess(Protocol):
    """The way from a routed service to its auth service."""

    def connect(self, caller: ServiceId, host: str, port: int) -> AbstractAsyncContextManager[trio.abc.Stream] | None:
        """Return a connection to the service `host` in the caller's project; None if there is no such service."""

    def guard(self, caller: ServiceId, url: str) -> Guard | None:
        """Return the guard for any other URL; None if it may have any address."""


class Admission:
    """An admitted request; `fields` are the headers from forward auth. Call `release` when it finishes."""

    def __init__(self, leave: Callable[[], None] = lambda: None) -> None:
        self.fields: tuple[Field, ...] = ()
        self.cut: frozenset[bytes] = frozenset()
        self.release = leave


class AccessControl:
    """Access control state for all routes of one proxy; `read_secret` supplies the password files."""

    def __init__(self, clock: Clock) -> None:
        self.read_secret: ReadSecret = _no_secret
        self.auth_access: AuthAccess | None = None
        """None in a proxy without a cluster, which has no projects."""
        self._clock = clock
        self.demand = ClusterRates()
        """Request rates exchanged with other nodes."""
        self._rates = RateLimiter(demand=self.demand)
        self._failed_logins = RateLimiter()
        self._in_flight: dict[tuple[str, str], int] = {}
        self._passwords = PasswordChecker()
        self._auth_clients: dict[tuple[str, str, bool], HttpClient] = {}
        self._tls: ssl.SSLContext | None = None
        """Context with the system trust store, created for the first HTTPS auth service."""

    async def admit(
        self, care: RoutePolicy, service: ServiceId, head: RequestHead, *, client: str, scheme: str, target: str
    ) -> Admission:
        """Run all checks on a request; `target` is the request target as the service would see it.

        Raises RejectedRequestError: 308, 307, 401, 403, 413, 429 or 503.
        """
        rules = care.rules
        visit = self.admit_local(care, client=client, has_body=head.has_body, length=head.length, target=target)
        try:
            if rules.users is not None:
                await self._check_password(rules.users, service, head, client_key(client))
            if rules.ask is not None:
                await self._forward_auth(rules.ask, service, head, visit, client=client, scheme=scheme)
        except BaseException:
            visit.release()
            raise
        return visit

    def admit_local(self, care: RoutePolicy, *, client: str, has_body: bool, length: int, target: str) -> Admission:
        """Run the checks that need no I/O. Raises RejectedRequestError: 308, 307, 403, 413, 429 or 503."""
        rules, may_go_on = care.rules, not has_body
        if not care.admits(client):
            raise RejectedRequestError(403, may_keep_alive=may_go_on)
        if care.redirect is not None:
            status = 308 if care.redirect.is_permanent else 307
            place = redirect_url(care.redirect, target)
            raise RejectedRequestError(status, "This address has moved.", may_keep_alive=may_go_on, location=place)
        if care.maintenance is not None:
            reason = care.maintenance or "This service is under maintenance. Please try again later."
            raise RejectedRequestError(
                503, reason, may_keep_alive=may_go_on, retry_after_s=_MAINTENANCE_S, kind=MAINTENANCE
            )
        for key, rate in _rates_of(care, client):
            self._limit(self._rates, key, rate, may_go_on=may_go_on)
        if rules.body_bytes_max is not None and length > rules.body_bytes_max:
            raise RejectedRequestError(413)
        return self._count(care.scope, client_key(client), rules.client_max, may_go_on=may_go_on)

    def would_admit(self, care: RoutePolicy, client: str, length: int) -> bool:
        """Return whether a plain request with a `length`-byte body would be admitted, ignoring address lists.

        Counts nothing, because the fast path may still hand the request to the slow path.
        """
        rules = care.rules
        if not care.is_plain or (rules.body_bytes_max is not None and length > rules.body_bytes_max):
            return False
        if (
            rules.client_max is not None
            and self._in_flight.get((care.scope, client_key(client)), 0) >= rules.client_max
        ):
            return False
        return all(not self._rates.early_s(key, rate, self._clock.now()) for key, rate in _rates_of(care, client))

    def count(self, care: RoutePolicy, client: str) -> Admission | None:
        """Count a request for which `would_admit` is true; return None if nothing needs releasing afterwards."""
        for key, rate in _rates_of(care, client):
            self._rates.take(key, rate, self._clock.now())
        most = care.rules.client_max
        return None if most is None else self._count(care.scope, client_key(client), most, may_go_on=False)

    async def aclose(self) -> None:
        """Close the connections to auth services."""
        for client in self._auth_clients.values():
            await client.aclose()
        self._auth_clients.clear()

    def _limit(self, limiter: RateLimiter, key: tuple[str, str], rate: RateSpec, *, may_go_on: bool) -> None:
        early_s = limiter.take(key, rate, self._clock.now())
        if early_s:
            raise RejectedRequestError(429, may_keep_alive=may_go_on, retry_after_s=early_s)

    def _count(self, scope: str, who: str, most: int | None, *, may_go_on: bool) -> Admission:
        if most is None:
            return Admission()
        key = (scope, who)
        if self._in_flight.get(key, 0) >= most:
            raise RejectedRequestError(429, may_keep_alive=may_go_on, retry_after_s=1.0)
        self._in_flight[key] = self._in_flight.get(key, 0) + 1

        def leave() -> None:
            left = self._in_flight.pop(key) - 1
            if left:
                self._in_flight[key] = left

        return Admission(leave)

    async def _check_password(self, secret: str, service: ServiceId, head: RequestHead, who: str) -> None:
        authorization = head.first(b"authorization")
        challenge = (b"WWW-Authenticate", b'Basic realm="restricted", charset="UTF-8"')
        refusal = PasswordWantedError(401, may_keep_alive=not head.has_body, fields=(challenge,))
        if not authorization:
            raise refusal
        try:
            users = await self.read_secret(service, secret)
        except OrcaError as error:
            _log.warning("passwords_unreadable", service=service, reason=error.message)
            raise RejectedRequestError(503, "Authentication is temporarily unavailable.") from error
        if self._passwords.is_cached(authorization, users):
            return
        self._limit(self._failed_logins, (service, who), _FAILED_LOGIN_RATE, may_go_on=not head.has_body)
        try:
            is_right = await self._passwords.check(authorization, users)
        except OSError as error:
            _log.warning("passwords_unchecked", service=service, reason=str(error))
            raise RejectedRequestError(503, "Authentication is temporarily unavailable.") from error
        if not is_right:
            raise refusal

    async def _forward_auth(
        self, ask: AskSpec, service: ServiceId, head: RequestHead, visit: Admission, *, client: str, scheme: str
    ) -> None:
        """Ask the auth service at `ask.url`; any non-2xx response is returned to the client."""
        fields = without(head.fields, (*_NOT_SENT_TO_AUTH, *head.listed))
        fields += [
            (b"X-Forwarded-Method", head.method),
            (b"X-Forwarded-Proto", scheme.encode("ascii")),
            (b"X-Forwarded-Host", head.host.encode("ascii")),
            (b"X-Forwarded-Uri", head.target.encode("ascii")),
            (b"X-Forwarded-For", client.encode("ascii")),
            (b"X-Real-IP", client.encode("ascii")),
        ]
        headers = tuple((name.decode("ascii"), value.decode("latin-1")) for name, value in fields)
        try:
            with trio.fail_after(_AUTH_TIMEOUT_S):
                reply = await self._ask(service, ask.url, headers)
        except (OSError, ValueError, trio.BrokenResourceError, trio.TooSlowError, OrcaError) as error:
            _log.warning("permission_unasked", url=ask.url, reason=str(error) or type(error).__name__)
            raise RejectedRequestError(503, "Authorization is temporarily unavailable.") from error
        if not 200 <= reply.status < 300:
            raise _denial_response(reply, may_go_on=not head.has_body)
        wanted = frozenset(name.encode("ascii") for name in ask.headers)
        visit.cut = wanted
        visit.fields = tuple(
            (name.encode("ascii"), value.encode("latin-1"))
            for name, value in reply.headers
            if name.encode("ascii") in wanted
        )

    async def _ask(self, service: ServiceId, url: str, headers: Headers) -> HttpReply:
        """GET `url`. Redirects are not followed. Raises ValueError for an invalid host or port."""
        parts, access = urlsplit(url), self.auth_access
        host, port = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if parts.scheme == "https" and self._tls is None:
            self._tls = await trio.to_thread.run_sync(client_context)

        async def get(client: HttpClient) -> HttpReply:
            return await client.request("GET", path, headers=headers, body_bytes_max=_AUTH_RESPONSE_BYTES_MAX)

        if access is not None and (connection := access.connect(service, host, port)) is not None:
            # Not pooled: an idle connection would keep the service awake and delay the drain of its replica.
            async with connection as stream:
                return await get(self._new_client(parts, partial(_opened, stream), idle_max=0))
        guard = None if access is None else access.guard(service, url)
        place = (parts.scheme, parts.netloc, guard is None)  # an unguarded connection must never serve a guarded URL
        client = self._auth_clients.get(place)
        if client is None:
            opener = tcp_connector(host, port) if guard is None else partial(connect, host, port, guard)
            client = self._auth_clients[place] = self._new_client(parts, opener, idle_max=16)
            if len(self._auth_clients) > _AUTH_CLIENTS_MAX:
                await self._auth_clients.pop(next(iter(self._auth_clients))).aclose()
        return await get(client)

    def _new_client(self, url: SplitResult, opener: Connect, *, idle_max: int) -> HttpClient:
        if self._tls is not None and url.scheme == "https":
            opener = tls_connector(opener, self._tls, url.hostname or "")
        return HttpClient(opener, host=url.netloc, idle_connections_max=idle_max)


async def _opened(stream: trio.abc.Stream) -> trio.abc.Stream:
    return stream


def _rates_of(care: RoutePolicy, client: str) -> list[tuple[tuple[str, str], RateSpec]]:
    """Return the rate limits that apply to `client`, each with its key."""
    rules = care.rules
    found = [] if rules.rate is None else [((care.scope, client_key(client)), rules.rate)]
    return found if rules.total_rate is None else [*found, ((care.scope, ""), rules.total_rate)]


def _denial_response(reply: HttpReply, *, may_go_on: bool) -> AuthDeniedError:
    """Convert the auth service's denial, usually a login page, into the client's response."""
    status = reply.status if 300 <= reply.status < 600 and reply.status != 304 else 403
    passed = ("location", "set-cookie", "www-authenticate")
    fields = tuple((n.encode("ascii"), v.encode("latin-1")) for n, v in reply.headers if n in passed)
    kind = reply.header("content-type")
    page = (kind.encode("latin-1"), reply.body) if kind and reply.body else None
    return AuthDeniedError(status, may_keep_alive=may_go_on, fields=fields, page=page)


async def _no_secret(service: ServiceId, name: str) -> bytes:
    raise RejectedRequestError(503, "Authentication is temporarily unavailable.")
