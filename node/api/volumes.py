"""What is in volumes: handlers and routes of `/v1/volumes`. It leaves its node sealed, and comes back in clear."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from node.api.call import WRITE_ERRORS, BodyKind, Call, NoBody, Route, check_content_type
from orca.client.volumes import PACKED, PATIENCE_S
from orca.errors import (
    ConflictError,
    ForbiddenError,
    NodeUnreachableError,
    NotFoundError,
    RuntimeFailedError,
    RuntimeUnavailableError,
)
from orca.http import StreamResponse
from orca.model.backup import VolumeRestored
from orca.model.ids import NodeId, ProjectName

MEDIA: Final = "application/octet-stream"
VOLUME_BYTES_MAX: Final = 2**50
_On = Annotated[str | None, Meta(description="the node, by name or id, where several have a volume of that name")]


class SaveQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Of `POST /v1/volumes/{project}/{name}/backup`."""

    on: _On = None
    live: Annotated[bool, Meta(description="although copies may write to it meanwhile")] = False
    before: Annotated[str, Meta(description="a shell command that is run first, in a copy that has it")] = ""


class RestoreQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Of `PUT /v1/volumes/{project}/{name}`."""

    on: _On = None
    overwrite: Annotated[bool, Meta(description="although what it holds is lost")] = False


async def save_volume(call: Call[SaveQuery, NoBody]) -> StreamResponse:
    """`POST /v1/volumes/{project}/{name}/backup`."""
    project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
    home = call.control.volumes.home(project, volume, query.on)
    content: AbstractAsyncContextManager[AsyncIterator[bytes]]
    if _is_far(call, home):
        content = _made_there(call, home)
    else:
        content = await call.control.volumes.save(project, volume, is_live=query.live, before=query.before)
    return StreamResponse(headers=(("content-type", MEDIA), ("cache-control", "no-store")), content=content)


async def restore_volume(call: Call[RestoreQuery, NoBody]) -> VolumeRestored:
    """`PUT /v1/volumes/{project}/{name}`."""
    check_content_type(call.request, (PACKED,))
    project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
    if call.caller.projects and (path := call.control.volumes.host_path(project, volume)):
        raise ForbiddenError(f"a token that is limited to projects may not restore to the host path {path}")
    home = call.control.volumes.restore_target(project, volume, query.on)
    pieces = call.request.chunks(VOLUME_BYTES_MAX)
    if _is_far(call, home):
        assert call.far is not None, "asked before"
        async with call.far.client(home, call.caller, answer_s=PATIENCE_S) as client:
            return await client.about_volumes.restore(project, volume, pieces, on=home, overwrite=query.overwrite)
    await call.control.volumes.restore(project, volume, pieces, overwrite=query.overwrite)
    return VolumeRestored(volume=f"{project}/{volume}", node=home)


def _is_far(call: Call[SaveQuery, NoBody] | Call[RestoreQuery, NoBody], home: NodeId) -> bool:
    return call.far is not None and home != call.control.observation().observer


@asynccontextmanager
async def _made_there(call: Call[SaveQuery, NoBody], home: NodeId) -> AsyncGenerator[AsyncIterator[bytes], None]:
    assert call.far is not None, "asked before"
    project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
    async with (
        call.far.client(home, call.caller, answer_s=PATIENCE_S) as client,
        client.about_volumes.save(project, volume, on=home, is_live=query.live, before=query.before) as pieces,
    ):
        yield pieces


_VARIABLES: Final = {"project": "its project", "name": "the volume's name, as services of the project mount it"}
_ERRORS: Final = (NotFoundError, ConflictError, RuntimeFailedError, RuntimeUnavailableError, NodeUnreachableError)
VOLUME_ROUTES: Final = (
    Route(
        method="POST",
        path="/v1/volumes/{project}/{name}/backup",
        handler=save_volume,
        summary="The files of a volume as a file of age, sealed for the recovery key",
        tag="backups",
        variables=_VARIABLES,
        query=SaveQuery,
        reply_media=MEDIA,
        errors=_ERRORS,
    ),
    Route(
        method="PUT",
        path="/v1/volumes/{project}/{name}",
        handler=restore_volume,
        summary="Put the files of a backup, which was opened, into a volume",
        tag="backups",
        variables=_VARIABLES,
        query=RestoreQuery,
        reply=VolumeRestored,
        body=BodyKind.RAW,
        body_media=(PACKED,),
        errors=tuple(dict.fromkeys((*_ERRORS, *WRITE_ERRORS))),
    ),
)
