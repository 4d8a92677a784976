"""Turn the ends of restores into events. No I/O."""

from collections.abc import Iterator, Mapping

from consensus.state.cluster import ClusterState
from consensus.state.releases import services_of
from consensus.state.restore_records import ProjectRestore
from node.core.event_identity import EventDraft
from orca.backup_times import format_time
from orca.model._restore import RestorePhase
from orca.model.event import EventKind, Severity
from orca.model.ids import ProjectName


def restore_events(before: Mapping[ProjectName, ProjectRestore], state: ClusterState) -> Iterator[EventDraft]:
    """Yield an event for each restore that has ended or got stuck since `before`, for the project's first service."""
    for project, restore in state.restores.items():
        earlier, services = before.get(project), services_of(state, project)
        if earlier is None or earlier.id != restore.id or earlier.phase.has_ended or not services:
            continue
        service, failure = min(record.id for record in services), restore.failure.replace("\n", "; ")
        if restore.phase is RestorePhase.DONE:
            instant = format_time(max(source.at_ms for source in restore.sources))
            origin = restore.sources[0].origin.partition("/")[0]
            message = f"project {project} has the data that {'it' if origin == project else origin} had at {instant}"
            yield EventDraft(kind=EventKind.RESTORE_FINISHED, message=message, service=service)
        if failure and (restore.phase.has_ended or (restore.is_stuck and not earlier.is_stuck)):
            message = f"the restore of project {project} has failed: {failure}"
            yield EventDraft(kind=EventKind.RESTORE_FAILED, message=message, severity=Severity.ERROR, service=service)
