"""Count bad requests against the revision that produced them. No I/O.

A *handover* lasts from a deploy, rollback or restart to the end of its rollout. Old replicas may respond until then, so
trouble that began before a handover belongs to what it replaces, and so does the rest of that trouble during it.
Trouble that begins later belongs to the new revision at once. Any service of a project can break another, so the
handovers of all of them count.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from consensus.state.cluster import ClusterState
from node.core.monitoring.traffic_report import RecentRequests, TrafficStep
from node.monitoring.timeseries.traffic_windows import STEP_S, Steps, bad_in, requests_in
from orca.model.ids import ServiceId, split_service_id
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run

LAG_MS: Final = 1000 * STEP_S + 2000
"""A request is counted at the end of its step, and the clocks of nodes differ."""


@dataclass(frozen=True)
class Handover:
    """The times of a change and of the end of its rollout. They are equal if that end is not known."""

    began_ms: int
    ended_ms: int

    def shifted(self, by_ms: int) -> Handover:
        """Return the same handover on a clock that is ahead by `by_ms`."""
        return Handover(self.began_ms + by_ms, self.ended_ms + by_ms)


def handovers_of(state: ClusterState, service: ServiceId) -> list[Handover]:
    """Return the handovers in the project of `service`. Scaling and runs do not count: clients can cause those."""
    project, _ = split_service_id(service)
    handovers = []
    for record in state.service_table.of_projects(project):
        if is_run(record.spec):
            continue

        rollout = record.rollout
        for before, revision in pairwise(record.revisions):
            if revision.template == before.template and not revision.is_deploy:
                continue
            is_complete = rollout.revision == revision.revision and rollout.state is RolloutState.COMPLETED
            ended_ms = rollout.ended_at_ms if is_complete else None
            handovers.append(Handover(revision.at_ms, ended_ms or revision.at_ms))
    return handovers


def present_steps(window: Steps, bad: Callable[[TrafficStep], int], handovers: Iterable[Handover]) -> Steps:
    """Return the steps that count against the present revisions. `handovers` are on the clock of the steps."""
    first_bad_ms = next((1000 * step.at_s for step in window if bad(step)), math.inf)
    later = [handover.ended_ms for handover in handovers if first_bad_ms <= handover.began_ms]
    if not later:
        return window

    ended_ms = max(later)
    return [step for step in window if 1000 * (step.at_s - STEP_S) >= ended_ms]


@dataclass(frozen=True)
class RequestTimes:
    """The wall times of a service's last request, and of the last that failed, was slow or was rejected; else 0.

    `last_good_ms` is that of the last request that did not fail and was not slow.
    """

    last_ms: int = 0
    last_bad_ms: int = 0
    last_good_ms: int = 0

    def has_succeeded_since(self, at_ms: int) -> bool:
        """Return whether a request is known to have succeeded after `at_ms`."""
        return self.last_good_ms - 1000 * STEP_S > at_ms

    def has_recovered_with(self, handover: Handover, alerted_ms: int) -> bool:
        """Return whether the trouble that raised an alert at `alerted_ms` has not outlasted a completed `handover`."""
        settled_ms = handover.ended_ms + LAG_MS
        if self.last_bad_ms > settled_ms:
            return False

        has_succeeded = self.last_ms > settled_ms
        is_inherited = min(alerted_ms, self.last_bad_ms or alerted_ms) < handover.began_ms
        return has_succeeded or is_inherited


def request_times(reports: Sequence[RecentRequests], now_ms: int) -> RequestTimes:
    """Return the times in the nodes' `reports`, over all routes: a busy one must not hide a quiet one that fails."""
    steps = [step for report in reports for step in report.steps]
    failed_s = [step.at_s for step in steps if bad_in(step)]
    succeeded_s = [step.at_s for step in steps if requests_in([step]) > bad_in(step)]
    rejected_s = [rejection.at_s for report in reports for rejection in report.rejections]
    return RequestTimes(
        last_ms=max((now_ms + 1000 * step.at_s for step in steps), default=0),
        last_bad_ms=max((now_ms + 1000 * at_s for at_s in failed_s + rejected_s), default=0),
        last_good_ms=max((now_ms + 1000 * at_s for at_s in succeeded_s), default=0),
    )
