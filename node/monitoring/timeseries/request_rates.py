"""Derive request rates, error rates and latency percentiles from the proxy's counters. No I/O."""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from node.proxy.request_metrics import BOUNDS_S, ServiceTraffic
from orca.model.ids import ServiceId

WINDOW_S: Final = 60
STEP_S: Final = 5
"""Error rates and percentiles cover the last `WINDOW_S` and advance by this step."""
RESPONSES_MIN: Final = 20
"""The fewest responses in the window that give a meaningful rate or percentile."""
_STEPS: Final = WINDOW_S // STEP_S
_PERCENTILE: Final = 0.95

Counts = tuple[int, int, tuple[int, ...]]
"""Total responses, 5xx responses, and the latency histogram."""


class TrafficMetrics:
    """Per-second request rates and per-minute error rates and latencies of each service with traffic."""

    def __init__(self) -> None:
        self._last: dict[ServiceId, int] = {}
        self._steps: deque[dict[tuple[ServiceId, str], Counts]] = deque(maxlen=_STEPS)

    def rates(self, now: Mapping[ServiceId, ServiceTraffic]) -> dict[ServiceId, float]:
        """Return the responses since the previous second, for the services that were known then."""
        found = {}
        last: dict[ServiceId, int] = {}
        for service, traffic in now.items():
            total = last[service] = sum(traffic.answers) + traffic.failed
            before = self._last.get(service)
            if before is not None and total >= before:
                found[service] = float(total - before)
        self._last = last
        return found

    def shares(self, now: Mapping[ServiceId, ServiceTraffic]) -> dict[ServiceId, tuple[float, float]]:
        """Return the error rate and p95 latency bound over the window. Call it every `STEP_S`.

        Both are those of the service's worst route, so that a failing checkout is not hidden by many image requests.
        """
        counts = {
            (service, route): _counts(one)
            for service, whole in now.items()
            for route, one in (("", whole), *whole.routes.items())
        }
        oldest = self._steps[0] if self._steps else {}
        self._steps.append(counts)
        found: dict[ServiceId, tuple[float, float]] = {}
        for (service, route), (answers, errors, buckets) in counts.items():
            before = oldest.get((service, route))
            if before is None or answers < before[0]:
                before = (0, 0, (0,) * len(buckets)) if len(self._steps) > 1 else (answers, errors, buckets)
            total = answers - before[0]
            if total >= RESPONSES_MIN:
                taken = [late - early for late, early in zip(buckets, before[2], strict=True)]
                share, bound_s = found.get(service, (0.0, 0.0))
                found[service] = (
                    max(share, (errors - before[1]) / total),
                    max(bound_s, _percentile(taken, sum(taken))),
                )
        return found


def _counts(traffic: ServiceTraffic) -> Counts:
    total = sum(traffic.answers) + traffic.failed
    return total, traffic.answers[5] + traffic.failed, tuple(traffic.buckets)


def _percentile(buckets: list[int], total: int) -> float:
    seen = 0
    for bound_s, count in zip(BOUNDS_S, buckets, strict=False):
        seen += count
        if seen >= total * _PERCENTILE:
            return bound_s
    return 2 * BOUNDS_S[-1]


class FailureStreaks:
    """Counts each service's consecutive `failures`. A streak ends with a response below 500, or an idle minute."""

    def __init__(self, failures: Callable[[ServiceTraffic], int]) -> None:
        self._failures = failures
        self._last: dict[ServiceId, tuple[int, int, int, int]] = {}

    def step(self, now: Mapping[ServiceId, ServiceTraffic]) -> dict[ServiceId, int]:
        """Return the current streaks. Call it every second."""
        before, self._last = self._last, {}
        for service, traffic in now.items():
            others, errors = sum(traffic.answers[:5]), self._failures(traffic)
            had_others, had_errors, streak, idle_s = before.get(service, (0, 0, 0, 0))
            idle_s = idle_s + 1 if errors == had_errors else 0
            is_over = others != had_others or errors < had_errors or idle_s >= WINDOW_S
            self._last[service] = (others, errors, 0 if is_over else streak + errors - had_errors, idle_s)
        return {service: streak for service, (_, _, streak, _) in self._last.items()}
