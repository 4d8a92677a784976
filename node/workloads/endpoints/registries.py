"""Registry logins: `/v1/registries`. No response contains credentials."""

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from node.api.caller import Caller
from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import RegistryLogoutQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.workloads.images.registry_logins import RegistryLogins
from orca.errors import ForbiddenError, InvalidRequestError
from orca.model.ids import ProjectName
from orca.model.images.references import registry_name
from orca.model.images.registries import RegistriesReply, RegistryLoginRequest

_route: Final = partial(route, tag="secrets", variables={"registry": "the registry, as `HOST` or `HOST:PORT`"})


@dataclass(frozen=True)
class RegistryEndpoints:
    """Endpoints that list, store and remove registry logins."""

    registries: RegistryLogins
    secrets: SecretControl
    proposer: Proposer
    reader: StateReader

    @_route(
        "GET",
        "/v1/registries",
        Permission(VIEWER, Scope.LIST),
        summary="List stored registry logins, without their credentials",
    )
    async def list_registry_logins(self, call: Call[NoQuery, NoBody]) -> RegistriesReply:
        return self._visible_to(call.caller)

    @_route(
        "PUT",
        "/v1/registries/{registry}",
        Permission(DEPLOYER, Scope.SPECS, action="put_secrets"),
        summary="Store credentials that every node uses to pull from a registry",
        errors=(InvalidRequestError, *WRITE_ERRORS),
    )
    async def registry_login(self, call: Call[NoQuery, RegistryLoginRequest]) -> RegistriesReply:
        return await self.store_login(call, registry_name(call.path["registry"]), call.body)

    @_route(
        "DELETE",
        "/v1/registries/{registry}",
        Permission(DEPLOYER, Scope.SPECS, action="delete_secrets"),
        summary="Remove a stored registry login",
        errors=CHANGE_ERRORS,
    )
    async def registry_logout(self, call: Call[RegistryLogoutQuery, NoBody]) -> RegistriesReply:
        _check_scope(call.caller, call.query.project)
        registry, request_id = registry_name(call.path["registry"]), self.proposer.request_id(call.query.request_id)
        await self.registries.logout(registry, call.query.project, request_id=request_id, by=call.author)
        return self._visible_to(call.caller)

    def _visible_to(self, caller: Caller) -> RegistriesReply:
        logins = (one for one in self.registries.list() if one.project is None or caller.can_access(one.project))
        return RegistriesReply(observation=self.reader.observation(), logins=tuple(logins))

    async def store_login(self, call: Call[Any, Any], registry: str, request: RegistryLoginRequest) -> RegistriesReply:
        """Store a login for the caller. A worker cannot encrypt it and forwards it to a member."""
        _check_scope(call.caller, request.project)
        request_id = self.proposer.request_id(request.request_id)
        request = msgspec.structs.replace(request, request_id=request_id)
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.about_registries.login(registry, request)
        )
        if reply is not None:
            return reply
        await self.registries.login(registry, request, request_id=request_id, by=call.author)
        return self._visible_to(call.caller)


def _check_scope(caller: Caller, project: ProjectName | None) -> None:
    if project is not None:
        caller.check_project(project)
    elif caller.projects:
        raise ForbiddenError(
            f"{caller.actor} is limited to {', '.join(caller.projects)} and cannot change a cluster-wide login",
            hint=f"add --project {caller.projects[0]}",
        )
