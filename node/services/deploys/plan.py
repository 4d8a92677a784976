"""What a deploy would do, and whether the user has agreed to it. Never blocks."""

from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from consensus.state.commands.previews import PreviewEntry
from node.app_data.volumes.bind_planner import StoragePlan
from node.core.services.lookup import service_marks
from node.core.state.plan_digests import check_plan, plan_digest
from node.services.deploys.harms import find_harms
from node.services.request_to_command import pruned_services
from node.workloads.images.deploy_pinning import NeededLogins
from orca.errors import ConsentRequiredError, OrcaError
from orca.model.deploys.harm import Harm
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import NodeId
from orca.model.images.pins import UNBUILT, image_of, pin_of
from orca.model.nodes.facts import ClosedPort


@dataclass(frozen=True, kw_only=True)
class DeployPlan:
    """`asked` is the caller's request. `request` has its specs as they would run; new credentials are not encrypted.

    `refusal` is the error with which the deploy would be rejected. `undone_releases` are among the `warnings`.
    """

    asked: DeployRequest
    request: DeployRequest
    storage: StoragePlan
    preview: PreviewEntry | None
    logins: NeededLogins
    closed_ports: dict[NodeId, list[ClosedPort]]
    warnings: tuple[str, ...]
    undone_releases: tuple[str, ...]
    abandoned_history: tuple[Harm, ...]
    refusal: OrcaError | None

    def harms(self, state: ClusterState) -> tuple[Harm, ...]:
        """Return what needs consent if the plan is carried out on `state`."""
        of_specs = find_harms(state, self.request.specs, pruned_services(state, self.request))
        return (*of_specs, *self.abandoned_history, *self.storage.harms)

    def digest(self, state: ClusterState) -> str:
        """Return what identifies the plan. It has a second part for the images, unless one is yet to be found."""
        specs = self.request.specs
        replaced = (*(spec.id for spec in specs), *pruned_services(state, self.request))
        changes = plan_digest(self.asked.specs, self.asked.copy, service_marks(state, replaced), self.harms(state))

        images = [pin_of(spec).digest for spec in specs if image_of(spec)]
        if "" in images or UNBUILT in images:
            return changes
        return f"{changes}.{plan_digest(images)}"

    def check_consent(self, state: ClusterState) -> None:
        """Raise ConflictError if the caller has confirmed another plan, or none although this one does harm."""
        confirmed = self.asked.plan
        if self.asked.request_id in state.requests:  # a repeated request gets the response to the first one
            return
        if confirmed:
            present = self.digest(state)
            has_images = "." in confirmed
            check_plan("deploy", confirmed, present if has_images else present.partition(".")[0])
        elif not self.asked.accepts_harm and (harms := self.harms(state)):
            hint = "if you mean it, deploy with --yes; in the API, add `accepts_harm=true`"
            raise ConsentRequiredError.of([harm.text for harm in harms], plan=self.digest(state), hint=hint)
