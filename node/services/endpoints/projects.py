"""Read projects, and roll one back: `/v1/projects`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.core.state.proposer import Log
from node.services.endpoints.services import ServiceEndpoints
from node.services.operations import ServiceOperations
from node.services.projects.views import project_reply, project_views
from orca.errors import NotFoundError, QuotaExceededError
from orca.model.deploys.requests import ChangeReply
from orca.model.ids import ProjectName
from orca.model.projects.views import ActionPlan, ProjectReply, ProjectRollbackRequest, ProjectsReply

_ROLLBACK_ERRORS: Final = (QuotaExceededError, *CHANGE_ERRORS)
_route: Final = partial(route, tag="services", variables={"project": "Project name"})


@dataclass(frozen=True)
class ProjectEndpoints:
    """Routes about whole projects."""

    log: Log
    services: ServiceEndpoints
    operations: ServiceOperations

    @_route("GET", "/v1/projects", Permission(VIEWER, Scope.LIST), summary="List projects with their condition")
    async def list_projects(self, call: Call[ReadQuery, NoBody]) -> ProjectsReply:
        visible = await self.services.visible_to(call.caller)
        projects = project_views(self.log.state, visible, call.caller.can_access)
        return ProjectsReply(observation=visible.observation, projects=projects)

    @_route(
        "GET",
        "/v1/projects/{project}",
        Permission(VIEWER, Scope.PATH),
        summary="Get a project with its protection, deploys, schedules and previews",
        errors=(NotFoundError,),
    )
    async def show_project(self, call: Call[ReadQuery, NoBody]) -> ProjectReply:
        name = ProjectName(call.path["project"])
        has_previews = any(preview.source == name for preview in self.log.state.project_copies.values())
        visible = await self.services.visible_to(call.caller, None if has_previews else name)
        return project_reply(self.log.state, visible, name, call.caller.can_access, call.caller.projects)

    @_route(
        "GET",
        "/v1/projects/{project}/rollback/plan",
        Permission(DEPLOYER, Scope.PATH),
        summary="Show what a rollback of a project would do",
        errors=_ROLLBACK_ERRORS,
    )
    async def plan_rollback(self, call: Call[NoQuery, NoBody]) -> ActionPlan:
        return await self.operations.plan_project_rollback(ProjectName(call.path["project"]), by=call.author)

    @_route(
        "POST",
        "/v1/projects/{project}/rollback",
        Permission(DEPLOYER, Scope.PATH, action="rollback_project"),
        summary="Undo the last deploy of a project atomically",
        body=BodyKind.JSON_OR_EMPTY,
        errors=_ROLLBACK_ERRORS,
    )
    async def rollback_project(self, call: Call[NoQuery, ProjectRollbackRequest]) -> ChangeReply:
        return await self.operations.rollback_project(ProjectName(call.path["project"]), call.body, by=call.author)
