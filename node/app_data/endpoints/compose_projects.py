"""Projects that Docker Compose runs on this node's host: `/v1/compose-projects`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.routing import WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.app_data.volumes.compose_adoption import ComposeAdoption
from orca.errors import ConflictError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.ids import ProjectName
from orca.model.projects.compose_adoption import Adoption, AdoptRequest, ComposeProjectReply

_ERRORS: Final = (ConflictError, RuntimeFailedError, RuntimeUnavailableError, *WRITE_ERRORS)
_route: Final = partial(route, tag="deploys", variables={"name": "Project name in Docker Compose"})


class ComposeProjectQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`project` is the Orca project whose volumes are listed; by default it has the same name."""

    project: ProjectName | None = None


@dataclass(frozen=True)
class ComposeProjectEndpoints:
    """Routes behind `orca deploy --adopt`."""

    adoption: ComposeAdoption

    @_route(
        "GET",
        "/v1/compose-projects/{name}",
        Permission(VIEWER, Scope.CLUSTER),
        summary="List the containers and volumes of a Docker Compose project on this host",
        errors=(RuntimeFailedError, RuntimeUnavailableError),
    )
    async def get_compose_project(self, call: Call[ComposeProjectQuery, NoBody]) -> ComposeProjectReply:
        name = call.path["name"]
        return await self.adoption.describe(name, call.query.project or ProjectName(name))

    @_route(
        "POST",
        "/v1/compose-projects/{name}/adopt",
        Permission(DEPLOYER, Scope.CLUSTER, action="adopt_compose_project", is_audited_here=True),
        summary="Stop the containers of a Compose project and take over its volumes",
        errors=_ERRORS,
    )
    async def adopt_compose_project(self, call: Call[NoQuery, AdoptRequest]) -> Adoption:
        return await self.adoption.adopt(call.path["name"], call.body)

    @_route(
        "POST",
        "/v1/compose-projects/{name}/revert",
        Permission(DEPLOYER, Scope.CLUSTER, action="revert_compose_project", is_audited_here=True),
        summary="Revert an adoption: release the volumes and restart the containers",
        errors=_ERRORS,
    )
    async def revert_compose_project(self, call: Call[NoQuery, Adoption]) -> ComposeProjectReply:
        return await self.adoption.revert(call.path["name"], call.body)
