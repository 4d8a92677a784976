"""Response counts and latency histograms per service. No I/O."""

import operator
from bisect import bisect_left
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from node.core.monitoring.traffic_report import LATENCY_BOUNDS_S
from node.proxy.path_pattern import path_pattern, representative_path
from orca.model.ids import ServiceId

BOUNDS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The buckets of the Prometheus histogram, which are too wide for percentiles."""
STALLED_S: Final = 2.5
FAILING_PATHS_MAX: Final = 16
ACCEPTED_PATHS_MAX: Final = 64
_METHOD_BYTES_MAX: Final = 16
_TARGET_CHARACTERS_MAX: Final = 200


def latency_of(slot: int) -> float:
    """Return the seconds that stand for a slot, which are within 5% of every latency in it."""
    return LATENCY_BOUNDS_S[min(slot, len(LATENCY_BOUNDS_S) - 1)] / 1.05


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
    routes: dict[str, ServiceTraffic] = {}
    latencies: dict[int, int] = {}
    """Requests by slot of `LATENCY_BOUNDS_S`, including those whose client gave up. Only routes have them."""
    failing_paths: dict[str, int] = {}
    """Errors by `path_pattern`, for the paths that failed last. Routes do not have them."""
    accepted_paths: dict[str, int] = {}
    """Responses below 400 by method and `path_pattern`, for the busiest paths. Routes do not have them."""
    rejected_paths: dict[str, int] = {}
    rejection_statuses: dict[str, int] = {}
    """The number of 4xx responses for those same paths, and the last such status."""

    @property
    def responses(self) -> int:
        """The responses of the replicas and of the proxy."""
        return sum(self.answers) + self.failed

    @property
    def errors(self) -> int:
        """The 5xx responses of the replicas and of the proxy."""
        return self.answers[5] + self.failed

    def plus(self, other: ServiceTraffic) -> ServiceTraffic:
        """Return the sum as a new, independent object."""
        return ServiceTraffic(
            answers=list(map(operator.add, self.answers, other.answers, strict=True)),
            buckets=list(map(operator.add, self.buckets, other.buckets, strict=True)),
            seconds=self.seconds + other.seconds,
            failed=self.failed + other.failed,
            stalled=self.stalled + other.stalled,
            routes={
                name: self.routes.get(name, NO_TRAFFIC).plus(other.routes.get(name, NO_TRAFFIC))
                for name in self.routes | other.routes
            },
            latencies=_summed(self.latencies, other.latencies),
            failing_paths=_summed(self.failing_paths, other.failing_paths),
            accepted_paths=_summed(self.accepted_paths, other.accepted_paths),
            rejected_paths=_summed(self.rejected_paths, other.rejected_paths),
            rejection_statuses=self.rejection_statuses | other.rejection_statuses,
        )


def _summed[KeyT, Key](counts: dict[KeyT, int], others: dict[KeyT, int]) -> dict[KeyT, int]:
    total = counts | others
    for key in counts.keys() & others.keys():
        total[key] += counts[key]
    return total


@lru_cache(maxsize=1024)
def _path_key(method: bytes, target: str) -> str:
    return f"{method.decode('latin-1')} {path_pattern(target)}"


NO_TRAFFIC: Final = ServiceTraffic()


class RequestMetrics:
    """Traffic metrics per service, kept while the service has a route."""

    def __init__(self) -> None:
        self._services: dict[ServiceId, ServiceTraffic] = {}

    def add(self, service: ServiceId, route: str, status: int | None, seconds: float) -> None:
        """Count a response whose head was ready after `seconds`. Without `status`, it is an error from the proxy."""
        both, bucket = self._of(service, route), bisect_left(BOUNDS_S, seconds)
        for one in both:
            if status is None:
                one.failed += 1
            else:
                one.answers[min(status // 100, 5)] += 1  # some apps use codes up to 999
            one.buckets[bucket] += 1
            one.seconds += seconds
        latencies, slot = both[1].latencies, bisect_left(LATENCY_BOUNDS_S, seconds)
        latencies[slot] = latencies.get(slot, 0) + 1

    def add_failing_path(self, service: ServiceId, route: str, target: str) -> None:
        """Note the `target` of a request that got a 5xx response."""
        paths = self._of(service, route)[0].failing_paths
        path = path_pattern(target)
        paths[path] = paths.pop(path, 0) + 1
        # Clients choose the paths, so the one that has not failed for longest makes room.
        if len(paths) > FAILING_PATHS_MAX:
            del paths[next(iter(paths))]

    def add_path(self, service: ServiceId, method: bytes, target: str, status: int) -> None:
        """Note the path of a response below 500, after `add`. One that has never worked takes no memory."""
        traffic = self._services[service]
        accepted = traffic.accepted_paths
        key = _path_key(method[:_METHOD_BYTES_MAX], representative_path(target[:_TARGET_CHARACTERS_MAX]))
        if status < 400:
            accepted[key] = accepted.get(key, 0) + 1
        elif key in accepted:
            traffic.rejected_paths[key] = traffic.rejected_paths.get(key, 0) + 1
            traffic.rejection_statuses[key] = status

        # Some apps accept any path. Dropping half at once gives new paths the time to prove busy.
        if len(accepted) > ACCEPTED_PATHS_MAX:
            for rare in sorted(accepted, key=accepted.__getitem__)[: ACCEPTED_PATHS_MAX // 2]:
                del accepted[rare]
                traffic.rejected_paths.pop(rare, None)
                traffic.rejection_statuses.pop(rare, None)

    def unanswered(self, service: ServiceId, route: str, seconds: float) -> None:
        """Note an attempt that ended after `seconds` without a response."""
        for one in self._of(service, route) if seconds >= STALLED_S else ():
            one.stalled += 1

    def abandoned(self, service: ServiceId, route: str, seconds: float) -> None:
        """Note a client that left without a response. A long wait counts, or a service that hangs would look fast."""
        if seconds >= STALLED_S:
            latencies, slot = self._of(service, route)[1].latencies, bisect_left(LATENCY_BOUNDS_S, seconds)
            latencies[slot] = latencies.get(slot, 0) + 1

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
