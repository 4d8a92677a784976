"""List, move and remove volumes, and manage their standbys: `/v1/volumes`."""

from dataclasses import dataclass
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from node.api.permissions import ADMIN, DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ProjectReadQuery, RemoveQuery
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.app_data.volumes.volume_inventory import InventoryRequest
from node.app_data.volumes.volume_operations import VolumeOperations
from orca.errors import AmbiguousNameError, InvalidRequestError
from orca.model.volumes.views import MoveRequest, StandbyRequest, VolumeChangeReply, VolumeRequest, VolumesReply

_VARIABLES: Final = {"project": "the volume's project", "name": "the volume's name, as `GET /v1/volumes` lists it"}
_ERRORS: Final = tuple(dict.fromkeys((AmbiguousNameError, *CHANGE_ERRORS)))


class VolumesQuery(ProjectReadQuery, frozen=True, kw_only=True):
    """Query parameters of `GET /v1/volumes`."""

    volume: Annotated[str, Meta(description="list only this volume: PROJECT/NAME")] = ""
    sizes: Annotated[bool, Meta(description="ask the nodes for sizes, and for volumes that no replica pins")] = False


class RemoveVolumeQuery(RemoveQuery, frozen=True, kw_only=True):
    """Query parameters of `DELETE /v1/volumes/{project}/{name}`."""

    set_aside: Annotated[bool, Meta(description="delete only the data that former owners have set aside")] = False
    source: Annotated[str | None, Meta(description="delete only the copy on this node, if several have one")] = None


def _action(path: str, action: str, summary: str, request: type[msgspec.Struct]) -> route:
    """Declare a POST route for admins: it chooses nodes and writes to their disks."""
    return route(
        "POST",
        f"/v1/volumes/{{project}}/{{name}}/{path}",
        Permission(ADMIN, Scope.CLUSTER, action=action),
        summary=summary,
        tag="volumes",
        reply=VolumeChangeReply,
        body=BodyKind.JSON if request is MoveRequest else BodyKind.JSON_OR_EMPTY,
        request=request,
        errors=_ERRORS,
        variables=_VARIABLES,
    )


def _volume(call: Call[Any, Any]) -> str:
    return f"{call.path['project']}/{call.path['name']}"


@dataclass(frozen=True)
class VolumeAdminEndpoints:
    """Changes return at once; `GET /v1/volumes` shows their progress."""

    volumes: VolumeOperations

    @route(
        "GET",
        "/v1/volumes",
        Permission(VIEWER, Scope.LIST),
        summary="List volumes, the services that mount them and the nodes that hold them",
        tag="volumes",
    )
    async def list_volumes(self, call: Call[VolumesQuery, NoBody]) -> VolumesReply:
        request = InventoryRequest(volume=call.query.volume, projects=call.caller.visible_projects)
        reply = await self.volumes.list(request, asks_nodes=call.query.sizes)

        # The inventory includes the previews of those projects, even removed ones, which a filter must hide.
        volumes = tuple(view for view in reply.volumes if call.caller.can_access(view.project))
        return replace(reply, volumes=volumes)

    @route(
        "DELETE",
        "/v1/volumes/{project}/{name}",
        Permission(DEPLOYER, Scope.PATH, action="remove_volume"),
        summary="Delete a volume that nothing uses",
        tag="volumes",
        errors=_ERRORS,
        variables=_VARIABLES,
    )
    async def remove_volume(self, call: Call[RemoveVolumeQuery, NoBody]) -> VolumeChangeReply:
        query = call.query
        if query.source is not None:
            if query.set_aside:
                raise InvalidRequestError(
                    "a node (--from) cannot be chosen for data that was set aside; remove one option"
                )
            return await self.volumes.remove_copy(_volume(call), query.source, query.request_id, call.author)
        return await self.volumes.remove(_volume(call), query.request_id, call.author, is_set_aside=query.set_aside)

    @_action("move", "move_volume", "Start moving a volume and its replicas to another node", MoveRequest)
    async def move_volume(self, call: Call[NoQuery, MoveRequest]) -> VolumeChangeReply:
        return await self.volumes.move(_volume(call), call.body, call.author)

    @_action("move/cancel", "cancel_volume_move", "Cancel a move before its target owns the volume", VolumeRequest)
    async def cancel_volume_move(self, call: Call[NoQuery, VolumeRequest]) -> VolumeChangeReply:
        return await self.volumes.cancel_move(_volume(call), call.body, call.author)

    @_action("standby", "set_standby", "Keep a copy of a volume on another node, and refresh it now", StandbyRequest)
    async def set_standby(self, call: Call[NoQuery, StandbyRequest]) -> VolumeChangeReply:
        return await self.volumes.set_standby(_volume(call), call.body, call.author)

    @_action("standby/remove", "remove_standby", "Remove a volume's file standby and delete its copy", VolumeRequest)
    async def remove_standby(self, call: Call[NoQuery, VolumeRequest]) -> VolumeChangeReply:
        return await self.volumes.remove_standby(_volume(call), call.body, call.author)

    @_action("promote", "promote_standby", "Start from the file standby of a volume whose node is lost", VolumeRequest)
    async def promote_standby(self, call: Call[NoQuery, VolumeRequest]) -> VolumeChangeReply:
        return await self.volumes.promote(_volume(call), call.body, call.author)
