"""The API calls about what a project remembers for deploys from other machines."""

from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.model.ids import ProjectName
from orca.model.sources.directories import DirectoriesReply, DirectoriesRequest
from orca.model.sources.variables import SetVariablesRequest, VariablesReply


class SourceCalls(CallGroup):
    """Methods raise OrcaError."""

    async def variables(self, project: ProjectName) -> VariablesReply:
        """Return the stored variables of `project`."""
        return await self._call("GET", _path(project, "variables"), VariablesReply)

    async def set_variables(self, project: ProjectName, request: SetVariablesRequest) -> VariablesReply:
        """Replace the stored variables of `project`."""
        return await self._write("PUT", _path(project, "variables"), VariablesReply, request)

    async def directories(self, project: ProjectName, request: DirectoriesRequest) -> DirectoriesReply:
        """Return where `project` has its directories."""
        return await self._call("POST", _path(project, "directories"), DirectoriesReply, request)


def _path(project: ProjectName, rest: str) -> str:
    return f"/v1/projects/{quote(project, safe='')}/{rest}"
