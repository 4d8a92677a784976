"""Measure the error rate or latency of one route, over a window that fits its traffic. No I/O.

The window is the minute before the newest request, extended backwards until it holds `REQUESTS_MIN` requests. It does
not move during a silence. On a quiet route it would contain an outage long after its end, so it starts after any
trouble that is over: enough requests have succeeded since then to make chance an unlikely explanation.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from node.core.monitoring.traffic_report import TrafficStep
from node.monitoring.alert_rules.services import ERROR_SHARE, LATENCY_P95
from node.monitoring.alert_rules.spec import ThresholdRule
from node.proxy.request_metrics import latency_of

STEP_S: Final = 5
"""Error rates and percentiles advance by this step."""
WINDOW_S: Final = 60
WINDOW_S_MAX: Final = 30 * 60
REQUESTS_MIN: Final = 20
BAD_MIN: Final = 3
"""Fewer failed or slow requests in a window are strays, which raise no alert."""
TROUBLE_S_MIN: Final = 10
"""On a quiet route, failures within less time are one stray too, such as a page that loads during a restart."""
SILENCE_S: Final = 90
"""Without any request for this long, it is unknown whether trouble goes on."""
_CHANCE_MAX: Final = 0.01
_PERCENTILE: Final = 0.95

type Steps = Sequence[TrafficStep]
"""Oldest first."""


def requests_in(steps: Iterable[TrafficStep]) -> int:
    """Return the number of requests, including those whose client gave up."""
    return sum(sum(one.latencies.values()) for one in steps)


def is_busy(steps: Steps, at_s: int) -> bool:
    """Return whether the minute before `at_s` has enough requests for a window."""
    return requests_in(one for one in steps if one.at_s > at_s - WINDOW_S) >= REQUESTS_MIN


def window_of(steps: Iterable[TrafficStep], now_s: int) -> list[TrafficStep]:
    """Return the window of `steps`, which may come from several nodes and routes in any order."""
    known = sorted((one for one in steps if one.at_s > now_s - WINDOW_S_MAX), key=lambda one: one.at_s)
    start, count = len(known), 0
    while start and (count < REQUESTS_MIN or known[start - 1].at_s > known[-1].at_s - WINDOW_S):
        start -= 1
        count += sum(known[start].latencies.values())
    return known[start:]


def _error_share(steps: Steps) -> float:
    return sum(one.errors for one in steps) / max(1, sum(one.responses for one in steps))


def _p95_s(steps: Steps) -> float:
    counts: Counter[int] = Counter()
    for one in steps:
        counts.update(one.latencies)
    left = counts.total() * _PERCENTILE
    for slot in sorted(counts):
        left -= counts[slot]
        if left <= 0:
            return latency_of(slot)
    return 0.0


def slow_in(step: TrafficStep) -> int:
    """Return the number of slow requests, including those whose client gave up."""
    return sum(count for slot, count in step.latencies.items() if latency_of(slot) >= LATENCY_P95.warn)


def bad_in(step: TrafficStep) -> int:
    """Return the number of requests that failed or were slow."""
    return max(step.errors, slow_in(step))


@dataclass(frozen=True)
class Measure:
    """A metric of requests: its alert thresholds, the bad requests in a step, and its value over steps."""

    rule: ThresholdRule
    bad: Callable[[TrafficStep], int]
    value: Callable[[Steps], float]


MEASURES: Final = (Measure(ERROR_SHARE, lambda one: one.errors, _error_share), Measure(LATENCY_P95, slow_in, _p95_s))


@dataclass(frozen=True)
class Reading:
    """The `value` of a metric over `requests`, of which `bad` failed or were slow.

    `verdict` is the value for the built-in alert, or None if the evidence justifies neither firing nor resolving.
    """

    value: float
    verdict: float | None
    requests: int
    bad: int


class _Trouble:
    """The steps from a first bad request to the latest, and the `good` steps since."""

    def __init__(self) -> None:
        self.bad = self._requests = self.first_s = self.last_s = 0
        self.good: list[TrafficStep] = []

    def add(self, step: TrafficStep, bad: int) -> None:
        if not bad:
            self.good.append(step)
            return
        if self.bad:
            self._requests += requests_in(self.good)
        else:
            self.first_s = step.at_s
        self._requests += requests_in([step])
        self.bad, self.last_s, self.good = self.bad + bad, step.at_s, []

    @property
    def has_paused(self) -> bool:
        """Whether so many good requests in a row would be unlikely if the trouble went on."""
        good_share = max(0.0, 1 - self.bad / (self._requests + 1))
        return math.pow(good_share, requests_in(self.good)) <= _CHANCE_MAX

    def is_over(self, at_s: int) -> bool:
        return self.has_paused and at_s - self.last_s >= WINDOW_S


def ongoing_trouble(window: Steps, bad_in: Callable[[TrafficStep], int], pause_s: int) -> Steps:
    """Return the steps since the present trouble began. It ends once requests have succeeded for `pause_s`."""
    steps: list[TrafficStep] = []
    trouble = _Trouble()
    for step in window:
        bad = bad_in(step)
        if not (bad or steps):
            continue

        steps.append(step)
        trouble.add(step, bad)
        if trouble.has_paused and step.at_s - trouble.last_s >= pause_s:
            steps = []
            trouble = _Trouble()
    return steps


def read(measure: Measure, window: Steps, now_s: int) -> Reading:
    """Measure a window that is not empty."""
    start, trouble = 0, _Trouble()
    for place, step in enumerate(window):
        bad = measure.bad(step)
        # The window may begin with the last few failures of an outage.
        if bad and (trouble.bad >= BAD_MIN or trouble.first_s == window[0].at_s) and trouble.is_over(step.at_s):
            start, trouble = place - len(trouble.good), _Trouble()
        trouble.add(step, bad)
    steps = window[start:]
    if trouble.is_over(now_s):
        verdict = measure.value(trouble.good)
        if trouble.bad >= BAD_MIN:
            return Reading(verdict, verdict, requests_in(trouble.good), 0)
        return Reading(measure.value(steps), verdict, requests_in(steps), trouble.bad)
    value = measure.value(steps)
    is_clear = value < measure.rule.clear or _is_evidence(trouble, steps, now_s, is_high=value >= measure.rule.warn)
    return Reading(value, value if is_clear else None, requests_in(steps), trouble.bad)


def _is_evidence(trouble: _Trouble, steps: Steps, now_s: int, *, is_high: bool) -> bool:
    """Return whether `steps` still say something about the present, and are enough to fire if `is_high`."""
    is_silent = now_s - steps[-1].at_s > SILENCE_S
    if is_silent or not is_high:
        return not is_silent
    lasted_s = trouble.last_s - trouble.first_s
    if trouble.bad < BAD_MIN or now_s - trouble.last_s > max(WINDOW_S, lasted_s):
        return False
    return is_busy(steps, steps[-1].at_s) or (lasted_s >= TROUBLE_S_MIN and not trouble.has_paused)
