"""Who may pass on a route that has rules: addresses, rates, numbers, passwords, and a service that is asked.

In this order, so that what costs most is asked last. Rates hold for all nodes together, about (`demand`); how much of
one client is under way, and how many wrong passwords it had, each node counts for itself. What cannot be asked is
refused: a proof that nobody can check is none.
"""

import ssl
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import SplitResult, urlsplit

import structlog
import trio

from node.proxy.demand import Demand
from node.proxy.faults import MAINTENANCE, RefusedRequestError
from node.proxy.forwarding import HOP_BY_HOP, SAID_BY_PROXIES, without
from node.proxy.heads import Field, RequestHead
from node.proxy.passwords import Passwords
from node.proxy.rates import RateLimiter, client_key
from node.proxy.rules import Care, redirect_place
from orca.client.secured import tls_connector
from orca.errors import OrcaError
from orca.http import HttpClient, HttpReply, tcp_connector
from orca.model.ids import ServiceId
from orca.model.route_rules import AskSpec, RateSpec
from orca.sources import Clock

_log = structlog.get_logger(__name__)
ReadSecret = Callable[[ServiceId, str], Awaitable[bytes]]
"""The value of a secret that a service's ingress names. Raises OrcaError."""

_WRONG: Final = RateSpec(requests=10, per_s=60.0)
"""Wrong passwords of one client: enough for a person, and 14,400 a day for who tries a list."""
_MAINTENANCE_S: Final = 60.0
_ASK_TIMEOUT_S: Final = 5.0
_ANSWER_BYTES_MAX: Final = 64 * 1024
_ASKED_MAX: Final = 64
_UNASKED: Final = HOP_BY_HOP | SAID_BY_PROXIES | {b"host", b"expect", b"x-forwarded-method", b"x-forwarded-uri"}


class Visit:
    """A request that was let in; `fields` were found out about its client. `leave` when it is over."""

    def __init__(self, leave: Callable[[], None] = lambda: None) -> None:
        self.fields: tuple[Field, ...] = ()
        self.cut: frozenset[bytes] = frozenset()
        self.leave = leave


class Gate:
    """Remembers clients for all routes of one proxy; `read_secret` gives the passwords."""

    def __init__(self, clock: Clock) -> None:
        self.read_secret: ReadSecret = _no_secret
        self._clock = clock
        self.demand = Demand()
        """What other nodes are told of, and say, about what is limited."""
        self._rates = RateLimiter(demand=self.demand)
        self._wrong = RateLimiter()
        self._inside: dict[tuple[str, str], int] = {}
        self._passwords = Passwords()
        self._asked: dict[tuple[str, str], HttpClient] = {}
        self._tls: ssl.SSLContext | None = None
        """Trusts whom this computer trusts; made for the first service that is asked in HTTPS."""

    async def let_in(
        self, care: Care, service: ServiceId, head: RequestHead, *, client: str, scheme: str, target: str
    ) -> Visit:
        """Raises RefusedRequestError for a request that may not pass: 308, 307, 401, 403, 413, 429 or 503.

        `target` is what the service would see.
        """
        rules = care.rules
        visit = self.enter(care, client=client, has_body=head.has_body, length=head.length, target=target)
        try:
            if rules.users is not None:
                await self._check_password(rules.users, service, head, client_key(client))
            if rules.ask is not None:
                await self._ask(rules.ask, head, visit, client=client, scheme=scheme)
        except BaseException:
            visit.leave()
            raise
        return visit

    def enter(self, care: Care, *, client: str, has_body: bool, length: int, target: str) -> Visit:
        """What of it needs nobody to be asked. Raises RefusedRequestError: 308, 307, 403, 413, 429 or 503."""
        rules, may_go_on = care.rules, not has_body
        if not care.admits(client):
            raise RefusedRequestError(403, may_keep_alive=may_go_on)
        if care.redirect is not None:
            status = 308 if care.redirect.is_permanent else 307
            place = redirect_place(care.redirect, target)
            raise RefusedRequestError(status, "This address has moved.", may_keep_alive=may_go_on, location=place)
        if care.maintenance is not None:
            reason = care.maintenance or "This service is under maintenance. Please come back soon."
            raise RefusedRequestError(
                503, reason, may_keep_alive=may_go_on, retry_after_s=_MAINTENANCE_S, kind=MAINTENANCE
            )
        for key, rate in _rates_of(care, client):
            self._limit(self._rates, key, rate, may_go_on=may_go_on)
        if rules.body_bytes_max is not None and length > rules.body_bytes_max:
            raise RefusedRequestError(413)
        return self._count(care.scope, client_key(client), rules.client_max, may_go_on=may_go_on)

    def is_open(self, care: Care, client: str, length: int) -> bool:
        """Whether a plain request with a body of `length` bytes would be let in, its address aside; it is not counted.

        For the fast lane, which may still find that it cannot serve the request.
        """
        rules = care.rules
        if not care.is_plain or (rules.body_bytes_max is not None and length > rules.body_bytes_max):
            return False
        if rules.client_max is not None and self._inside.get((care.scope, client_key(client)), 0) >= rules.client_max:
            return False
        return all(not self._rates.early_s(key, rate, self._clock.now()) for key, rate in _rates_of(care, client))

    def count(self, care: Care, client: str) -> Visit | None:
        """Let a request in for which the gate `is_open`; None when nobody has to know of its end."""
        for key, rate in _rates_of(care, client):
            self._rates.take(key, rate, self._clock.now())
        most = care.rules.client_max
        return None if most is None else self._count(care.scope, client_key(client), most, may_go_on=False)

    async def aclose(self) -> None:
        """Close the connections to those who were asked."""
        for client in self._asked.values():
            await client.aclose()
        self._asked.clear()

    def _limit(self, limiter: RateLimiter, key: tuple[str, str], rate: RateSpec, *, may_go_on: bool) -> None:
        early_s = limiter.take(key, rate, self._clock.now())
        if early_s:
            raise RefusedRequestError(429, may_keep_alive=may_go_on, retry_after_s=early_s)

    def _count(self, scope: str, who: str, most: int | None, *, may_go_on: bool) -> Visit:
        if most is None:
            return Visit()
        key = (scope, who)
        if self._inside.get(key, 0) >= most:
            raise RefusedRequestError(429, may_keep_alive=may_go_on, retry_after_s=1.0)
        self._inside[key] = self._inside.get(key, 0) + 1

        def leave() -> None:
            left = self._inside.pop(key) - 1
            if left:
                self._inside[key] = left

        return Visit(leave)

    async def _check_password(self, secret: str, service: ServiceId, head: RequestHead, who: str) -> None:
        authorization = head.first(b"authorization")
        challenge = (b"WWW-Authenticate", b'Basic realm="restricted", charset="UTF-8"')
        refusal = RefusedRequestError(401, may_keep_alive=not head.has_body, fields=(challenge,))
        if not authorization:
            raise refusal
        try:
            users = await self.read_secret(service, secret)
        except OrcaError as error:
            _log.warning("passwords_unreadable", service=service, reason=error.message)
            raise RefusedRequestError(503, "Passwords cannot be checked at the moment.") from error
        if self._passwords.is_known(authorization, users):
            return
        self._limit(self._wrong, (service, who), _WRONG, may_go_on=not head.has_body)
        try:
            is_right = await self._passwords.check(authorization, users)
        except OSError as error:
            _log.warning("passwords_unchecked", service=service, reason=str(error))
            raise RefusedRequestError(503, "Passwords cannot be checked at the moment.") from error
        if not is_right:
            raise refusal

    async def _ask(self, ask: AskSpec, head: RequestHead, visit: Visit, *, client: str, scheme: str) -> None:
        """Let the service at `ask.url` decide; what it answers instead of yes is the client's answer."""
        parts = urlsplit(ask.url)
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        fields = without(head.fields, (*_UNASKED, *head.listed))
        fields += [
            (b"X-Forwarded-Method", head.method),
            (b"X-Forwarded-Proto", scheme.encode("ascii")),
            (b"X-Forwarded-Host", head.host.encode("ascii")),
            (b"X-Forwarded-Uri", head.target.encode("ascii")),
            (b"X-Forwarded-For", client.encode("ascii")),
        ]
        try:
            judge = await self._client_for(parts)
            reply = await judge.request(
                "GET",
                path,
                headers=tuple((name.decode("ascii"), value.decode("latin-1")) for name, value in fields),
                timeout_s=_ASK_TIMEOUT_S,
                body_bytes_max=_ANSWER_BYTES_MAX,
            )
        except (OSError, trio.BrokenResourceError, trio.TooSlowError, OrcaError) as error:
            _log.warning("permission_unasked", url=ask.url, reason=str(error) or type(error).__name__)
            raise RefusedRequestError(503, "Nobody can say at the moment whether this is allowed.") from error
        if not 200 <= reply.status < 300:
            raise _refusal_of(reply, may_go_on=not head.has_body)
        wanted = frozenset(name.encode("ascii") for name in ask.headers)
        visit.cut = wanted
        visit.fields = tuple(
            (name.encode("ascii"), value.encode("latin-1"))
            for name, value in reply.headers
            if name.encode("ascii") in wanted
        )

    async def _client_for(self, url: SplitResult) -> HttpClient:
        is_secure = url.scheme == "https"
        if is_secure and self._tls is None:
            self._tls = await trio.to_thread.run_sync(ssl.create_default_context)
        place = (url.scheme, url.netloc)
        found = self._asked.get(place)
        if found is None:
            host = url.hostname or ""
            connect = tcp_connector(host, url.port or (443 if is_secure else 80), timeout_s=_ASK_TIMEOUT_S)
            if self._tls is not None and is_secure:
                connect = tls_connector(connect, self._tls, host)
            found = self._asked[place] = HttpClient(connect, host=url.netloc, idle_connections_max=16)
            if len(self._asked) > _ASKED_MAX:
                await self._asked.pop(next(iter(self._asked))).aclose()
        return found


def _rates_of(care: Care, client: str) -> list[tuple[tuple[str, str], RateSpec]]:
    """The limits that a request of `client` counts for, each with its key."""
    rules = care.rules
    found = [] if rules.rate is None else [((care.scope, client_key(client)), rules.rate)]
    return found if rules.total_rate is None else [*found, ((care.scope, ""), rules.total_rate)]


def _refusal_of(reply: HttpReply, *, may_go_on: bool) -> RefusedRequestError:
    """The answer of who was asked, for the client: a login page, most often."""
    status = reply.status if 300 <= reply.status < 600 and reply.status != 304 else 403
    passed = ("location", "set-cookie", "www-authenticate")
    fields = tuple((n.encode("ascii"), v.encode("latin-1")) for n, v in reply.headers if n in passed)
    kind = reply.header("content-type")
    page = (kind.encode("latin-1"), reply.body) if kind and reply.body else None
    return RefusedRequestError(status, may_keep_alive=may_go_on, fields=fields, page=page)


async def _no_secret(service: ServiceId, name: str) -> bytes:
    raise RefusedRequestError(503, "Passwords cannot be checked at the moment.")
