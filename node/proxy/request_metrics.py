"""Response counts and latency histograms per service. No I/O."""

import operator
from bisect import bisect_left
from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from orca.model.ids import ServiceId

BOUNDS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
STALLED_S: Final = 2.5


class ServiceTraffic(msgspec.Struct, kw_only=True):
    """Cumulative responses of one service, by status class and by time to the response head.

    `buckets[n]` counts latencies above the previous bound and up to `BOUNDS_S[n]`; the last bucket counts the rest.
    `failed` counts proxy-generated errors when no replica was ready or responded. `routes` is keyed by `Route.name`.
    """

    answers: list[int] = msgspec.field(default_factory=lambda: [0] * 6)
    buckets: list[int] = msgspec.field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))
    seconds: float = 0.0
    failed: int = 0
    stalled: int = 0
    """Attempts that ended without a response after `STALLED_S`, usually because the client gave up."""
    routes: dict[str, "ServiceTraffic"] = {}

    def add(self, status: int, seconds: float) -> None:
        """Count one response."""
        self.answers[status // 100] += 1
        self.buckets[bisect_left(BOUNDS_S, seconds)] += 1
        self.seconds += seconds

    def plus(self, other: "ServiceTraffic") -> "ServiceTraffic":
        """Return the sum as a new, independent object."""
        return ServiceTraffic(
            answers=list(map(operator.add, self.answers, other.answers)),
            buckets=list(map(operator.add, self.buckets, other.buckets)),
            seconds=self.seconds + other.seconds,
            failed=self.failed + other.failed,
            stalled=self.stalled + other.stalled,
            routes={
                name: self.routes.get(name, NO_TRAFFIC).plus(other.routes.get(name, NO_TRAFFIC))
                for name in self.routes | other.routes
            },
        )


NO_TRAFFIC: Final = ServiceTraffic()


class RequestMetrics:
    """Traffic metrics per service, kept while the service has a route."""

    def __init__(self) -> None:
        self._services: dict[ServiceId, ServiceTraffic] = {}

    def add(self, service: ServiceId, route: str, status: int, seconds: float) -> None:
        """Count a response whose head arrived after `seconds`."""
        for one in self._of(service, route):
            one.add(status, seconds)

    def fail(self, service: ServiceId, route: str) -> None:
        """Count an error response that the proxy generated for `service`."""
        for one in self._of(service, route):
            one.failed += 1

    def unanswered(self, service: ServiceId, route: str, seconds: float) -> None:
        """Note an attempt that ended after `seconds` without a response."""
        for one in self._of(service, route) if seconds >= STALLED_S else ():
            one.stalled += 1

    def _of(self, service: ServiceId, route: str) -> tuple[ServiceTraffic, ServiceTraffic]:
        whole = self._services.get(service) or self._services.setdefault(service, ServiceTraffic())
        return whole, whole.routes.get(route) or whole.routes.setdefault(route, ServiceTraffic())

    def keep_only(self, routes: Collection[tuple[ServiceId, str]]) -> None:
        """Drop the metrics of all routes except `routes`, and of services without any."""
        services = {service for service, _ in routes}
        self._services = {name: one for name, one in self._services.items() if name in services}
        for service, whole in self._services.items():
            whole.routes = {name: one for name, one in whole.routes.items() if (service, name) in routes}

    def all(self) -> Mapping[ServiceId, ServiceTraffic]:
        """Return a read-only view of the metrics."""
        return self._services
