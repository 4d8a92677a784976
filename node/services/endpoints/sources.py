"""What a project remembers for deploys from other machines: `/v1/projects/{project}/variables` and `/directories`."""

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.routing import WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.app_data.volumes.api_operations import StorageService
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.cluster.secrets.project_variables import VariableStore
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, InvalidRequestError, PayloadTooLargeError
from orca.model.ids import ProjectName
from orca.model.sources.directories import DirectoriesReply, DirectoriesRequest
from orca.model.sources.variables import SetVariablesRequest, VariablesReply

_route: Final = partial(route, tag="deploys", variables={"project": "Name of the project, which need not exist yet"})


@dataclass(frozen=True)
class SourceEndpoints:
    """A client asks these before it sends a deploy."""

    variables: VariableStore
    secrets: SecretControl
    storage: StorageService
    reader: StateReader

    @_route(
        "GET",
        "/v1/projects/{project}/variables",
        Permission(VIEWER, Scope.PATH),
        summary="Show the variables and env files that a project has stored; only a deployer gets their values",
    )
    async def show_variables(self, call: Call[NoQuery, NoBody]) -> VariablesReply:
        return await self.variables_of(call, ProjectName(call.path["project"]))

    async def variables_of(self, call: Call[Any, Any], project: ProjectName) -> VariablesReply:
        """Return what a project of the caller has stored, with its values if the caller may read them."""
        reply = await forward_to_member(call, self.secrets, lambda member: member.about_sources.variables(project))
        if reply is not None:
            return reply
        if call.caller.has_role(DEPLOYER):  # a deploy stores again what it reads here
            await self.reader.catch_up_if_possible()
        return self.variables.read(project, is_masked=not call.caller.has_role(DEPLOYER))

    @_route(
        "PUT",
        "/v1/projects/{project}/variables",
        Permission(DEPLOYER, Scope.PATH, action="put_secrets"),
        summary="Replace the stored variables of a project, for its next deploy",
        errors=(InvalidRequestError, ConflictError, PayloadTooLargeError, *WRITE_ERRORS),
    )
    async def set_variables(self, call: Call[NoQuery, SetVariablesRequest]) -> VariablesReply:
        project = ProjectName(call.path["project"])
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.about_sources.set_variables(project, call.body)
        )
        if reply is not None:
            return reply
        await self.variables.write(project, call.body, call.author)
        return self.variables.read(project, is_masked=True)

    @_route(
        "POST",
        "/v1/projects/{project}/directories",
        Permission(VIEWER, Scope.PATH),
        summary="Find the host paths of the directories that a project mounts by relative paths; changes nothing",
        errors=(InvalidRequestError, ConflictError),
    )
    async def find_directories(self, call: Call[NoQuery, DirectoriesRequest]) -> DirectoriesReply:
        request = call.body
        if call.caller.projects:  # it may not learn which paths a host has
            directories = tuple(replace(directory, local="") for directory in request.directories)
            request = DirectoriesRequest(directories=directories)
        reply = await self.storage.find_directories(ProjectName(call.path["project"]), request)
        return replace(reply, allows_host_files=reply.allows_host_files and not call.caller.projects)
