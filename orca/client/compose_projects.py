"""API calls for the projects that Docker Compose runs on a node's host."""

from typing import Final
from urllib.parse import quote

import msgspec

from orca.client.reads import target_of
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.model.compose_project_view import Adoption, AdoptRequest, ComposeProjectReply
from orca.model.ids import ProjectName

STOP_TIMEOUT_S: Final = 1800.0
"""Containers stop in dependency order, each with its own grace period."""


class ComposeProjectCalls:
    """Finds and adopts Compose projects; see `NodeClient.about_compose`."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def project(self, name: str, project: ProjectName) -> ComposeProjectReply:
        """Describe Compose project `name`, and the volumes that Orca has for `project`."""
        response = await self._caller.call("GET", target_of(_path(name), (("project", project),)))
        return decoded(response.body, ComposeProjectReply, f"GET {_path(name)}")

    async def adopt(self, name: str, request: AdoptRequest) -> Adoption:
        """Stop the containers and take over the volumes. Keep the result for `revert`."""
        return decoded(await self._post(f"{_path(name)}/adopt", request), Adoption, f"POST {_path(name)}/adopt")

    async def revert(self, name: str, adoption: Adoption) -> ComposeProjectReply:
        """Release the volumes and restart the containers."""
        body = await self._post(f"{_path(name)}/revert", adoption)
        return decoded(body, ComposeProjectReply, f"POST {_path(name)}/revert")

    async def _post(self, target: str, request: msgspec.Struct) -> bytes:
        headers, body = (("content-type", "application/json"),), msgspec.json.encode(request)
        response = await self._caller.call(
            "POST", target, headers=headers, body=body, is_write=True, timeout_s=STOP_TIMEOUT_S
        )
        return response.body


def _path(name: str) -> str:
    return f"/v1/compose-projects/{quote(name, safe='')}"
