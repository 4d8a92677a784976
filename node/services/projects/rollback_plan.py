"""Plan the rollback of a project by applying it to a copy of the state, so that both cannot differ. Never blocks."""

from collections.abc import Iterator

from msgspec.structs import asdict

from consensus.state.cluster import ClusterState
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.rollbacks import roll_back_project
from consensus.state.releases import restored_revisions, services_of
from node.core.plan_digests import plan_digest
from node.services.request_to_command import outdated_secret_warnings, rollback_warnings
from node.services.restores.undone_warnings import undone_by_rollback
from node.services.views import workload_name
from orca.backup_times import format_time
from orca.errors import OrcaError, error_classes
from orca.model.ids import StateRevision, display_name
from orca.model.project_view import ActionPlan
from orca.model.wording import PlanText


def rollback_plan(state: ClusterState, command: RollbackProject) -> ActionPlan:
    """Return what `command` would do. Raises the OrcaError with which it would be rejected."""
    after = ClusterState(**asdict(state.freeze()))
    try:
        roll_back_project(after, StateRevision(state.revision + 1), command)
    except CommandRejected as rejection:
        raise error_classes().get(rejection.error, OrcaError)(rejection.message) from None

    revisions = restored_revisions(state, command.project, command.release)
    warnings = undone_by_rollback(state, revisions)
    lines = []
    for revision in sorted(revisions, key=lambda revision: revision.spec.id):
        service = revision.spec.id
        target = f"revision {revision.revision} of {format_time(revision.at_ms)}"
        lines.append(f"{display_name(service)} returns to {target} ({workload_name(revision.spec)})")
        warnings += rollback_warnings(state.services[service], revision.revision)
        warnings += outdated_secret_warnings(after, service)
    lines += sorted(_stops_and_starts(state, after, command))

    effect = f"undoes deploy {command.release} of {command.project}, and leaves its data as it is"
    text = PlanText(effect=effect, lines=tuple(lines), warnings=warnings)
    return ActionPlan(text=text, digest=plan_digest(text))


def _stops_and_starts(before: ClusterState, after: ClusterState, command: RollbackProject) -> Iterator[str]:
    for record in services_of(before, command.project):
        if after.services[record.id].is_stopped != record.is_stopped:
            yield f"{display_name(record.id)} {'starts again' if record.is_stopped else 'is stopped'}"
