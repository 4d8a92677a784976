"""The API calls about updates."""

from urllib.parse import quote

from orca.client.api import NodeClient
from orca.client.call_group import CallGroup
from orca.model.ids import ProjectName
from orca.model.updates.progress import UpdateView


class UpdateClient(CallGroup):
    """Methods raise OrcaError."""

    def __init__(self, client: NodeClient) -> None:
        super().__init__(client._caller, client._new_request_id)  # noqa: SLF001 - internal to this package

    async def latest(self, project: ProjectName) -> UpdateView:
        """Return the project's latest update."""
        return await self._call("GET", f"/v1/projects/{quote(project, safe='')}/update", UpdateView)
