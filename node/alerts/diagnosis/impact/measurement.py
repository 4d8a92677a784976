"""Pool the recent requests that several nodes served for one service. No I/O."""

import math
from collections import Counter
from collections.abc import Sequence
from typing import Final

import msgspec

from node.core.monitoring.traffic_report import RecentRequests
from node.monitoring.timeseries.handovers import RequestTimes, request_times
from node.monitoring.timeseries.request_rates import RECENT_S
from node.monitoring.timeseries.traffic_windows import (
    STEP_S,
    Steps,
    bad_in,
    ongoing_trouble,
    requests_in,
    slow_in,
    window_of,
)

PAUSE_S: Final = 30
"""Trouble that pauses for less time, as when a worker is killed again and again, still goes on."""


class Traffic(msgspec.Struct, frozen=True, kw_only=True):
    """How a service's requests fare now. `failing_paths` has the most frequent first.

    `has_all_paths` means that they account for every failure. Without `is_recent`, only the `times` are known.
    `uncounted_nodes` is the number of live nodes that did not report their requests.
    `statuses` are set if the failures are not errors, but rejections on paths that used to work.
    """

    failed_share: float = 0.0
    slow_share: float = 0.0
    failing_paths: tuple[str, ...] = ()
    has_all_paths: bool = False
    times: RequestTimes = RequestTimes()
    is_recent: bool = True
    uncounted_nodes: int = 0
    statuses: tuple[int, ...] = ()


def measure(reports: Sequence[RecentRequests], now_ms: int) -> Traffic:
    """Return the traffic in the nodes' `reports`."""
    times = request_times(reports, now_ms)
    window = window_of((step for report in reports for step in report.steps), now_s=0)
    if not window or window[-1].at_s < -RECENT_S:
        return Traffic(times=times, is_recent=False)

    steps = _without_onset(ongoing_trouble(window, bad_in, PAUSE_S))
    if not steps:
        return _of_rejections(reports, times)

    paths: Counter[str] = Counter()
    for report in reports:
        for at_s, counts in report.failing_paths.items():
            if at_s >= steps[0].at_s:
                paths.update(counts)

    requests = max(1, requests_in(steps))
    errors = sum(step.errors for step in steps)
    return Traffic(
        failed_share=errors / requests,
        slow_share=sum(map(slow_in, steps)) / requests,
        failing_paths=tuple(sorted(paths, key=lambda path: (-paths[path], path))),
        has_all_paths=paths.total() >= errors,
        times=times,
    )


def _of_rejections(reports: Sequence[RecentRequests], times: RequestTimes) -> Traffic:
    """Return the rejected requests, with each node's share weighted by its traffic."""
    paths: Counter[str] = Counter()
    statuses = set()
    for report in reports:
        for rejection in report.rejections:
            paths[rejection.path] += math.ceil(rejection.share * requests_in(report.steps))
            statuses.add(rejection.status)

    requests = sum(requests_in(report.steps) for report in reports)
    return Traffic(
        failed_share=min(1.0, paths.total() / max(1, requests)),
        failing_paths=tuple(path for path, _ in paths.most_common()),
        has_all_paths=bool(paths),
        times=times,
        statuses=tuple(sorted(statuses)),
    )


def _without_onset(steps: Steps) -> Steps:
    """Drop each node's first step, whose successes from before the trouble would make it look smaller."""
    later = [step for step in steps if step.at_s >= steps[0].at_s + STEP_S]
    return later if any(map(bad_in, later)) else steps
