"""API calls for registry logins."""

from collections.abc import Callable
from urllib.parse import quote

import msgspec

from orca.client.reads import target_of
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.model.ids import ProjectName, RequestId
from orca.model.registry_view import RegistriesReply, RegistryLoginRequest


class RegistryCalls:
    """Stores, lists and removes logins; see `NodeClient.about_registries`."""

    def __init__(self, caller: Caller, new_request_id: Callable[[], RequestId]) -> None:
        self._caller = caller
        self._new_request_id = new_request_id

    async def list(self) -> RegistriesReply:
        """List the logins that the caller may see."""
        response = await self._caller.call("GET", "/v1/registries")
        return decoded(response.body, RegistriesReply, "GET /v1/registries")

    async def login(self, registry: str, request: RegistryLoginRequest) -> RegistriesReply:
        """Store a login; a missing `request_id` is filled in."""
        request = msgspec.structs.replace(request, request_id=request.request_id or self._new_request_id())
        headers, body = (("content-type", "application/json"),), msgspec.json.encode(request)
        response = await self._caller.call("PUT", _path(registry), headers=headers, body=body, is_write=True)
        return decoded(response.body, RegistriesReply, f"PUT {_path(registry)}")

    async def logout(self, registry: str, project: ProjectName | None = None) -> RegistriesReply:
        """Remove the login of `project`, or that of the whole cluster."""
        target = target_of(_path(registry), (("project", project), ("request_id", self._new_request_id())))
        response = await self._caller.call("DELETE", target, is_write=True)
        return decoded(response.body, RegistriesReply, f"DELETE {target}")


def _path(registry: str) -> str:
    return f"/v1/registries/{quote(registry, safe='')}"
