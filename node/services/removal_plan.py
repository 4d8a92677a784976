"""Plan the removal of services, a project or a preview. Never blocks."""

from collections.abc import Collection

from consensus.state.cluster import ClusterState
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.queries.previews.status import volumes_in
from node.core.state.plan_digests import plan_digest
from node.services.deploy_warnings import removal_warnings
from node.services.trial_run import state_after
from orca.model.deploys.removal import RemovalRequest
from orca.model.ids import ProjectName, display_name
from orca.model.projects.views import ActionPlan
from orca.model.spec.job_derivation import is_run
from orca.model.wording import PlanText


def removal_plan(
    state: ClusterState, request: RemovalRequest, command: RemoveServices, visible: Collection[ProjectName]
) -> ActionPlan:
    """Return what `command` would do for `request`. Raises the OrcaError with which it would be rejected."""
    after = state_after(state, command)
    removed = [state.services[service] for service in sorted(state.services.keys() - after.services.keys())]
    # Runs come and go by themselves, which must not outdate the plan.
    removed = [record for record in removed if not is_run(record.spec) or record.id in request.services]

    lines = []
    for record in removed:
        lines.append(f"{display_name(record.id)} is removed")
        domains = sorted({route.domain for route in record.spec.routes if route.domain})
        lines += (f"  {domain} no longer leads to it" for domain in domains)

    effect = "removes these services with their revisions, and keeps volumes and secrets"
    if request.deletes_preview and request.project is not None:
        lines += (f"volume {volume} is deleted" for volume in volumes_in(state, request.project))
        source = state.project_copies[request.project].source
        effect = f"deletes the preview {request.project} with its data and secrets, and leaves {source} as it is"

    text = PlanText(effect=effect, lines=tuple(lines), warnings=tuple(removal_warnings(state, request, visible)))
    return ActionPlan(text=text, digest=plan_digest(text, [record.created_at_ms for record in removed]))
