"""Turn the ends of updates, and the outages that they leave, into events for the first service of their project."""

import math
from collections.abc import Iterable
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.records.updates import UpdateRecord
from node.app_data.conditions import Condition, ConditionEvents, Key
from node.cluster.setup import ClusterServices
from node.core.monitoring.event_identity import EventDraft
from node.feature import NodeContext
from node.services.updates.progress import severity_of, update_view
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ServiceId, split_service_id
from orca.model.services.views import RolloutState
from orca.model.units import WallMs
from orca.model.updates.progress import UpdatePhase

OUTAGE: Final = Condition(
    EventKind.UPDATE_FAILED,
    EventKind.UPDATE_RECOVERED,
    Severity.ERROR,
    0.0,
    "no longer keeps it out of service",
    has_many_causes=True,
)
UNDO_S: Final = 120.0
"""An undo can outlast the downtime. It gets this much longer before an alert fires."""
CHECK_S: Final = 5.0


class UpdateEvents:
    """Follows the updates on every node, so that a new leader knows which ones it has yet to report."""

    def __init__(self, retained: Iterable[NodeEvent] = ()) -> None:
        self._conditions = ConditionEvents((OUTAGE,), retained, _title, OUTAGE.recovery)
        self.running: set[str] = set()

    def step(self, state: ClusterState, now_ms: WallMs, *, is_leader: bool) -> list[EventDraft]:
        """Return the events to record."""
        events = []
        outages: dict[Key, str] = {}
        for update in state.updates.values():
            has_just_ended = update.phase.has_ended and update.id in self.running
            outage = _outage(state, update, now_ms)
            if not (has_just_ended or outage):
                continue
            service = min((record.id for record in services_of(state, update.project)), default=None)
            if service is None:
                continue

            if outage:
                outages[service, OUTAGE] = outage
            if has_just_ended and is_leader:
                message = f"{update.project}: {update_view(update).text}".replace("\n", "; ")
                severity = severity_of(update)
                events.append(
                    EventDraft(kind=EventKind.UPDATE_ENDED, message=message, severity=severity, service=service)
                )

        self.running = {update.id for update in state.updates.values() if not update.phase.has_ended}
        return events + self._conditions.step(outages, (), now_ms / 1000, is_leader=is_leader)


async def record_update_events(context: NodeContext, cluster: ClusterServices) -> None:
    """Run until cancelled."""
    events = UpdateEvents(context.events.retained)
    replica = cluster.replica
    while True:
        heard = cluster.changes.decided.count
        for draft in events.step(replica.state, context.clock.wall(), is_leader=replica.is_leader):
            context.record.add(draft)
        await cluster.changes.decided.wait(heard, CHECK_S if events.running else math.inf)


def _outage(state: ClusterState, update: UpdateRecord, now_ms: WallMs) -> str:
    """Return why `update` keeps its project out of service; empty if it does not, or only for as long as planned."""
    if update.is_shut and now_ms - (update.shut_at_ms or update.phase_at_ms) > (update.downtime_s + UNDO_S) * 1000:
        return f"its downtime is over, but it is still {update_view(update).text}"
    if update.phase is UpdatePhase.FAILED and not _has_recovered(state, update):
        return update_view(update).text
    return ""


def _has_recovered(state: ClusterState, update: UpdateRecord) -> bool:
    """Return whether a service of the project has been changed and started, or rolled out, since the update ended."""
    for record in services_of(state, update.project):
        completed_at_ms = record.rollout.ended_at_ms if record.rollout.state is RolloutState.COMPLETED else None
        if not record.is_stopped and max(record.updated_at_ms, completed_at_ms or 0) > update.phase_at_ms:
            return True  # what still fails has an alert of its own
    return False


def _title(service: ServiceId) -> str:
    return f"the update of project {split_service_id(service)[0]}"
