"""Start a preview of a project, or a run of a schedule, from the specs that are already deployed."""

import hashlib
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoQuery, route
from node.core.state.freshness import StateReader
from node.core.state.plan_digests import check_plan
from node.core.state.proposer import Proposer
from node.services.endpoints.deploys import DeployEndpoints
from node.services.operations import ServiceOperations
from node.services.previews.cloning import ProjectCloner
from node.services.queries import ServiceQueries
from orca.errors import ConflictError, InvalidSpecError, NotFoundError, QuotaExceededError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ChangeReply, ChangeRequest, DeployRequest
from orca.model.ids import ProjectName, ServiceName, display_name, service_id
from orca.model.projects.views import ActionPlan, PreviewRequest
from orca.model.services.run_names import runs_to_prune
from orca.model.spec.job_derivation import ONE_OFF, one_off_of

_route: Final = partial(
    route,
    tag="deploys",
    variables={"project": "Project name", "name": "Service name"},
    errors=(InvalidSpecError, QuotaExceededError, *CHANGE_ERRORS),
)


@dataclass(frozen=True)
class PreviewAndRunEndpoints:
    """Both go through `deploys`, so that a caller can do no more than by sending the same specs."""

    deploys: DeployEndpoints
    operations: ServiceOperations
    queries: ServiceQueries
    cloner: ProjectCloner
    proposer: Proposer
    reader: StateReader

    @_route(
        "POST",
        "/v1/projects/{project}/previews/plan",
        Permission(DEPLOYER, Scope.PATH, action="plan_preview", is_audited_here=True),
        summary="Show what a new preview of a project would run",
    )
    async def plan_preview(self, call: Call[NoQuery, PreviewRequest]) -> ActionPlan:
        call.caller.check_deploy(call.body.name, ProjectName(call.path["project"]))
        await self.reader.catch_up()
        clone = await self.cloner.clone(ProjectName(call.path["project"]), call.body)

        request = clone.deploy
        plan = await self.deploys.plan_as(call, request)
        if plan.refusal:
            raise ConflictError(plan.refusal)
        text = replace(clone.text, warnings=(*clone.text.warnings, *plan.warnings))
        return ActionPlan(text=text, digest=clone.digest, deploy=plan)

    @_route(
        "POST",
        "/v1/projects/{project}/previews",
        Permission(DEPLOYER, Scope.PATH, action="put_services"),
        summary="Start a preview with a project's present code and a copy of its data",
        status=202,
    )
    async def start_preview(self, call: Call[NoQuery, PreviewRequest]) -> ChangeReply:
        call.caller.check_deploy(call.body.name, ProjectName(call.path["project"]))
        await self.reader.catch_up()
        # A repeated request would otherwise be rejected because of the preview that it has started.
        if earlier := self.operations.earlier_reply(call.body.request_id, call.body.name):
            return earlier

        clone = await self.cloner.clone(ProjectName(call.path["project"]), call.body)
        check_plan("preview", call.body.plan, clone.digest)
        return await self.deploys.deploy_derived(call, clone.deploy)

    @_route(
        "POST",
        "/v1/services/{project}/{name}/run",
        Permission(DEPLOYER, Scope.PATH, action="put_services"),
        summary="Start an extra run of a scheduled service; the response names the run",
        body=BodyKind.JSON_OR_EMPTY,
        status=202,
    )
    async def run_now(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        service = service_id(ProjectName(call.path["project"]), ServiceName(call.path["name"]))
        await self.reader.catch_up()
        spec = await self.queries.deployable_spec(service)
        if spec.schedule is None:
            name = display_name(service)
            raise ConflictError(f"{name} has no schedule", hint=f"run a command with `orca run {name} -- COMMAND`")

        # A repeated request must name the same run.
        request_id = self.proposer.request_id(call.body.request_id)
        suffix = hashlib.sha256(request_id.encode()).hexdigest()[:6]
        request = DeployRequest(specs=(one_off_of(spec, service, suffix),), request_id=request_id, note="run now")
        await self._prune_runs(spec.project, call.author)
        return await self.deploys.deploy_derived(call, request)

    async def _prune_runs(self, project: ProjectName, by: Author) -> None:
        listed = await self.queries.services(project)
        for run in runs_to_prune(listed.services, project):
            with suppress(NotFoundError):  # another request has removed it
                if ONE_OFF in self.queries.service(run).spec.labels:
                    await self.operations.remove(run, ChangeRequest(), by=by)
