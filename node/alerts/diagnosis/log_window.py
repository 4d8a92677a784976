"""Choose the period of a replica's log that can explain a failure. No I/O."""

from collections.abc import Sequence
from typing import Final

from node.alerts.diagnosis.observations import Observation
from node.monitoring.alert_rules.services import ERROR_STREAK
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import AllocationId
from orca.model.services.views import RolloutView

STREAK_MS: Final = 8_000
SURGE_MS: Final = 45_000
SLOW_MS: Final = 120_000
"""How long a failure lasts before it is reported as a streak of errors, as an error rate, or otherwise."""
STARTUP_MS: Final = 1000
SKEW_MS: Final = 2_000
"""Allows for the clocks of nodes, and for the first request to arrive."""


def settled_at_ms(rollout: RolloutView) -> int:
    """Return the time up to which an error counts as one from the start of the revision that `rollout` completed."""
    return (rollout.ended_at_ms or 0) + SKEW_MS


def onset_ms(alert: AlertView, events: Sequence[NodeEvent]) -> int:
    """Return the earliest time at which the failure behind `alert` can have begun."""
    if alert.rule is not AlertRule.ERROR_SURGE:
        return alert.since_ms - SLOW_MS
    is_streak = any(one.at_ms == alert.since_ms and one.figure == ERROR_STREAK for one in events)
    return alert.since_ms - (STREAK_MS if is_streak else SURGE_MS)


def window_start_ms(seen: Observation, replica: AllocationId) -> int:
    """Return the time before which the replica's output is unrelated: it went on working afterwards."""
    failures = [one for one in seen.failures if one.allocation == replica]
    if failures:
        # A failing health check is reported once, perhaps long after the replica logged why it never became ready.
        is_exit = failures[-1].kind is not EventKind.ALLOCATION_UNHEALTHY
        return failures[-1].at_ms - SLOW_MS - (0 if is_exit else int(seen.spec.deploy.deadline_s * 1000))
    if seen.rule is AlertRule.WORK_STALLED:
        return seen.onset_ms  # a thread can die before its replica is ready
    ready_ms = next((one.since_ms for one in seen.view.allocations if one.id == replica and one.is_ready), 0)
    return max(seen.onset_ms, ready_ms + STARTUP_MS if ready_ms < seen.since_ms - STREAK_MS else 0)
