"""What all connections of a proxy share: the table, what is in flight, the counters."""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import ip_address
from typing import Protocol

import msgspec
import trio

from node.proxy.access_log import AccessLog
from node.proxy.balancer import pick_near, pick_target
from node.proxy.certificates import build_certificate_table
from node.proxy.drain import InFlight
from node.proxy.faults import RefusedRequestError
from node.proxy.gate import Gate
from node.proxy.heads import Field, RequestHead
from node.proxy.inside import Doors
from node.proxy.latency import Latencies
from node.proxy.limits import ProxyLimits
from node.proxy.origin import Origin, origin_of
from node.proxy.outliers import BREAK_S_MAX, OUT_S_MAX, Outliers, RetryBudget
from node.proxy.paths import stays_below
from node.proxy.proofs import ProofBoard
from node.proxy.queue import RequestQueue
from node.proxy.routes import Relay, Relays, Route, RouteTable, Target, build_route_table, normalize_host
from node.proxy.rules import ELSEWHERE, Network, cookie_of
from node.proxy.shares import TurnCounter
from node.proxy.upstream import UpstreamPool
from node.proxy.uses import Uses
from node.proxy.wires import Connected, is_secure
from node.telemetry.spans import Tracer
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import Instant
from orca.sources import Clock, Rng

_CUT_OFF_GRACE_S = 5.0
HTTPS_PORT = 443
"""What needs not be written in a URL."""


class ProxyStats(msgspec.Struct, kw_only=True):
    """Counters since the start; `in_flight`, `waiting`, `connections` and `upstream_idle` are of this moment.

    `responses` counts final answers by status class, `responses[4]` the 4xx; index 1
    counts tunnels (101). `upstream_errors` counts tries that failed, `cut_off` requests
    ended by a drain, `broken` answers that broke off, `bugs` connections ended by an
    error that nobody expected, `waited` requests for which no copy was ready when they
    came. `evicted` idle connections closed to make room. `handshakes` are those of TLS that
    succeeded, `handshakes_failed` those that did not: too slow, no TLS, or a name without a certificate.
    `shut_out` requests were refused because every copy of their service had failed.
    `datagrams` came from clients and were passed on; those `datagrams_dropped` found nobody, or no room.
    `unlogged` requests are missing in the access log. `turned_away` connections came from clients that had too many.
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
    """Something that carries a request and can be told to stop."""

    def cancel(self) -> None:
        """Stop as soon as may be."""
        ...


class Traffic:
    """State of one proxy; everything here is synchronous but `drain`."""

    def __init__(self, clock: Clock, rng: Rng, limits: ProxyLimits, trusted: Sequence[Network]) -> None:
        self.clock = clock
        self.rng = rng
        self.limits = limits
        self.counters = ProxyStats()
        self.latencies = Latencies()
        self.pool = UpstreamPool(clock, limits)
        self.queue = RequestQueue()
        self.gate = Gate(clock)
        self.outliers = Outliers()
        self._budget = RetryBudget()
        self._unsent_retries = 0
        self.certificates = build_certificate_table(())
        self.https_port: int | None = None
        """Where TLS is served, None where it is not."""
        self.access_log: AccessLog | None = None
        """Who wants to know of each request; None: nobody."""
        self.proofs = ProofBoard(clock.now)
        """What a public CA is shown instead of a copy."""
        self.not_found_page = b""
        """In HTML, for requests that no service takes; empty: the proxy's own words."""
        self.tracer: Tracer | None = None
        """Who follows some of them; None: nobody."""
        self.breaker_changed: Callable[[ServiceId, bool], None] = lambda _service, _is_open: None
        """Hears when the requests for a service begin to be refused, as every copy has failed, and when that ends."""
        self._shut: set[ServiceId] = set()
        self._guarded: set[AllocationId] = set()
        self._limited: dict[AllocationId, ServiceId] = {}
        """Copies with a limit of requests under way."""
        self.is_one_of_many = False
        """Whether some requests are served by another process of the node."""
        self.doors: Doors = {}
        """To copies that are asked without a connection."""
        self.uses = Uses()
        self._sleepers: dict[AllocationId, ServiceId] = {}
        """Copies of services that may sleep."""
        self.ending = trio.Event()
        """Set when the proxy ends soon: each answer is the last on its connection."""
        self._turns = TurnCounter()
        self._trusted = tuple(trusted)
        self._table = build_route_table(())
        self._routed: dict[AllocationId, Instant] = {}
        self._table_changed = trio.Event()
        self._in_flight = InFlight()
        self._exchanges: dict[AllocationId, dict[int, Cancellable]] = {}
        self._emptied: dict[AllocationId, trio.Event] = {}

    def set_table(self, table: RouteTable) -> None:
        """Route by `table` from the next try on."""
        self._table = table
        self.pool.keep_only(table.targets())
        named = {(route.service, route.name) for route in table.routes()}
        services = frozenset(service for service, _ in named)
        self._turns.keep_only(services)
        self.latencies.keep_only(named)
        now = self.clock.now()
        self._routed = {one.allocation: self._routed.get(one.allocation, now) for one in table.targets()}
        self.outliers.keep_only(self._routed)
        self._limited = {
            one.allocation: route.service for route in table.routes() if route.copy_max for one in route.targets
        }
        self._sleepers = {
            one.allocation: service.service
            for service in table.services
            if service.may_sleep
            for one in service.targets
        }
        self._guarded = {one.allocation for route in table.routes() if route.has_breaker for one in route.targets}
        self._shut &= services
        for gone in [one for one, exchanges in self._exchanges.items() if not exchanges and one not in self._routed]:
            del self._exchanges[gone]
        self._table_changed.set()
        self._table_changed = trio.Event()
        self.queue.table_changed()

    def is_trusted(self, peer: str) -> bool:
        """Whether `peer` may speak for the clients behind it."""
        if not self._trusted:
            return False
        address = ip_address(peer.partition("%")[0])
        return any(address in network for network in self._trusted)

    def find(self, host: str, path: str) -> Route | None:
        """Where a request for `host`, normalized, and `path` goes; None without a route, or when it is for nobody."""
        if not self.proofs.is_empty and self.proofs.file(path) is not None:
            return None
        route = self._table.find(host, path)
        return route if route is not None and stays_below(path, route.prefix) else None

    def origin_of(self, fields: Sequence[Field], peer: str, connected: Connected) -> Origin:
        """Whom a request with `fields` is from, which came from `peer` over `connected`."""
        return origin_of(fields, peer, b"https" if is_secure(connected) else b"http", self.is_trusted)

    def secure_place(self, head: RequestHead) -> str | None:
        """The URL of `head` in HTTPS; None where its host has no certificate, or nothing serves TLS."""
        name = normalize_host(head.host)
        if self.https_port is None or not head.target.startswith("/") or self.certificates.find(name) is None:
            return None
        return f"https://{name}{'' if self.https_port == HTTPS_PORT else f':{self.https_port}'}{head.target}"

    def not_sent(self, route: Route, target: Target, cookie: bytes) -> None:
        """`target`, which `choose` gave last, is not asked: the request will choose again."""
        if route.turns and cookie_of(target.allocation) != cookie:
            self._turns.give_back(route.service)

    def is_elsewhere(self, head: RequestHead) -> bool:
        """Whether requests like `head` are served by another process."""
        route = self._table.match(head.host, head.path, head) if self.is_one_of_many else None
        return route is not None and route.care is not None and route.care.rules.ask == ELSEWHERE

    def route_for(self, head: RequestHead) -> Route:
        """Where requests like `head` go now. Raises RefusedRequestError: 404 without a route, 400 for two."""
        route = self._table.match(head.host, head.path, head)
        if route is None:
            page = (b"text/html; charset=utf-8", self.not_found_page) if self.not_found_page else None
            raise RefusedRequestError(404, may_keep_alive=not head.has_body, page=page)
        if not stays_below(head.path, route.prefix):
            raise RefusedRequestError(400, "This path can be read in two ways. Write it without .., // or needless %.")
        return route

    def choose(
        self,
        route: Route,
        tried: Sequence[AllocationId],
        cookie: bytes = b"",
        *,
        has_waited: bool = False,
        drawn: Target | None = None,
    ) -> Target | None:
        """Who gets the next request on `route`; None when nobody is ready and has room, or all were tried.

        A copy that `cookie` stands for is preferred. Room is first for those who have waited for it.
        `drawn` was chosen for this request before (`not_sent`), and stays chosen unless it has become the busier one:
        else a copy without an open connection would have to win twice.
        """
        if route.copy_max and not has_waited and self.queue.is_waited_for(route.service):
            return None
        if cookie:
            for target in self._open_of(route, route.targets):
                if cookie_of(target.allocation) == cookie and target.allocation not in tried:
                    return target
        # Once its revision had its turn anybody who answers will do.
        return self._pick(route, route.targets if tried else None, tried, drawn)

    def _pick(
        self,
        route: Route,
        among: Sequence[Target] | None = None,
        tried: Sequence[AllocationId] = (),
        drawn: Target | None = None,
    ) -> Target | None:
        """Who gets the next request on `route`, of those `among` which to choose; None: of those whose turn it is."""
        targets = route.targets if among is None else among
        if route.turns and among is None:
            targets = route.of_revision[self._turns.next(route.service, route.turns)]
        if self.outliers.failing or route.copy_max:
            targets = self._open_of(route, targets) or (self._open_of(route, route.targets) if route.turns else ())
        pick = pick_near if route.is_spread else pick_target
        chosen = pick(targets, self._in_flight.count, self.rng, tried)
        if drawn is not None and chosen is not None and drawn in targets:
            count = self._in_flight.count
            if count(drawn.allocation) <= count(chosen.allocation):
                return drawn
        if route.slow_start_s and chosen is not None and self._is_warming(chosen, route.slow_start_s):
            return pick(targets, self._in_flight.count, self.rng, (*tried, chosen.allocation)) or chosen
        return chosen

    def _open_of(self, route: Route, targets: Sequence[Target]) -> Sequence[Target]:
        """Those of `targets` that may get a request on `route` now."""
        if self.outliers.failing:
            now = self.clock.now()
            targets = self.outliers.not_shut(targets, now) if route.has_breaker else self.outliers.fit(targets, now)
        return [one for one in targets if self._has_room(route, one)] if route.copy_max else targets

    def _has_room(self, route: Route, target: Target) -> bool:
        return not route.copy_max or self._in_flight.count(target.allocation) < route.copy_max

    def shut_s(self, route: Route) -> float:
        """How long requests on `route` are refused, since every copy has failed; 0 where they are not."""
        if not (route.has_breaker and self.outliers.failing):
            return 0.0
        seconds = self.outliers.shut_s(route.targets, self.clock.now())
        if seconds:
            self.counters.shut_out += 1
            if route.service not in self._shut:
                self._shut.add(route.service)
                self.breaker_changed(route.service, True)
        return seconds

    def _is_warming(self, target: Target, slow_start_s: float) -> bool:
        """Whether a copy that is new passes this request on: always at first, then less and less often."""
        age_s = self.clock.now() - self._routed.get(target.allocation, Instant(0.0))
        return age_s < self.rng.random() * slow_start_s

    def lost(self, allocation: AllocationId, *, has_refused: bool) -> None:
        """A request to `allocation` got no answer; `has_refused`: not even a connection."""
        self.counters.upstream_errors += 1
        self._failed(allocation, has_refused=has_refused)

    def _failed(self, allocation: AllocationId, *, has_refused: bool = False) -> None:
        longest_s = BREAK_S_MAX if allocation in self._guarded else OUT_S_MAX
        self.outliers.failed(allocation, self.clock.now(), has_refused=has_refused, out_s_max=longest_s)

    def may_retry(self, *, is_unsent: bool) -> bool:
        """Whether one more request may be tried again; counts it then.

        One that `is_unsent` always may: it has burdened no copy, and when a computer dies hundreds fail at once.
        """
        self._unsent_retries += is_unsent
        sent_again = self.counters.retries - self._unsent_retries
        if not (is_unsent or self._budget.takes(self.clock.now(), self.counters.requests, sent_again)):
            return False
        self.counters.retries += 1
        return True

    async def wait_for_copy(self, head: RequestHead, route: Route, deadline: float, *, for_room: bool) -> bool:
        """Wait until the table has other targets for `head` than `route` had; False when none came in time.

        `for_room`: one that has few enough requests under way will do as well, when those have theirs who came before.
        """
        self.counters.waited += for_room or not route.targets
        if not route.targets:
            self.uses.wanted(route.service)
        has_turn = not self.queue.is_waited_for(route.service)

        def is_over() -> bool:
            nonlocal has_turn
            may_enter, has_turn = has_turn, True
            now = self._table.match(head.host, head.path, head)
            if now is None or (now.targets and now.targets != route.targets):
                return True
            return for_room and may_enter and any(self._has_room(now, one) for one in now.targets)

        return await self.queue.wait(
            route.service, is_over, deadline=deadline, count_max=route.queue_max, for_room=for_room
        )

    @contextmanager
    def serving(self, allocation: AllocationId) -> Iterator[trio.CancelScope]:
        """Count one request to `allocation`; the scope is cancelled when a drain cuts it off."""
        scope = trio.CancelScope()
        self.begin(allocation, scope)
        try:
            with scope:
                yield scope
        finally:
            self.end(allocation, scope)

    def begin(self, allocation: AllocationId, exchange: Cancellable) -> None:
        """Count one request to `allocation`; `exchange` is cancelled when a drain cuts it off."""
        if self.outliers.failing:
            self.outliers.asked(allocation, self.clock.now())
        self._in_flight.started(allocation)
        if self._sleepers and (service := self._sleepers.get(allocation)) is not None:
            self.uses.begin(id(exchange), service)
        self._exchanges.setdefault(allocation, {})[id(exchange)] = exchange

    def end(self, allocation: AllocationId, exchange: Cancellable) -> None:
        """What `begin` began is over."""
        self._in_flight.ended(allocation)
        if self.uses.open:
            self.uses.end(id(exchange))
        exchanges = self._exchanges[allocation]
        del exchanges[id(exchange)]
        if self._limited and (service := self._limited.get(allocation)) is not None:
            self.queue.has_room(service)
        if not exchanges and self._emptied:
            emptied = self._emptied.pop(allocation, None)
            if emptied is not None:
                emptied.set()

    def answered(self, route: Route, allocation: AllocationId, status: int, seconds: float) -> None:
        """Count a final answer of `allocation`, whose head came so long after its request."""
        service = route.service
        if status >= 500:
            self._failed(allocation)
        elif allocation in self.outliers.failing:
            self.outliers.succeeded(allocation, self.clock.now())
            if service in self._shut:
                self._shut.remove(service)
                self.breaker_changed(service, False)
        self.counters.responses[status // 100] += 1
        self.latencies.add(service, route.name, status, seconds)

    def refused(self, route: Route, status: int) -> None:
        """Count a request on `route` that was answered with `status` as soon as it came."""
        self.counters.requests += 1
        self.counters.responses[status // 100] += 1
        if status >= 500:
            self.failed(route)

    def failed(self, route: Route | None) -> None:
        """Count an answer of the proxy's own, because the service of `route` gave none."""
        if route is not None:
            self.latencies.fail(route.service, route.name)

    @property
    def relays(self) -> Relays:
        """What is passed on as it is."""
        return self._table.relays

    def pick_for(self, relay: Relay, tried: Sequence[AllocationId]) -> Target | None:
        """Where to pass a connection on to; None when nobody is ready, or all were tried."""
        if not relay.targets:
            self.uses.wanted(relay.service)
        pick = pick_near if relay.is_spread else pick_target
        return pick(relay.targets, self._in_flight.count, self.rng, tried)

    async def wait_table(self, deadline: float | None) -> bool:
        """Wait for another table; False when none came by `deadline`, in trio's time."""
        with trio.CancelScope(deadline=math.inf if deadline is None else deadline):
            await self._table_changed.wait()
            return True
        return False

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Return when the table has no target of `allocation`."""
        while allocation in self._routed:
            await self._table_changed.wait()

    async def drain(self, allocation: AllocationId, timeout_s: float) -> int:
        """Wait until nothing is in flight to `allocation`; after `timeout_s` cut the rest off.

        Gives how many were cut off. The caller has set a table without it before.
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
        for exchange in list(self._exchanges.get(allocation, {}).values()):
            exchange.cancel()
        self.counters.cut_off += cut_off
        if self._exchanges.get(allocation):  # those in the fast lane have ended at once
            with trio.move_on_after(_CUT_OFF_GRACE_S):
                await self._emptied.setdefault(allocation, trio.Event()).wait()
        return cut_off

    def queues(self) -> dict[ServiceId, float]:
        """How much of each service's room for waiting requests is taken, where any is."""
        waiting = self.queue.counts()
        rooms = {one.service: one.queue_max for one in self._table.routes()} if waiting else {}
        return {service: count / rooms[service] for service, count in waiting.items() if rooms.get(service)}

    def stats(self) -> ProxyStats:
        """A copy of the counters with the present gauges."""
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

    def fresh_request_id(self) -> bytes:
        """Sixteen hex digits."""
        return b"%08x%08x" % (int(self.rng.random() * 2**32), int(self.rng.random() * 2**32))

    def check_invariants(self) -> None:
        """Raises AssertionError when the counts and the exchanges disagree."""
        self._in_flight.check_invariants()
        for allocation, exchanges in self._exchanges.items():
            assert len(exchanges) == self._in_flight.count(allocation), f"{allocation}: exchanges and count differ"
