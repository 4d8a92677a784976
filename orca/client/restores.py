"""The API calls about the restore of a project."""

from typing import Final
from urllib.parse import quote

from orca.client.api import NodeClient
from orca.client.call_group import CallGroup
from orca.model.deploys.requests import ChangeRequest
from orca.model.ids import ProjectName
from orca.model.restores.views import CancelRequest, RestorePlan, RestorePoint, RestoreReply, RestoreRequest

PLAN_TIMEOUT_S: Final = 180.0
"""A plan may have to list a remote repository."""


class RestoreClient(CallGroup):
    """Methods raise OrcaError."""

    def __init__(self, client: NodeClient) -> None:
        super().__init__(client._caller, client._new_request_id)  # noqa: SLF001 - internal to this package

    async def show(self, project: ProjectName, *, with_snapshots: bool = False) -> RestoreReply:
        """Return the project's latest restore."""
        return await self._call("GET", _path(project, "?snapshots=true" if with_snapshots else ""), RestoreReply)

    async def backups(self, project: ProjectName) -> tuple[RestorePoint, ...]:
        """Return the backups that have data of the project, newest first."""
        reply = await self._call("GET", _path(project, "?backups=true"), RestoreReply, timeout_s=PLAN_TIMEOUT_S)
        return reply.backups

    async def plan(self, project: ProjectName, request: RestoreRequest) -> RestorePlan:
        """Return what a restore would do."""
        target = _path(project, "/plan")
        return await self._call("POST", target, RestorePlan, request, is_write=True, timeout_s=PLAN_TIMEOUT_S)

    async def begin(self, project: ProjectName, request: RestoreRequest) -> RestoreReply:
        """Begin a restore."""
        return await self._write("POST", _path(project), RestoreReply, request, timeout_s=PLAN_TIMEOUT_S)

    async def cancel(self, project: ProjectName, *, gives_up: bool) -> RestoreReply:
        """End the running restore with the data from before it."""
        return await self._write("POST", _path(project, "/cancel"), RestoreReply, CancelRequest(gives_up=gives_up))

    async def forget(self, project: ProjectName, *, with_history: bool = False) -> RestoreReply:
        """Give up the data that restores have replaced, and `with_history` the snapshots of a removed project."""
        target = _path(project, "/forget?history=true" if with_history else "/forget")
        return await self._write("POST", target, RestoreReply, ChangeRequest())


def _path(project: ProjectName, rest: str = "") -> str:
    return f"/v1/projects/{quote(project, safe='')}/restore{rest}"
