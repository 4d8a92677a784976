"""API calls for the projects that Docker Compose runs on a node's host."""

from typing import Final
from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.ids import ProjectName
from orca.model.projects.compose_adoption import Adoption, AdoptRequest, ComposeProjectReply

STOP_TIMEOUT_S: Final = 1800.0
"""Containers stop in dependency order, each with its own grace period."""


class ComposeProjectCalls(CallGroup):
    """Finds and adopts Compose projects; see `NodeClient.about_compose`."""

    async def project(self, name: str, project: ProjectName) -> ComposeProjectReply:
        """Describe Compose project `name`, and the volumes that Orca has for `project`."""
        return await self._call("GET", target_of(_path(name), (("project", project),)), ComposeProjectReply)

    async def adopt(self, name: str, request: AdoptRequest) -> Adoption:
        """Stop the containers and take over the volumes. Keep the result for `revert`."""
        target = f"{_path(name)}/adopt"
        return await self._call("POST", target, Adoption, request, is_write=True, timeout_s=STOP_TIMEOUT_S)

    async def revert(self, name: str, adoption: Adoption) -> ComposeProjectReply:
        """Release the volumes and restart the containers."""
        target = f"{_path(name)}/revert"
        return await self._call("POST", target, ComposeProjectReply, adoption, is_write=True, timeout_s=STOP_TIMEOUT_S)


def _path(name: str) -> str:
    return f"/v1/compose-projects/{quote(name, safe='')}"
