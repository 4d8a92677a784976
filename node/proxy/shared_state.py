"""State shared by all connections of a proxy: the route table, in-flight requests and counters."""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from typing import Protocol

import msgspec
import structlog
import trio

from node.core.ingress.client_address import Origin, origin_of
from node.core.monitoring.trace_spans import Tracer
from node.proxy.access.access_control import AccessControl
from node.proxy.access_log import AccessLog
from node.proxy.acme_challenges import AcmeChallenges
from node.proxy.byte_relay import TunnelHold
from node.proxy.errors import RejectedRequestError
from node.proxy.holding.confirmations import ProxyConfirmations
from node.proxy.holding.held_output import HeldOutput, SharedBacklog
from node.proxy.http1.header_forwarding_rules import is_forwarded
from node.proxy.http1.header_parser import Field, RequestHead
from node.proxy.http1.path_normalization import stays_below
from node.proxy.limits import ProxyLimits
from node.proxy.output_hold import UploadPacer
from node.proxy.published_web_ports import SHARE_OF_CONNECTIONS, PassToGate, without_gate
from node.proxy.request_metrics import RequestMetrics
from node.proxy.routing.balancer import pick_near, pick_target
from node.proxy.routing.idle_tracking import ServiceActivity
from node.proxy.routing.in_flight_tracking import InFlight
from node.proxy.routing.outlier_detection import BREAK_S_MAX, EJECT_S_MAX, OutlierDetector, RetryBudget
from node.proxy.routing.request_queue import RequestQueue
from node.proxy.routing.route_policy import ELSEWHERE, Network, cookie_of
from node.proxy.routing.route_table import Relay, Relays, Route, RouteTable, Target, build_route_table, normalize_host
from node.proxy.routing.sni_table import build_certificate_table
from node.proxy.routing.weighted_round_robin import TurnCounter
from node.proxy.transport.buffered_socket import BufferedSocket, Connected, is_secure
from node.proxy.transport.upstream_pool import UpstreamPool
from node.proxy.transport.wasm_direct_calls import InProcessReplicas
from node.proxy.upload_window import UploadSpeeds
from node.proxy.window_budget import WindowBudget
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock, Rng

_CUT_OFF_GRACE_S = 5.0
HTTPS_PORT = 443
"""The default HTTPS port, omitted from URLs."""

_log = structlog.get_logger(__name__)


class ProxyStats(msgspec.Struct, kw_only=True):
    """Cumulative counters, plus the gauges `in_flight`, `waiting`, `connections` and `upstream_idle`.

    `responses`: final responses by status class (index 4 is 4xx, index 1 is 101 tunnels). `upstream_errors`: failed
    attempts. `cut_off`: requests aborted by a drain. `broken`: truncated responses. `bugs`: connections closed by an
    unexpected exception. `waited`: requests that had to queue. `evicted`: idle connections closed to free capacity.
    `handshakes`, `handshakes_failed`: TLS handshakes; they fail on timeout, non-TLS data or an unknown name.
    `shut_out`: requests rejected by a circuit breaker. `datagrams`, `datagrams_dropped`: forwarded from clients, or
    dropped for lack of a target or buffer space. `unlogged`: requests missing from the access log. `turned_away`:
    connections over the per-client limit.
    """

    requests: int = 0
    responses: list[int] = msgspec.field(default_factory=lambda: [0] * 6)
    in_flight: int = 0
    waiting: int = 0
    waited: int = 0
    connections: int = 0
    connections_total: int = 0
    upstream_errors: int = 0
    upstream_idle: int = 0
    retries: int = 0
    cut_off: int = 0
    broken: int = 0
    evicted: int = 0
    handshakes: int = 0
    handshakes_failed: int = 0
    shut_out: int = 0
    datagrams: int = 0
    datagrams_dropped: int = 0
    unlogged: int = 0
    turned_away: int = 0
    bugs: int = 0
    table_revision: int = 0


class Cancellable(Protocol):
    """An in-flight request that can be cancelled."""

    def cancel(self) -> None:
        """Stop as soon as possible."""
        ...


class ProxyState:
    """The shared state of one proxy. All methods are synchronous except `drain` and the `wait_*` methods."""

    def __init__(  # noqa: PLR0915 - one for each part of the state
        self, clock: Clock, rng: Rng, limits: ProxyLimits, trusted: Sequence[Network]
    ) -> None:
        self.clock = clock
        self.rng = rng
        self.limits = limits
        self.counters = ProxyStats()
        self.metrics = RequestMetrics()
        self.pool = UpstreamPool(clock, limits)
        self.queue = RequestQueue()
        self.access_control = AccessControl(clock)
        self.outliers = OutlierDetector()
        self.window_budget = WindowBudget()
        self._held_backlog = SharedBacklog()
        self._upload_speeds = UploadSpeeds()
        self._holding: set[ServiceId] = set()
        self._budget = RetryBudget()
        self._unsent_retries = 0
        self._next_report_at: dict[ServiceId | None, float] = {}
        self.certificates = build_certificate_table(())
        self.https_port: int | None = None
        """The TLS port, or None if TLS is not served."""
        self.access_log: AccessLog | None = None
        """The access log, if enabled."""
        self.acme_challenges = AcmeChallenges(clock.now)
        """ACME challenge responses, which take precedence over routes."""
        self.not_found_page = b""
        """Custom HTML for requests that match no route; empty for the default page."""
        self.tracer: Tracer | None = None
        """The request tracer, if enabled."""
        self.breaker_changed: Callable[[ServiceId, bool], None] = lambda _service, _is_open: None
        """Called when a service's circuit breaker opens or closes."""
        self.confirmations = ProxyConfirmations(self.count_bug)
        self.pass_to_gate: PassToGate = without_gate
        self._published_requests = 0
        self._open_breakers: set[ServiceId] = set()
        self._guarded: set[AllocationId] = set()
        self._limited: dict[AllocationId, ServiceId] = {}
        """Replicas with a concurrency limit."""
        self.is_worker = False
        """Whether this is a worker, so that another process serves some routes."""
        self.in_process_replicas: InProcessReplicas = {}
        """Replicas that are called directly, without a connection."""
        self.activity = ServiceActivity()
        self._sleepers: dict[AllocationId, ServiceId] = {}
        """Replicas of services that can scale to zero."""
        self.shutting_down = trio.Event()
        """Set at shutdown: each response then closes its connection."""
        self._turns = TurnCounter()
        self._trusted = tuple(trusted)
        self._start_without_routes()
        self._routed: dict[AllocationId, Instant] = {}
        self._table_changed = trio.Event()
        self._in_flight = InFlight()
        self._exchanges: dict[AllocationId, dict[int, Cancellable]] = {}
        self._emptied: dict[AllocationId, trio.Event] = {}

    def _start_without_routes(self) -> None:
        self._table = build_route_table(())
        self._targets: set[Target] = set()
        self._route_names: set[tuple[ServiceId, str]] = set()

    def set_table(self, table: RouteTable) -> None:
        """Use `table` for all future attempts."""
        earlier, self._table = self._table, table
        changed = table.changed_since(earlier)
        old_targets = earlier.targets(changed)
        new_targets = table.targets(changed)
        routes = table.routes(changed)

        routed_since = {target.allocation: self._routed[target.allocation] for target in old_targets}
        for allocation in routed_since:
            del self._routed[allocation]
            self._limited.pop(allocation, None)
            self._sleepers.pop(allocation, None)
            self._guarded.discard(allocation)
        now = self.clock.now()
        for target in new_targets:
            self._routed[target.allocation] = routed_since.get(target.allocation, now)
        self._note_settings(changed, routes)

        lost_names = _names_of(earlier.routes(changed)) - _names_of(routes)
        self._route_names -= lost_names
        self._route_names |= _names_of(routes)
        self._targets.difference_update(old_targets)
        self._targets.update(new_targets)

        # This looks at everything, so it waits until there is something to forget.
        if lost_names or not self._targets.issuperset(old_targets):
            self._forget_unrouted()

        self._table_changed.set()
        self._table_changed = trio.Event()
        self.queue.table_changed()

    def _note_settings(self, services: set[ServiceId], routes: Iterable[Route]) -> None:
        """Record the settings of `services` and their `routes` that a request looks up by its replica."""
        for route in routes:
            allocations = [target.allocation for target in route.targets]
            if route.copy_max:
                self._limited.update(dict.fromkeys(allocations, route.service))
            if route.has_breaker:
                self._guarded.update(allocations)

        self._holding -= services
        for service in filter(None, map(self._table.by_id.get, services)):
            if service.hold is not None:
                self._holding.add(service.service)
            if service.may_sleep:
                routed = (target.allocation for target in service.targets if target.allocation in self._routed)
                self._sleepers.update(dict.fromkeys(routed, service.service))

    def _forget_unrouted(self) -> None:
        services = frozenset(service for service, _ in self._route_names)
        self.pool.keep_only(tuple(self._targets))
        self._turns.keep_only(services)
        self.metrics.keep_only(self._route_names)
        self.outliers.keep_only(self._routed)
        self._open_breakers &= services
        for gone in [one for one, exchanges in self._exchanges.items() if not exchanges and one not in self._routed]:
            del self._exchanges[gone]

    def is_trusted(self, peer: str) -> bool:
        """Return whether `peer` is a trusted proxy."""
        if not self._trusted:
            return False
        address = ip_address(peer.partition("%")[0])
        return any(address in network for network in self._trusted)

    def find(self, host: str, path: str) -> Route | None:
        """Return the route for a normalized `host` and `path`; None for no route, an ACME or an ambiguous path."""
        if not self.acme_challenges.is_empty and self.acme_challenges.file(path) is not None:
            return None
        route = self._table.find(host, path)
        return route if route is not None and stays_below(path, route.prefix) else None

    def origin_of(self, fields: Sequence[Field], peer: str, connected: Connected) -> Origin:
        """Return the origin of a request with `fields`, received from `peer` over `connected`."""
        return origin_of(fields, peer, b"https" if is_secure(connected) else b"http", self.is_trusted)

    def should_redirect(self, route: Route, host: str, fields: Sequence[Field]) -> bool:
        """Return whether a request over plain HTTP belongs on HTTPS. `fields` must include its forwarding headers.

        Nobody has asked for an automatic redirect, so it must break nothing. It waits for the public certificate,
        because browsers remember a 308. It also spares what a CDN or a tunnel may have received over HTTPS, whose
        client would be sent round in a loop. Believing a stranger about that gives nobody any rights.
        """
        if not route.has_automatic_redirect:
            return route.to_https
        chain = self.certificates.find(host)
        if chain is None or chain.is_from_ingress_ca:
            return False
        return not is_forwarded(fields) or origin_of(fields, "", b"", lambda _: True).scheme == b"http"

    def https_url(self, head: RequestHead, *, allows_address: bool = False) -> str | None:
        """Return the HTTPS URL for `head`, or None if its host has no certificate or TLS is not served.

        If this `allows_address`, an IP address has the node's own certificate.
        """
        name = normalize_host(head.host)
        server_name: str | None = name
        if allows_address:
            with suppress(ValueError):
                ip_address(name.strip("[]"))
                server_name = None
        if self.https_port is None or not head.target.startswith("/") or self.certificates.find(server_name) is None:
            return None
        return f"https://{name}{'' if self.https_port == HTTPS_PORT else f':{self.https_port}'}{head.target}"

    def not_sent(self, route: Route, target: Target, cookie: bytes) -> None:
        """Undo the last `choose`, because the request will choose again."""
        if route.turns and cookie_of(target.allocation) != cookie:
            self._turns.give_back(route.service)

    def is_elsewhere(self, head: RequestHead) -> bool:
        """Return whether another process serves this request."""
        route = self._table.match(head.host, head.path, head) if self.is_worker else None
        return route is not None and route.care is not None and route.care.rules.ask == ELSEWHERE

    def route_for(self, head: RequestHead) -> Route:
        """Return the route for `head`. Raises RejectedRequestError: 404 without one, 400 if the path is ambiguous."""
        route = self._table.match(head.host, head.path, head)
        if route is None:
            page = (b"text/html; charset=utf-8", self.not_found_page) if self.not_found_page else None
            raise RejectedRequestError(404, may_keep_alive=not head.has_body, page=page)
        if not (route.is_lenient or stays_below(head.path, route.prefix)):
            raise RejectedRequestError(400, "This path is ambiguous. Remove any .., // or unnecessary % escapes.")
        return route

    @property
    def has_lenient_route(self) -> bool:
        """Whether a head that the strict parser refuses may still have a route."""
        return self._table.has_lenient_route

    def is_lenient(self, head: RequestHead) -> bool:
        """Return whether the route for `head` leaves it to the app to judge the request."""
        route = self._table.match(head.host, head.path, head)
        return route is not None and route.is_lenient

    @contextmanager
    def serving_published_port(self) -> Iterator[None]:
        """Count a request to a published port 80. Raises RejectedRequestError if it has used up its share."""
        if self._published_requests >= SHARE_OF_CONNECTIONS * self.limits.connections_max:
            raise RejectedRequestError(503)
        self._published_requests += 1
        try:
            yield
        finally:
            self._published_requests -= 1

    def choose(
        self,
        route: Route,
        tried: Sequence[AllocationId],
        cookie: bytes = b"",
        *,
        has_waited: bool = False,
        drawn: Target | None = None,
    ) -> Target | None:
        """Choose the target for a request; None if no untried replica is ready and has capacity.

        The replica named by the sticky `cookie` is preferred, and queued requests get free capacity first. `drawn` is
        an earlier choice for this request (see `not_sent`) and is kept unless it has become busier; otherwise a replica
        without a pooled connection would have to win twice.
        """
        if route.copy_max and not has_waited and self.queue.has_waiters(route.service):
            return None
        if cookie:
            for target in self._available(route, route.targets):
                if cookie_of(target.allocation) == cookie and target.allocation not in tried:
                    return target
        # A retry may go to any revision.
        return self._pick(route, route.targets if tried else None, tried, drawn)

    def _pick(
        self,
        route: Route,
        among: Sequence[Target] | None = None,
        tried: Sequence[AllocationId] = (),
        drawn: Target | None = None,
    ) -> Target | None:
        """Pick from `among`, or if that is None, from the revision whose turn it is."""
        targets = route.targets if among is None else among
        if route.turns and among is None:
            targets = route.of_revision[self._turns.next(route.service, route.turns)]
        if self.outliers.failing or route.copy_max:
            targets = self._available(route, targets) or (self._available(route, route.targets) if route.turns else ())
        pick = pick_near if route.is_spread else pick_target
        chosen = pick(targets, self._in_flight.count, self.rng, tried)
        if drawn is not None and chosen is not None and drawn in targets:
            count = self._in_flight.count
            if count(drawn.allocation) <= count(chosen.allocation):
                return drawn
        if route.slow_start_s and chosen is not None and self._is_warming(chosen, route.slow_start_s):
            return pick(targets, self._in_flight.count, self.rng, (*tried, chosen.allocation)) or chosen
        return chosen

    def _available(self, route: Route, targets: Sequence[Target]) -> Sequence[Target]:
        """Return the `targets` that are not ejected and have capacity."""
        if self.outliers.failing:
            now = self.clock.now()
            targets = (
                self.outliers.allowed_by_breaker(targets, now)
                if route.has_breaker
                else self.outliers.not_ejected(targets, now)
            )
        return [one for one in targets if self._has_capacity(route, one)] if route.copy_max else targets

    def _has_capacity(self, route: Route, target: Target) -> bool:
        return not route.copy_max or self._in_flight.count(target.allocation) < route.copy_max

    def breaker_open_s(self, route: Route) -> float:
        """Return the seconds until the route's circuit breaker lets a request through; 0 if it does now."""
        if not (route.has_breaker and self.outliers.failing):
            return 0.0
        seconds = self.outliers.breaker_open_s(route.targets, self.clock.now())
        if seconds:
            self.counters.shut_out += 1
            if route.service not in self._open_breakers:
                self._open_breakers.add(route.service)
                self.breaker_changed(route.service, True)
        return seconds

    def _is_warming(self, target: Target, slow_start_s: float) -> bool:
        """Return whether slow start skips `target` this time; the probability falls linearly from one to zero."""
        age_s = self.clock.now() - self._routed.get(target.allocation, Instant(0.0))
        return age_s < self.rng.random() * slow_start_s

    def record_upstream_error(self, allocation: AllocationId, *, has_refused: bool) -> None:
        """Record a request that got no response; `has_refused` if the connection was never established."""
        self.counters.upstream_errors += 1
        self._failed(allocation, has_refused=has_refused)

    def report_invalid_response(self, service: ServiceId | None, defect: str) -> None:
        """Log why a response was rejected, at most once a minute for each service. The app's own log shows no error."""
        now = self.clock.now()
        if now >= self._next_report_at.get(service, now):
            self._next_report_at[service] = now + 60
            _log.warning("rejected an invalid response", service=service, reason=defect)

    def _failed(self, allocation: AllocationId, *, has_refused: bool = False) -> None:
        longest_s = BREAK_S_MAX if allocation in self._guarded else EJECT_S_MAX
        self.outliers.failed(allocation, self.clock.now(), has_refused=has_refused, out_s_max=longest_s)

    def may_retry(self, *, is_unsent: bool) -> bool:
        """Return whether a retry is allowed, and count it if so.

        Unsent requests are exempt from the budget: they put no load on a replica, and hundreds fail when a host dies.
        """
        self._unsent_retries += is_unsent
        sent_again = self.counters.retries - self._unsent_retries
        if not (is_unsent or self._budget.allows(self.clock.now(), self.counters.requests, sent_again)):
            return False
        self.counters.retries += 1
        return True

    async def wait_for_replica(self, head: RequestHead, route: Route, deadline: float, *, for_room: bool) -> bool:
        """Wait until the targets for `head` differ from those of `route`; return False on timeout.

        Also return when the route is shut or opened, and with `for_room`, when a target has capacity and earlier
        waiters have been served.
        """
        self.counters.waited += for_room or not route.targets
        if not (route.targets or route.is_shut):
            self.activity.wanted(route.service)
        has_turn = not self.queue.has_waiters(route.service)

        def is_over() -> bool:
            nonlocal has_turn
            may_enter, has_turn = has_turn, True
            now = self._table.match(head.host, head.path, head)
            if now is None or now.is_shut != route.is_shut or (now.targets and now.targets != route.targets):
                return True
            return for_room and may_enter and any(self._has_capacity(now, one) for one in now.targets)

        return await self.queue.wait(
            route.service, is_over, deadline=deadline, count_max=route.queue_max, for_room=for_room
        )

    @contextmanager
    def serving(self, allocation: AllocationId) -> Iterator[trio.CancelScope]:
        """Count a request to `allocation`; the scope is cancelled if a drain times out."""
        scope = trio.CancelScope()
        self.begin(allocation, scope)
        try:
            with scope:
                yield scope
        finally:
            self.end(allocation, scope)

    def begin(self, allocation: AllocationId, exchange: Cancellable) -> None:
        """Count a request to `allocation`; `exchange` is cancelled if a drain times out."""
        if self.outliers.failing:
            self.outliers.attempted(allocation, self.clock.now())
        self._in_flight.started(allocation)
        if self._sleepers and (service := self._sleepers.get(allocation)) is not None:
            self.activity.begin(id(exchange), service)
        self._exchanges.setdefault(allocation, {})[id(exchange)] = exchange

    def end(self, allocation: AllocationId, exchange: Cancellable) -> None:
        """Finish a request counted by `begin`."""
        self._in_flight.ended(allocation)
        if self.activity.open:
            self.activity.end(id(exchange))
        exchanges = self._exchanges[allocation]
        del exchanges[id(exchange)]
        if self._limited and (service := self._limited.get(allocation)) is not None:
            self.queue.notify_capacity(service)
        if not exchanges and self._emptied:
            emptied = self._emptied.pop(allocation, None)
            if emptied is not None:
                emptied.set()

    def record_response(
        self, route: Route, allocation: AllocationId, status: int, seconds: float, method: bytes, target: str
    ) -> None:
        """Count a final response for `target` from `allocation` whose head arrived after `seconds`."""
        if status >= 500:
            self._failed(allocation)
            self.metrics.add_failing_path(route.service, route.name, target)
        elif allocation in self.outliers.failing:
            self.record_recovery(route.service, allocation)
        self.counters.responses[min(status // 100, 5)] += 1
        self.metrics.add(route.service, route.name, status, seconds)
        if status < 500:
            self.metrics.add_path(route.service, method, target, status)

    def record_recovery(self, service: ServiceId, allocation: AllocationId) -> None:
        """Record that a failing replica has responded without a server error."""
        self.outliers.succeeded(allocation, self.clock.now())
        if service in self._open_breakers:
            self._open_breakers.remove(service)
            self.breaker_changed(service, False)

    def record_rejection(self, route: Route, status: int, target: str) -> None:
        """Count a request on `route` that was immediately rejected with `status`."""
        self.counters.requests += 1
        self.counters.responses[status // 100] += 1
        if status >= 500:
            self.record_proxy_error(route, 0.0, target)

    def record_proxy_error(self, route: Route | None, seconds: float, target: str) -> None:
        """Count an error response that the proxy generated after `seconds`, because the service gave none."""
        if route is not None:
            self.metrics.add(route.service, route.name, None, seconds)
            self.metrics.add_failing_path(route.service, route.name, target)

    @property
    def relays(self) -> Relays:
        """The passthrough relays."""
        return self._table.relays

    def held_output(self, client: BufferedSocket, hold: WriteHold) -> HeldOutput:
        """Return the queue for a stream to `client` that is confirmed under `hold`."""
        return HeldOutput(client, hold, self.confirmations.confirm, self._held_backlog)

    def upload_pacer(self, client: BufferedSocket, hold: WriteHold | None) -> UploadPacer:
        """Return the pacer for what `client` sends under `hold`."""
        return UploadPacer(self.confirmations.confirm_writes, hold, client, self._upload_speeds)

    def tunnel_hold(
        self, client: BufferedSocket, hold: WriteHold | None, is_held_now: Callable[[], bool]
    ) -> TunnelHold:
        """Return what holds a tunnel that began under `hold`. `is_held_now` tells whether a new one would be held."""
        if hold is None:
            return TunnelHold(is_outdated=lambda: bool(self._holding) and is_held_now())
        return TunnelHold(self.held_output(client, hold), self.upload_pacer(client, hold))

    def is_held(self, head: RequestHead) -> bool:
        """Return whether the route for `head` holds output."""
        route = self._table.match(head.host, head.path, head)
        return route is not None and route.hold is not None

    def present_hold(self, method: bytes, host: str, path: str, head: RequestHead | None = None) -> WriteHold | None:
        """Return the hold that a request would get if it began now."""
        route = self._table.match(host, path, head)
        return None if route is None else route.hold_for(method)

    def has_begun_to_hold(self, route: Route) -> bool:
        """Return whether `route` holds nothing although its service now fails over. It may just have opted out."""
        return route.hold is None and route.service in self._holding

    def pick_for(self, relay: Relay, tried: Sequence[AllocationId]) -> Target | None:
        """Pick the target for a passthrough connection; None if no untried replica is ready."""
        if not relay.targets:
            self.activity.wanted(relay.service)
        pick = pick_near if relay.is_spread else pick_target
        return pick(relay.targets, self._in_flight.count, self.rng, tried)

    async def wait_table(self, deadline: float | None) -> bool:
        """Wait for a new table; return False at `deadline` (trio time)."""
        with trio.CancelScope(deadline=math.inf if deadline is None else deadline):
            await self._table_changed.wait()
            return True
        return False

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Wait until the table has no target for `allocation`."""
        while allocation in self._routed:
            await self._table_changed.wait()

    async def drain(self, allocation: AllocationId, timeout_s: float, *, aborts: bool = True) -> int:
        """Wait up to `timeout_s` for requests to `allocation` to finish, then abort the rest and return their count.

        The caller must first remove the allocation from the table. Without `aborts`, the rest go on.
        """
        self._in_flight.begin(allocation, self.clock.now(), timeout_s)
        # Read once: a concurrent drain of the same allocation removes the deadline when it ends.
        remaining_s = max(0.0, self._in_flight.deadline(allocation) - self.clock.now())
        try:
            with trio.move_on_after(remaining_s):
                while not self._in_flight.is_over(allocation, self.clock.now()):
                    await self._emptied.setdefault(allocation, trio.Event()).wait()
        finally:
            # If a cancelled drain left its deadline behind, the next one would cut off every request at once.
            cut_off = self._in_flight.finish(allocation)
        if not aborts:
            return 0
        for exchange in list(self._exchanges.get(allocation, {}).values()):
            exchange.cancel()
        self.counters.cut_off += cut_off
        if self._exchanges.get(allocation):  # fast path requests have already ended
            with trio.move_on_after(_CUT_OFF_GRACE_S):
                await self._emptied.setdefault(allocation, trio.Event()).wait()
        return cut_off

    def queues(self) -> dict[ServiceId, float]:
        """Return the used fraction of each service's request queue, omitting empty queues."""
        waiting = self.queue.counts()
        rooms = {one.service: one.queue_max for one in self._table.routes() if not one.is_shut} if waiting else {}
        return {service: count / rooms[service] for service, count in waiting.items() if rooms.get(service)}

    def stats(self) -> ProxyStats:
        """Return a snapshot of the counters and gauges."""
        counters = self.counters
        return msgspec.structs.replace(
            counters,
            responses=list(counters.responses),
            in_flight=self._in_flight.total(),
            waiting=self.queue.total(),
            upstream_idle=self.pool.idle_count(),
            unlogged=0 if self.access_log is None else self.access_log.dropped,
            table_revision=self._table.revision,
        )

    def count_bug(self) -> None:
        """Count an unexpected exception."""
        self.counters.bugs += 1

    def fresh_request_id(self) -> bytes:
        """Return a random request id of sixteen hex digits."""
        return b"%08x%08x" % (int(self.rng.random() * 2**32), int(self.rng.random() * 2**32))

    def check_invariants(self) -> None:
        """Assert that the in-flight counts match the exchanges."""
        self._in_flight.check_invariants()
        for allocation, exchanges in self._exchanges.items():
            assert len(exchanges) == self._in_flight.count(allocation), f"{allocation}: exchanges and count differ"


def _names_of(routes: Iterable[Route]) -> set[tuple[ServiceId, str]]:
    return {(route.service, route.name) for route in routes}
