"""Derive request rates, error rates and latency percentiles from the counters of the cluster's proxies. No I/O.

A node that is busy on a route measures it alone, which also reveals a fault between that node and the replicas.
Otherwise it adds the requests that other nodes report. It asks for those only after a bad request of its own, or while
it has an alert open, so a healthy cluster exchanges nothing.

Errors count against the revision that produced them: a built-in alert does not begin with those from before a deploy,
rollback or restart in the project. One that is open already still needs successful requests to resolve.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from msgspec.structs import replace

from node.core.monitoring.traffic_report import RecentRequests, ServiceReport, TrafficReport, TrafficStep
from node.monitoring.timeseries.handovers import Handover, present_steps
from node.monitoring.timeseries.traffic_windows import (
    BAD_MIN,
    MEASURES,
    REQUESTS_MIN,
    WINDOW_S,
    WINDOW_S_MAX,
    Measure,
    Steps,
    is_busy,
    read,
    requests_in,
    window_of,
)
from node.proxy.request_metrics import NO_TRAFFIC, ServiceTraffic
from orca.model.ids import NodeId, ServiceId

RECENT_S: Final = 120
"""How long a service is measured after a request: long enough to bridge the gaps at one request a minute."""
REPORT_AGAIN_S: Final = 30
"""A node that has just started takes a report for new, so an unchanged one is sent again after this time."""

type _Routes = Mapping[str, Steps]
type _Values = dict[str, dict[ServiceId, float]]


def _no_values() -> _Values:
    return {one.rule.figure: {} for one in MEASURES}


@dataclass(frozen=True)
class TrafficFigures:
    """Values by metric and service, each of the worst route, so that many images do not hide a failing checkout."""

    shown: _Values = field(default_factory=_no_values)
    """For the time series."""
    custom: _Values = field(default_factory=_no_values)
    """For custom rules, which need a full window to fire."""
    verdicts: _Values = field(default_factory=_no_values)
    """For the built-in rules."""
    responding: set[ServiceId] = field(default_factory=set)
    """The services with an open alert whose latest requests succeeded, on any node."""


class RequestRates:
    """The responses per second of each service with traffic."""

    def __init__(self) -> None:
        self._totals: dict[ServiceId, int] = {}
        self._at_s: float | None = None

    def step(self, now: Mapping[ServiceId, ServiceTraffic], now_s: float) -> dict[ServiceId, float]:
        """Return the rates since the previous call, which is a second ago unless the node was stalled."""
        before, self._totals = self._totals, {service: one.responses for service, one in now.items()}
        before_s, self._at_s = self._at_s, now_s
        if before_s is None:
            return {}
        elapsed_s = max(1, round(now_s - before_s))
        counts = ((service, total - before.get(service, 0)) for service, total in self._totals.items())
        return {service: count / elapsed_s for service, count in counts if count >= 0}


class _History:
    """The steps of one service on this node."""

    def __init__(self) -> None:
        self.routes: dict[str, list[TrafficStep]] = {}
        self.failing_paths: dict[int, dict[str, int]] = {}
        self.newest_s = self.bad_s = -WINDOW_S_MAX
        self._counted = NO_TRAFFIC

    def add(self, traffic: ServiceTraffic, now_s: int, *, is_kept: bool) -> None:
        """Add what has happened since the previous call, or without `is_kept`, forget everything up to now."""
        if traffic != self._counted:
            for name, route in traffic.routes.items():
                step = _difference(route, self._counted.routes.get(name, NO_TRAFFIC), now_s)
                if step.latencies:
                    self.routes[name] = window_of([*self.routes.get(name, ()), step], now_s)
                    self.newest_s = now_s
                    if any(one.bad(step) for one in MEASURES):
                        self.bad_s = now_s
            self.routes = {name: steps for name, steps in self.routes.items() if name in traffic.routes}
            self._add_failing_paths(traffic, now_s)
            self._counted = traffic.plus(NO_TRAFFIC)
        if not is_kept:
            self.routes, self.newest_s, self.bad_s = {}, -WINDOW_S_MAX, -WINDOW_S_MAX

    def _add_failing_paths(self, traffic: ServiceTraffic, now_s: int) -> None:
        for path, count in traffic.failing_paths.items():
            added = count - self._counted.failing_paths.get(path, 0)
            if added > 0:
                self.failing_paths.setdefault(now_s, {})[path] = added

        # A window never has more steps than this.
        while len(self.failing_paths) > REQUESTS_MIN:
            del self.failing_paths[min(self.failing_paths)]

    def needs_peers(self, now_s: int) -> bool:
        """Return whether a bad request was recent, and a route has too few requests to measure it here alone."""
        return now_s - self.bad_s < RECENT_S and not all(is_busy(one, now_s) for one in self.routes.values())


def _difference(now: ServiceTraffic, before: ServiceTraffic, at_s: int) -> TrafficStep:
    if now.errors < before.errors or now.responses < before.responses:
        before = NO_TRAFFIC  # the route was removed and added again
    counts = ((slot, count - before.latencies.get(slot, 0)) for slot, count in now.latencies.items())
    latencies = {slot: count for slot, count in counts if count > 0}
    return TrafficStep(at_s, now.responses - before.responses, now.errors - before.errors, latencies)


class TrafficMetrics:
    """One node's view of the error rates and latencies. Times are seconds of its monotonic clock."""

    def __init__(self) -> None:
        self._own: dict[ServiceId, _History] = {}
        self._peers: dict[NodeId, dict[ServiceId, ServiceReport]] = {}
        self._asking: set[ServiceId] = set()
        self._reported = TrafficReport()

    def update_peer(self, node: NodeId, report: TrafficReport, now_s: int) -> None:
        """Store the report of `node`; an empty report removes the node."""
        self._peers[node] = {
            service: replace(one, routes=_shifted(one.routes, now_s - report.at_s))
            for service, one in report.services.items()
        }
        if not report.services:
            del self._peers[node]

    def step(
        self,
        now: Mapping[ServiceId, ServiceTraffic],
        now_s: int,
        alerted: Collection[ServiceId],
        is_running: Callable[[ServiceId], bool],
        handovers: Callable[[str, ServiceId], Sequence[Handover]] = lambda _figure, _service: (),
    ) -> TrafficFigures:
        """Take the proxy's counters, every `STEP_S`. This node has an alert open or pending for `alerted`.

        `handovers` returns those after which a metric of a service is judged afresh, on the clock of `now_s`.
        """
        self._own = {service: self._own.get(service) or _History() for service in now}
        for service, history in self._own.items():
            history.add(now[service], now_s, is_kept=is_running(service))
        alerted = {service for service in alerted if is_running(service)}
        recent = {service: one for service, one in self._own.items() if now_s - one.newest_s < RECENT_S}
        self._asking = alerted | {service for service, one in recent.items() if one.needs_peers(now_s)}
        figures = TrafficFigures()
        for service in sorted(alerted | recent.keys()):
            whole, *routes = self._windows(service, now_s)
            if not whole:
                continue
            is_alerted = service in alerted
            if is_alerted and not whole[-1].errors and whole[-1].responses >= requests_in(whole[-1:]):
                figures.responding.add(service)
            for measure in MEASURES:
                name = measure.rule.figure
                shown, custom, verdict = _worst(measure, whole, routes, now_s, is_alerted=is_alerted)
                if verdict is not None and verdict >= measure.rule.warn:
                    verdict = _verdict_since(handovers(name, service), measure, [whole, *routes], now_s)
                if shown is not None and service in recent:
                    figures.shown[name][service] = shown
                if custom is not None:
                    figures.custom[name][service] = custom
                if verdict is not None and (is_alerted or now_s - recent[service].bad_s < RECENT_S):
                    figures.verdicts[name][service] = verdict
        return figures

    def _windows(self, service: ServiceId, now_s: int) -> list[Steps]:
        """Return the window of the whole service, and then those of its routes if it has several."""
        own = self._routes(service)
        peers = [one[service].routes for one in self._peers.values() if service in one]
        names = sorted(set(chain(own, *peers)))

        def window(chosen: Iterable[str]) -> Steps:
            steps = [step for name in chosen for step in own.get(name, ())]
            if not is_busy(steps, now_s):
                steps += [step for routes in peers for name in chosen for step in routes.get(name, ())]
            return window_of(steps, now_s)

        return [window(names), *filter(None, (window([name]) for name in names if len(names) > 1))]

    def _routes(self, service: ServiceId) -> _Routes:
        return self._own[service].routes if service in self._own else {}

    def recent_requests(self, service: ServiceId, now_s: int) -> RecentRequests:
        """Return the requests for `service` that this node's proxy has served lately."""
        history = self._own.get(service) or _History()
        steps = chain.from_iterable(_shifted(history.routes, -now_s).values())
        paths = {at_s - now_s: counts for at_s, counts in history.failing_paths.items()}
        return RecentRequests(steps=tuple(steps), failing_paths=paths)

    def report(self, now_s: int) -> TrafficReport | None:
        """Return what to tell the other nodes after a `step`, or None if they have it already."""
        asked = {service for one in self._peers.values() for service, told in one.items() if told.is_asking}
        services = {}
        for service in sorted(asked | self._asking):
            windows = ((name, tuple(window_of(steps, now_s))) for name, steps in self._routes(service).items())
            routes = {name: steps for name, steps in windows if steps}
            if routes or service in self._asking:
                services[service] = ServiceReport(service in self._asking, routes)
        is_due = now_s - self._reported.at_s >= REPORT_AGAIN_S and any(one.routes for one in services.values())
        if services == self._reported.services and not is_due:
            return None
        self._reported = TrafficReport(at_s=now_s, services=services)
        return self._reported


def _shifted(routes: _Routes, by_s: int) -> dict[str, tuple[TrafficStep, ...]]:
    return {name: tuple(replace(one, at_s=one.at_s + by_s) for one in steps) for name, steps in routes.items()}


def _worst(
    measure: Measure, whole: Steps, routes: Iterable[Steps], now_s: int, *, is_alerted: bool
) -> tuple[float | None, float | None, float | None]:
    """Return the value to show, the value for custom rules and the verdict. A route counts once it has evidence."""
    readings = [(whole, read(measure, whole, now_s))]
    for steps in routes:
        reading = read(measure, steps, now_s)
        if reading.bad >= BAD_MIN or reading.requests >= REQUESTS_MIN:
            readings.append((steps, reading))
    current = [one for steps, one in readings if now_s - steps[-1].at_s < RECENT_S]
    verdict = max((one.verdict for _, one in readings if one.verdict is not None), default=None)
    is_undecided = any(one.verdict is None and (steps is whole or one.bad >= BAD_MIN) for steps, one in readings)
    return (
        max((one.value for one in current), default=None),
        max((one.value for one in current if is_alerted or one.requests >= REQUESTS_MIN), default=None),
        None if is_undecided and (verdict or 0.0) < measure.rule.warn else verdict,
    )


def _verdict_since(
    handovers: Sequence[Handover], measure: Measure, windows: Sequence[Steps], now_s: int
) -> float | None:
    """Return the verdict on the present revisions. `windows` starts with that of the whole service."""
    whole, *routes = (present_steps(window, measure.bad, handovers) for window in windows)
    if not whole:
        return None
    _, _, verdict = _worst(measure, whole, filter(None, routes), now_s, is_alerted=False)
    return verdict


class FailureStreaks:
    """Counts each service's consecutive `failures`. A streak ends with a response below 500.

    After an idle minute, a stop or a change it is unknown, and the next failure starts a new one. `has_changed` returns
    whether the project of a service was changed within some seconds.
    """

    def __init__(
        self,
        failures: Callable[[ServiceTraffic], int],
        is_running: Callable[[ServiceId], bool],
        has_changed: Callable[[ServiceId, int], bool] = lambda _service, _within_s: False,
    ) -> None:
        self._has_changed = has_changed
        self._is_running = is_running
        self._failures = failures
        self._last: dict[ServiceId, tuple[int, int, int | None, int]] = {}

    def step(self, now: Mapping[ServiceId, ServiceTraffic]) -> dict[ServiceId, int]:
        """Return the known streaks. Call it every second."""
        before, self._last = self._last, {}
        for service, traffic in now.items():
            others, errors = sum(traffic.answers[:5]), self._failures(traffic)
            had_others, had_errors, streak, idle_s = before.get(service, (0, 0, None, 0))
            idle_s = idle_s + 1 if errors == had_errors else 0
            if others != had_others or errors < had_errors:
                streak = 0
            elif errors > had_errors:
                streak = (streak or 0) + errors - had_errors
            elif streak and self._is_outdated(service, idle_s):
                streak = None
            self._last[service] = (others, errors, streak, idle_s)
        return {service: streak for service, (_, _, streak, _) in self._last.items() if streak is not None}

    def _is_outdated(self, service: ServiceId, idle_s: int) -> bool:
        return idle_s >= WINDOW_S or not self._is_running(service) or self._has_changed(service, idle_s)
