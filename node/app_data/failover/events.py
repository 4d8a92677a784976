"""Turn the views of projects that fail over into events. Never blocks.

Alerts belong to services, so each event is recorded for one service of the project that mounts its volumes.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from consensus.state.cluster import ClusterState
from node.app_data.conditions import Condition, ConditionEvents, Key
from node.core.monitoring.event_identity import EventDraft
from orca.messages.takeover_window import describe_window
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.failover.views import FailoverView, TakeoverView, failing_over
from orca.model.ids import ProjectName, ServiceId, split_service_id

DOWN: Final = Condition(
    EventKind.FAILOVER_DOWN, EventKind.FAILOVER_UP, Severity.ERROR, 15.0, "confirms writes again", has_many_causes=True
)
DEGRADED: Final = Condition(
    EventKind.FAILOVER_DEGRADED,
    EventKind.FAILOVER_PROTECTED,
    Severity.WARNING,
    30.0,
    "has no problem with its failover any more",
    has_many_causes=True,
)
SLOW: Final = Condition(
    EventKind.FAILOVER_SLOW,
    EventKind.FAILOVER_CAUGHT_UP,
    Severity.WARNING,
    150.0,
    "is no longer delayed by replication",
    has_many_causes=True,
)
"""An owner reports a delay for two minutes. This waits longer, so that neither one late response nor the end of an
outage raises an alert."""


class FailoverEvents:
    """Reports each change of owner, and the problems that last."""

    def __init__(self, retained: Iterable[NodeEvent] = ()) -> None:
        gone = "no longer fails over with this service"
        self._conditions = ConditionEvents((DOWN, DEGRADED, SLOW), retained, _title, gone)
        self._takeovers: dict[ProjectName, TakeoverView | None] = {}

    def step(
        self, state: ClusterState, views: Sequence[FailoverView], now: float, *, is_leader: bool
    ) -> list[EventDraft]:
        """Return the events to record."""
        changes = list(self._changes_of_owner(state, views))
        running: dict[ServiceId, FailoverView] = {}
        for view in failing_over(views):
            service = _running_service(state, view)
            if service is not None:
                running[service] = view

        found: dict[Key, str] = {}
        for service, view in running.items():
            if not view.can_confirm:
                found[service, DOWN] = view.problem or view.change or f"the owner {view.owner_name} is not ready"
            elif view.concerns:
                found[service, DEGRADED] = "; ".join(view.concerns)
            if view.delay_problem:
                found[service, SLOW] = view.delay_problem

        problems = self._conditions.step(found, running, now, is_leader=is_leader)
        return changes + problems if is_leader else problems

    def _changes_of_owner(self, state: ClusterState, views: Sequence[FailoverView]) -> Iterator[EventDraft]:
        """Yield an event for each takeover since the last step. That of a project not seen before is not new."""
        before = self._takeovers
        self._takeovers = {view.project: view.takeover for view in views}
        for view in views:
            takeover = view.takeover
            if takeover is None or view.project not in before or takeover == before[view.project]:
                continue
            service = _running_service(state, view) or next(iter(view.services), None)
            if service is None:
                continue

            route = f"from {takeover.source} to {view.owner_name}: {describe_window(takeover)}"
            if takeover.is_planned:
                message = f"{_title(service)} switched over {route}"
                yield EventDraft(kind=EventKind.FAILOVER_SWITCHED_OVER, message=message, service=service)
            else:
                message = f"{_title(service)} failed over {route}"
                yield EventDraft(
                    kind=EventKind.FAILOVER_TOOK_OVER, message=message, severity=Severity.WARNING, service=service
                )


def _running_service(state: ClusterState, view: FailoverView) -> ServiceId | None:
    """Return the first service that is not stopped, preferring one that is not a job."""
    records = [state.services[service] for service in view.services if service in state.services]
    running = [record for record in records if not record.is_stopped]
    if not running:
        return None
    return min(running, key=lambda record: (record.spec.is_job, record.id)).id


def _title(service: ServiceId) -> str:
    return f"project {split_service_id(service)[0]}"
