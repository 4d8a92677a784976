"""How often and how quickly each service was answered: pure."""

import operator
from bisect import bisect_left
from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from orca.model.ids import ServiceId

BOUNDS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


class ServiceTraffic(msgspec.Struct, kw_only=True):
    """Answers of one service since the start, by status class and by how long their heads took.

    `buckets[n]` counts those that took at most `BOUNDS_S[n]` and longer than the bound before; the last one counts
    the rest. `failed` counts what the proxy answered in its place, because no copy was ready or none answered.
    `routes` has the same for each of its routes that was asked, by `Route.name`.
    """

    answers: list[int] = msgspec.field(default_factory=lambda: [0] * 6)
    buckets: list[int] = msgspec.field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))
    seconds: float = 0.0
    failed: int = 0
    routes: dict[str, "ServiceTraffic"] = {}

    def add(self, status: int, seconds: float) -> None:
        """One more answer."""
        self.answers[status // 100] += 1
        self.buckets[bisect_left(BOUNDS_S, seconds)] += 1
        self.seconds += seconds

    def plus(self, other: "ServiceTraffic") -> "ServiceTraffic":
        """Both together; it shares nothing with either."""
        return ServiceTraffic(
            answers=list(map(operator.add, self.answers, other.answers)),
            buckets=list(map(operator.add, self.buckets, other.buckets)),
            seconds=self.seconds + other.seconds,
            failed=self.failed + other.failed,
            routes={
                name: self.routes.get(name, NO_TRAFFIC).plus(other.routes.get(name, NO_TRAFFIC))
                for name in self.routes | other.routes
            },
        )


NO_TRAFFIC: Final = ServiceTraffic()


class Latencies:
    """The traffic of each service that was asked, for as long as there is a route to it."""

    def __init__(self) -> None:
        self._services: dict[ServiceId, ServiceTraffic] = {}

    def add(self, service: ServiceId, route: str, status: int, seconds: float) -> None:
        """`service` has answered on `route` with `status`, whose head came after so many seconds."""
        for one in self._of(service, route):
            one.add(status, seconds)

    def fail(self, service: ServiceId, route: str) -> None:
        """The proxy had to answer for `service`."""
        for one in self._of(service, route):
            one.failed += 1

    def _of(self, service: ServiceId, route: str) -> tuple[ServiceTraffic, ServiceTraffic]:
        whole = self._services.get(service) or self._services.setdefault(service, ServiceTraffic())
        return whole, whole.routes.get(route) or whole.routes.setdefault(route, ServiceTraffic())

    def keep_only(self, routes: Collection[tuple[ServiceId, str]]) -> None:
        """Forget all others, and the services that have none of them."""
        services = {service for service, _ in routes}
        self._services = {name: one for name, one in self._services.items() if name in services}
        for service, whole in self._services.items():
            whole.routes = {name: one for name, one in whole.routes.items() if (service, name) in routes}

    def all(self) -> Mapping[ServiceId, ServiceTraffic]:
        """To look at."""
        return self._services
