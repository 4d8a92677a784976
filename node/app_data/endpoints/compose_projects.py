"""Projects that Docker Compose runs on this node's host: `/v1/compose-projects`."""

from dataclasses import dataclass
from typing import Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.routing import WRITE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.app_data.volumes.compose_adoption import ComposeAdoption
from orca.errors import ConflictError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.compose_project_view import Adoption, AdoptRequest, ComposeProjectReply
from orca.model.ids import ProjectName

_NAME: Final = {"name": "Project name in Docker Compose"}
_ERRORS: Final = (ConflictError, RuntimeFailedError, RuntimeUnavailableError, *WRITE_ERRORS)


class ComposeProjectQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`project` is the Orca project whose volumes are listed; by default it has the same name."""

    project: ProjectName | None = None


@dataclass(frozen=True)
class ComposeProjectEndpoints:
    """Routes behind `orca deploy --adopt`."""

    adoption: ComposeAdoption

    @route(
        "GET",
        "/v1/compose-projects/{name}",
        Permission(VIEWER, Scope.CLUSTER),
        summary="List the containers and volumes of a Docker Compose project on this host",
        tag="deploys",
        reply=ComposeProjectReply,
        query=ComposeProjectQuery,
        errors=(RuntimeFailedError, RuntimeUnavailableError),
        variables=_NAME,
    )
    async def get_compose_project(self, call: Call[ComposeProjectQuery, NoBody]) -> ComposeProjectReply:
        name = call.path["name"]
        return await self.adoption.describe(name, call.query.project or ProjectName(name))

    @route(
        "POST",
        "/v1/compose-projects/{name}/adopt",
        Permission(DEPLOYER, Scope.CLUSTER, action="adopt_compose_project", is_audited_here=True),
        summary="Stop the containers of a Compose project and take over its volumes",
        tag="deploys",
        reply=Adoption,
        body=BodyKind.JSON,
        request=AdoptRequest,
        errors=_ERRORS,
        variables=_NAME,
    )
    async def adopt_compose_project(self, call: Call[NoQuery, AdoptRequest]) -> Adoption:
        return await self.adoption.adopt(call.path["name"], call.body)

    @route(
        "POST",
        "/v1/compose-projects/{name}/revert",
        Permission(DEPLOYER, Scope.CLUSTER, action="revert_compose_project", is_audited_here=True),
        summary="Revert an adoption: release the volumes and restart the containers",
        tag="deploys",
        reply=ComposeProjectReply,
        body=BodyKind.JSON,
        request=Adoption,
        errors=_ERRORS,
        variables=_NAME,
    )
    async def revert_compose_project(self, call: Call[NoQuery, Adoption]) -> ComposeProjectReply:
        return await self.adoption.revert(call.path["name"], call.body)
