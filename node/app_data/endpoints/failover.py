"""Switch a replicated database or a project over to a standby: `…/switchover`."""

from dataclasses import dataclass
from typing import Annotated

import msgspec

from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.app_data.failover.switchover import Switchovers, switchover_plan
from orca.errors import ConflictError, NotFoundError
from orca.model.ids import ProjectName, ServiceId
from orca.model.postgres import ProjectSwitchoverRequest, SwitchoverReply, SwitchoverRequest
from orca.model.projects.views import ActionPlan


class SwitchoverQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The switchover to plan."""

    to: Annotated[str, msgspec.Meta(description="The new owner's name or ID; by default any standby")] | None = None
    accept_loss: Annotated[bool, msgspec.Meta(description="Use a standby that may lack writes")] = False


@dataclass(frozen=True)
class SwitchoverEndpoints:
    """The request returns at once; the `postgres` or `failover` field of `GET /v1/services` shows the progress."""

    switchovers: Switchovers

    @route(
        "POST",
        "/v1/services/{project}/{name}/switchover",
        Permission(ADMIN, Scope.CLUSTER, action="switch_primary"),
        summary="Make a standby the primary of a replicated database",
        tag="services",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
        variables={"project": "the service's project", "name": "the service's name"},
    )
    async def switch_over(self, call: Call[NoQuery, SwitchoverRequest]) -> SwitchoverReply:
        service = ServiceId(f"{call.path['project']}/{call.path['name']}")
        return await self.switchovers.switch_database(service, call.body, call.author)

    @route(
        "GET",
        "/v1/projects/{project}/switchover/plan",
        Permission(ADMIN, Scope.CLUSTER),
        summary="Show what a switchover of a project would do",
        tag="services",
        errors=(NotFoundError, ConflictError),
        variables={"project": "the project's name"},
    )
    async def plan_switchover(self, call: Call[SwitchoverQuery, NoBody]) -> ActionPlan:
        request = SwitchoverRequest(to=call.query.to, accept_loss=call.query.accept_loss)
        return switchover_plan(self.switchovers.situation(), ProjectName(call.path["project"]), request)

    @route(
        "POST",
        "/v1/projects/{project}/switchover",
        Permission(ADMIN, Scope.CLUSTER, action="switch_project"),
        summary="Make a standby the owner of a project that fails over",
        tag="services",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
        variables={"project": "the project's name"},
    )
    async def switch_project(self, call: Call[NoQuery, ProjectSwitchoverRequest]) -> SwitchoverReply:
        return await self.switchovers.switch_project(ProjectName(call.path["project"]), call.body, call.author)
