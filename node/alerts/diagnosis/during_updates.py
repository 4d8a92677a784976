"""What updates mean for alerts. No I/O."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.status import is_rehearsal
from node.alerts.diagnosis.incident_grouping import is_diagnosable
from orca.messages.times import format_time
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.ids import split_service_id
from orca.model.updates.progress import UpdatePhase


def is_part_of_update(state: ClusterState, alert: AlertView) -> bool:
    """Return whether an update deals with the failure by itself. One that outlasts the opening is shown as usual."""
    if alert.service is None or alert.rule is AlertRule.UPDATE_FAILED:
        return False
    project, _ = split_service_id(alert.service)
    if is_rehearsal(state, project) or any(update.preview == project for update in state.updates.values()):
        return True

    update = state.updates.get(project)
    if update is None or update.shut_at_ms is None or alert.since_ms < update.shut_at_ms:
        return False
    return update.is_shut or (alert.resolved_at_ms is not None and alert.resolved_at_ms <= update.phase_at_ms)


def undo_advice(state: ClusterState, alert: AlertView, now_ms: int) -> str:
    """Return how to go back to before the update that a service fails after; empty if that is not possible."""
    if alert.service is None or alert.root_node or not is_diagnosable(alert):
        return ""
    project, _ = split_service_id(alert.service)
    update = state.updates.get(project)
    restore = state.restores.get(project)
    if update is None or update.phase is not UpdatePhase.DONE or restore is None or restore.id != update.id:
        return ""
    if not restore.replaced or now_ms >= restore.replaced[-1].until_ms:
        return ""
    return (
        f"If the update of {format_time(update.phase_at_ms)} is the cause, `orca restore {project} --undo` brings back "
        "the earlier release with its data, and discards everything that was written since then."
    )
