"""Handlers of `/v1/registries`. Credentials come in and never go out."""

from typing import Any, Final

import msgspec

from node.api.call import CHANGE_ERRORS, WRITE_ERRORS, BodyKind, Call, NoBody, NoQuery, Route
from node.api.caller import Caller
from node.api.params import RegistryLogoutQuery
from node.api.secrets import pass_on
from orca.errors import ForbiddenError, InvalidRequestError
from orca.model.ids import ProjectName
from orca.model.image_reference import registry_name
from orca.model.registry_view import RegistriesReply, RegistryLoginRequest


async def list_registry_logins(call: Call[Any, Any]) -> RegistriesReply:
    """`GET /v1/registries`."""
    logins = (one for one in call.control.registries.list() if one.project is None or call.caller.sees(one.project))
    return RegistriesReply(observation=call.control.observation(), logins=tuple(logins))


async def registry_login(call: Call[NoQuery, RegistryLoginRequest]) -> RegistriesReply:
    """`PUT /v1/registries/{registry}`."""
    return await store_login(call, registry_name(call.path["registry"]), call.body)


async def store_login(call: Call[Any, Any], registry: str, request: RegistryLoginRequest) -> RegistriesReply:
    """Store a login for the caller. A worker cannot encrypt it and forwards it to a member."""
    _check_scope(call.caller, request.project)
    request_id = call.control.request_id(request.request_id)
    request = msgspec.structs.replace(request, request_id=request_id)
    reply = await pass_on(call, lambda member: member.about_registries.login(registry, request))
    if reply is not None:
        return reply
    await call.control.registries.login(registry, request, request_id=request_id, by=call.author)
    return await list_registry_logins(call)


async def registry_logout(call: Call[RegistryLogoutQuery, NoBody]) -> RegistriesReply:
    """`DELETE /v1/registries/{registry}`."""
    _check_scope(call.caller, call.query.project)
    registry, request_id = registry_name(call.path["registry"]), call.control.request_id(call.query.request_id)
    await call.control.registries.logout(registry, call.query.project, request_id=request_id, by=call.author)
    return await list_registry_logins(call)


def _check_scope(caller: Caller, project: ProjectName | None) -> None:
    if project is not None:
        caller.check_project(project)
    elif caller.projects:
        raise ForbiddenError(
            f"{caller.actor} is limited to {', '.join(caller.projects)} and cannot change a login of the whole cluster",
            hint=f"add --project {caller.projects[0]}",
        )


_REGISTRY: Final = {"registry": "the registry, as `HOST` or `HOST:PORT`"}
REGISTRY_ROUTES: Final = (
    Route(
        method="GET",
        path="/v1/registries",
        handler=list_registry_logins,
        summary="List stored registry logins, without their credentials",
        tag="secrets",
        reply=RegistriesReply,
    ),
    Route(
        method="PUT",
        path="/v1/registries/{registry}",
        variables=_REGISTRY,
        handler=registry_login,
        summary="Store credentials that every node uses to pull from a registry",
        tag="secrets",
        reply=RegistriesReply,
        body=BodyKind.JSON,
        request=RegistryLoginRequest,
        errors=(InvalidRequestError, *WRITE_ERRORS),
    ),
    Route(
        method="DELETE",
        path="/v1/registries/{registry}",
        variables=_REGISTRY,
        handler=registry_logout,
        summary="Remove a stored registry login",
        tag="secrets",
        reply=RegistriesReply,
        query=RegistryLogoutQuery,
        errors=CHANGE_ERRORS,
    ),
)
