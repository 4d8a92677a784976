"""API calls for registry logins."""

from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.ids import ProjectName
from orca.model.images.registries import RegistriesReply, RegistryLoginRequest


class RegistryCalls(CallGroup):
    """Stores, lists and removes logins; see `NodeClient.about_registries`."""

    async def list(self) -> RegistriesReply:
        """List the logins that the caller may see."""
        return await self._call("GET", "/v1/registries", RegistriesReply)

    async def login(self, registry: str, request: RegistryLoginRequest) -> RegistriesReply:
        """Store a login; a missing `request_id` is filled in."""
        return await self._write("PUT", _path(registry), RegistriesReply, request)

    async def logout(self, registry: str, project: ProjectName | None = None) -> RegistriesReply:
        """Remove the login of `project`, or that of the whole cluster."""
        return await self._write("DELETE", target_of(_path(registry), (("project", project),)), RegistriesReply)


def _path(registry: str) -> str:
    return f"/v1/registries/{quote(registry, safe='')}"
