"""Plan the rollback of a project or a service. Never blocks."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from consensus.state.commands.services_and_plans import RollbackProject, RollbackService
from consensus.state.queries.services.releases import restored_revisions, services_of
from consensus.state.records.services import RevisionRecord
from node.core.state.plan_digests import plan_digest
from node.services.deploy_warnings import left_behind_warnings
from node.services.request_to_command import outdated_secret_warnings, rollback_warnings
from node.services.restores.undone_warnings import undone_by_rollback
from node.services.spec_diff import field_changes, secret_changes
from node.services.trial_run import state_after
from node.services.views import workload_name
from orca.messages.times import format_time
from orca.model.ids import display_name
from orca.model.projects.views import ActionPlan
from orca.model.wording import PlanText


def rollback_plan(state: ClusterState, command: RollbackProject) -> ActionPlan:
    """Return what `command` would do. Raises the OrcaError with which it would be rejected."""
    after = state_after(state, command)
    revisions = restored_revisions(state, command.project, command.release)
    warnings = undone_by_rollback(state, revisions)
    lines = []
    for revision in sorted(revisions, key=lambda revision: revision.spec.id):
        service = revision.spec.id
        lines.append(_return_to(revision))
        warnings += rollback_warnings(state.services[service], revision.revision)
        warnings += outdated_secret_warnings(after, service)
    lines += sorted(_stops_and_starts(state, after, command))

    effect = f"undoes deploy {command.release} of {command.project}, and leaves its data as it is"
    text = PlanText(effect=effect, lines=tuple(lines), warnings=warnings)
    return ActionPlan(text=text, digest=plan_digest(text))


def service_rollback_plan(state: ClusterState, command: RollbackService) -> ActionPlan:
    """Return what `command` would do. Raises the OrcaError with which it would be rejected."""
    after = state_after(state, command)
    record = state.services[command.service]
    target = record.find(command.to)
    assert target is not None, "the state rejects a revision that it lacks"

    name = display_name(record.id)
    result = after.services[record.id].current
    changes = (*field_changes(record.spec, result.spec), *secret_changes(record.current.secrets, result.secrets))
    lines = [_return_to(target), *(f"  `{change.key}` changes" for change in changes)]
    if record.is_stopped:
        lines.append(f"{name} starts again")

    warnings = (
        *undone_by_rollback(state, [target]),
        *left_behind_warnings(state, record, command.to),
        *rollback_warnings(record, command.to),
        *outdated_secret_warnings(after, record.id),
    )
    effect = f"replaces revision {record.current.revision} of {name}, and leaves its data as it is"
    text = PlanText(effect=effect, lines=tuple(lines), warnings=warnings)
    return ActionPlan(text=text, digest=plan_digest(text))


def _return_to(revision: RevisionRecord) -> str:
    target = f"revision {revision.revision} of {format_time(revision.at_ms)}"
    return f"{display_name(revision.spec.id)} returns to {target} ({workload_name(revision.spec)})"


def _stops_and_starts(before: ClusterState, after: ClusterState, command: RollbackProject) -> Iterator[str]:
    for record in services_of(before, command.project):
        if after.services[record.id].is_stopped != record.is_stopped:
            yield f"{display_name(record.id)} {'starts again' if record.is_stopped else 'is stopped'}"
