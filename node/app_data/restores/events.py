"""Turn the ends of restores, and those that stall, into events for the first service of their project. Never blocks."""

from collections.abc import Iterable, Iterator
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import is_rehearsal
from consensus.state.records.restores import ProjectRestore
from node.app_data.conditions import Condition, ConditionEvents, Key
from node.core.monitoring.event_identity import EventDraft
from orca.messages.times import format_time
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.restores.views import RestorePhase

STALLED: Final = Condition(
    EventKind.RESTORE_STALLED, EventKind.RESTORE_RESUMED, Severity.ERROR, 180.0, "is no longer stalled"
)
"""The services are stopped, so no other alert would fire. Stopping them can take almost all of the delay."""


class RestoreEvents:
    """Follows the restores on every node, so that a new leader knows which ones it has yet to report."""

    def __init__(self, retained: Iterable[NodeEvent] = ()) -> None:
        self._conditions = ConditionEvents((STALLED,), retained, _title, "has ended")
        self._running: dict[ProjectName, str] = {}

    def step(self, state: ClusterState, now: float, *, is_leader: bool) -> list[EventDraft]:
        """Return the events to record."""
        ends: list[EventDraft] = []
        stalls: dict[Key, str] = {}
        progressing: set[ServiceId] = set()
        for project, restore in state.restores.items():
            was_running = self._running.get(project) == restore.id
            if restore.phase.has_ended and not was_running:
                continue
            if is_rehearsal(state, project) or restore.is_checkpoint:
                continue  # the update reports its own outcome
            service = min((record.id for record in services_of(state, project)), default=None)
            if service is None:
                continue

            if restore.phase.has_ended:
                ends += _end_events(service, restore)
            elif reason := _stall_reason(restore):
                stalls[service, STALLED] = reason
            else:
                progressing.add(service)

        self._running = {name: restore.id for name, restore in state.restores.items() if not restore.phase.has_ended}
        stall_events = self._conditions.step(stalls, progressing, now, is_leader=is_leader)
        return ends + stall_events if is_leader else stall_events


def _stall_reason(restore: ProjectRestore) -> str:
    """Return why `restore` may be stalled; empty if it makes progress."""
    if restore.is_stuck:
        return restore.failure.replace("\n", "; ")
    # A snapshot takes seconds. A download may take hours, and fails by itself if it has to.
    return "it waits for the node that has its snapshots" if restore.waits_for_pool() else ""


def _end_events(service: ServiceId, restore: ProjectRestore) -> Iterator[EventDraft]:
    if restore.phase is RestorePhase.DONE:
        origin = restore.sources[0].origin.partition("/")[0]
        instant = format_time(max(source.at_ms for source in restore.sources))
        message = f"{_title(service)} has finished, with the data of {origin} from {instant}"
        yield EventDraft(kind=EventKind.RESTORE_FINISHED, message=message, service=service)
    if restore.failure:
        message = f"{_title(service)} has failed: {restore.failure}".replace("\n", "; ")
        yield EventDraft(kind=EventKind.RESTORE_FAILED, message=message, severity=Severity.ERROR, service=service)


def _title(service: ServiceId) -> str:
    return f"the restore of project {split_service_id(service)[0]}"
