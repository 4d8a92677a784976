"""What is known about one service when it is diagnosed. No I/O."""

from collections.abc import Sequence
from typing import Final

import msgspec

from node.alerts.diagnosis.log_analysis import Line
from node.core.monitoring.event_identity import OOM_KILL, failure_reason
from orca.model.alerts.remedies import CauseFix
from orca.model.alerts.views import AlertRule
from orca.model.deploys.requests import RevisionView
from orca.model.events import EventKind, NodeEvent
from orca.model.failover.views import FailoverView
from orca.model.ids import NodeId, ServiceId, SpecRevision, display_name
from orca.model.monitoring.views import StatsView
from orca.model.replicas.listener import Listener, noted_listeners
from orca.model.services.views import ServiceView
from orca.model.spec.service import ServiceSpec

FAILURES_MAX: Final = 20
_PENDING: Final = frozenset({EventKind.ALLOCATION_START_FAILED, EventKind.ALLOCATION_UNHEALTHY})
"""Failures that are over once the replica becomes ready."""
_EXITS: Final = frozenset({EventKind.ALLOCATION_EXITED, EventKind.ALLOCATION_RESTARTING, EventKind.ALLOCATION_FAILED})
REQUEST_RULES: Final = frozenset({AlertRule.ERROR_SURGE, AlertRule.SLOW_ANSWERS, AlertRule.REQUESTS_REJECTED})
TRAFFIC_RULES: Final = REQUEST_RULES | {AlertRule.QUEUE_FULL, AlertRule.MEMORY_PRESSURE, AlertRule.WORK_STALLED}
"""Rules about replicas that are running, for which earlier exits explain nothing."""
SLOW_RULES: Final = frozenset({AlertRule.SLOW_ANSWERS, AlertRule.QUEUE_FULL})
STARVED_RULES: Final = SLOW_RULES | {AlertRule.ERROR_SURGE, AlertRule.UNHEALTHY, AlertRule.ROLLOUT_FAILED}
"""Symptoms that a lack of CPU time can cause."""

QUIET_AFTER_MS: Final = 20_000
"""Requests and retries may still fail this long after their cause has ended."""
AFTERMATH_MS: Final = 180_000
"""A rate that is measured over a minute has settled by then."""


class SecretChange(msgspec.Struct, frozen=True, kw_only=True):
    """A new value of a secret. `is_deployed` means that it came with a deploy, so that a rollback undoes it."""

    name: str
    at_ms: int
    actor: str
    is_deployed: bool = False


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """One service. `rule` is that of its alert, if it has one, and `spec` is that of the revision that fails.

    `failures` are oldest first and `lines` best first. `dependencies` are the services that it may use. A
    dependency without an alert has the `since_ms` and `onset_ms` of its user. `nodes` have its replicas or data, and
    `reporters` raised its alert. `logged_ms` is the last time that it logged its best line. `rollback` undoes its
    current revision, if that is safe. `log_problem` says why its logs could not be read.
    `busy_hosts` names those of its nodes whose CPU is saturated. `failover` is its project's present view, if
    held responses could be the cause of its alert. `until_ms` is set for a failed run and its dependencies: later
    output has nothing to do with that run.
    """

    view: ServiceView
    spec: ServiceSpec
    rule: AlertRule | None = None
    since_ms: int = 0
    failures: tuple[NodeEvent, ...] = ()
    revisions: tuple[RevisionView, ...] = ()
    lines: tuple[Line, ...] = ()
    stats: tuple[StatsView, ...] = ()
    dependencies: tuple[ServiceId, ...] = ()
    nodes: frozenset[NodeId] = frozenset()
    reporters: frozenset[NodeId] = frozenset()
    secrets: tuple[SecretChange, ...] = ()
    onset_ms: int = 0
    until_ms: int | None = None
    logged_ms: int = 0
    now_ms: int = 0
    rollback: CauseFix | None = None
    log_problem: str = ""
    busy_hosts: tuple[str, ...] = ()
    failover: FailoverView | None = None

    def is_quiet_since(self, at_ms: int) -> bool:
        """Return whether its alert may be only the remainder of a cause that ended at `at_ms`."""
        last_ms = max(self.logged_ms, self.failures[-1].at_ms if self.failures else 0)
        has_ended = self.has_exited or self.rule is AlertRule.WORK_STALLED
        return last_ms <= at_ms + QUIET_AFTER_MS and (has_ended or self.now_ms <= at_ms + AFTERMATH_MS)

    @property
    def first_logged_ms(self) -> int:
        """The earliest known time of the error that came with its failure, or 0."""
        return self.lines[0].first_ms if self.lines else 0

    @property
    def ready_ms(self) -> int:
        """The time since which it has had a ready replica, or 0."""
        return min((one.since_ms for one in self.view.allocations if one.is_ready), default=0)

    @property
    def name(self) -> str:
        """The name that commands accept."""
        return display_name(self.view.id)

    @property
    def revision(self) -> SpecRevision:
        """The revision that fails."""
        return failing_revision(self.failures) or self.view.revision

    @property
    def has_exited(self) -> bool:
        """Whether a replica failed by exiting."""
        return any(one.kind in _EXITS for one in self.failures)

    @property
    def is_stopped(self) -> bool:
        """Whether the service was stopped or scaled to zero on purpose."""
        return self.view.is_stopped or not (self.view.replicas or self.view.sleeps or self.view.is_job)

    @property
    def is_down(self) -> bool:
        """Whether it has no ready replica although it should have one, or no primary that accepts writes."""
        if self.view.postgres is not None and not self.view.postgres.accepts_writes:
            return True
        return bool(self.view.replicas) and not (
            self.view.ready or self.view.sleeps or self.view.is_job or self.spec.is_job
        )

    @property
    def is_shielded(self) -> bool:
        """Whether an earlier revision still serves all its clients, so that they do not notice the failure."""
        serving = sum(one.is_ready and one.revision != self.revision for one in self.view.allocations)
        return bool(self.failures) and serving >= self.view.replicas > 0

    @property
    def listeners(self) -> tuple[Listener, ...]:
        """The addresses on which its container listens, or listened when its health check last failed."""
        noted = noted_listeners(failure_reason(self.failures[-1])) if self.failures else ()
        return noted or next((one.listeners for one in self.stats if one.listeners), ())


def open_failures(events: Sequence[NodeEvent], rule: AlertRule | None) -> tuple[NodeEvent, ...]:
    """Return the failures among one service's `events` that are not over, for the revision that failed last."""
    found: list[NodeEvent] = []
    for event in events:
        if event.kind in _PENDING or ((event.kind in _EXITS or event.figure == OOM_KILL) and rule not in TRAFFIC_RULES):
            found.append(event)
        elif event.kind is EventKind.ALLOCATION_READY:
            over = _PENDING if rule is not None else _PENDING | _EXITS
            found = [one for one in found if one.allocation != event.allocation or one.kind not in over]
    last = failing_revision(found)
    return tuple(one for one in found if one.revision == last)[-FAILURES_MAX:]


def failing_revision(failures: Sequence[NodeEvent]) -> SpecRevision | None:
    """Return the revision of the newest failure."""
    return failures[-1].revision if failures else None
