"""Volume backup and restore: `/v1/volumes`. Backups are encrypted; the client decrypts them for a restore."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Annotated, Final
from urllib.parse import quote

import msgspec
from msgspec import Meta

from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.routing import WRITE_ERRORS, BodyKind, Call, NoBody, check_content_type, route
from node.app_data.backups.volumes import VolumeBackups
from node.core.state.freshness import StateReader
from orca.client.volumes import OMISSION_HEADER, PACKED, TRANSFER_TIMEOUT_S
from orca.errors import (
    ConflictError,
    ForbiddenError,
    NodeUnreachableError,
    NotFoundError,
    RuntimeFailedError,
    RuntimeUnavailableError,
)
from orca.http import StreamResponse
from orca.model.backups.views import VolumeRestored
from orca.model.ids import NodeId, ProjectName

MEDIA: Final = "application/octet-stream"
VOLUME_BYTES_MAX: Final = 2**50
_On = Annotated[str | None, Meta(description="the node's name or ID, if several have a volume of that name")]


class SaveQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of `POST /v1/volumes/{project}/{name}/backup`."""

    on: _On = None
    live: Annotated[
        bool, Meta(description="accept files that change while they are read, unless they are a database")
    ] = False
    before: Annotated[str, Meta(description="a shell command to run first in a replica that mounts the volume")] = ""


class RestoreQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of `PUT /v1/volumes/{project}/{name}`."""

    on: _On = None
    overwrite: Annotated[bool, Meta(description="replace the volume's existing contents")] = False
    create: Annotated[
        str | None,
        Meta(description="what to create if the volume is gone: `docker`, `wasm`, a bind's host path, or `unknown`"),
    ] = None


_VARIABLES: Final = {"project": "the volume's project", "name": "the volume's name, as used in the project's mounts"}
_ERRORS: Final = (NotFoundError, ConflictError, RuntimeFailedError, RuntimeUnavailableError, NodeUnreachableError)


@dataclass(frozen=True)
class VolumeEndpoints:
    """Endpoints that back up and restore volumes, forwarding to the node that has the volume."""

    volumes: VolumeBackups
    reader: StateReader

    @route(
        "POST",
        "/v1/volumes/{project}/{name}/backup",
        Permission(DEPLOYER, Scope.PATH, action="save_volume", is_audited_here=True),
        summary="Download a volume backup as an age file encrypted to the recovery key",
        tag="backups",
        variables=_VARIABLES,
        reply_media=MEDIA,
        errors=_ERRORS,
    )
    async def save_volume(self, call: Call[SaveQuery, NoBody]) -> StreamResponse:
        project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
        home = self.volumes.home(project, volume, query.on)
        omissions: list[str] = []
        if self._is_remote(call, home):
            content = _remote_backup(call, home, omissions.extend)
        else:
            content = self.volumes.save(
                project, volume, is_live=query.live, before=query.before, report_omissions=omissions.extend
            )
        return StreamResponse(
            headers=(("content-type", MEDIA), ("cache-control", "no-store")),
            late_headers=lambda: tuple((OMISSION_HEADER, quote(text, safe=" ,:/")) for text in omissions),
            content=content,
        )

    @route(
        "PUT",
        "/v1/volumes/{project}/{name}",
        Permission(DEPLOYER, Scope.PATH, action="restore_volume", is_audited_here=True),
        summary="Restore a volume from a decrypted backup",
        tag="backups",
        variables=_VARIABLES,
        body=BodyKind.RAW,
        body_media=(PACKED,),
        errors=tuple(dict.fromkeys((*_ERRORS, *WRITE_ERRORS))),
    )
    async def restore_volume(self, call: Call[RestoreQuery, NoBody]) -> VolumeRestored:
        check_content_type(call.request, (PACKED,))
        project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
        path = self.volumes.host_path(project, volume, query.create)
        if call.caller.projects and path:
            raise ForbiddenError(f"a project-scoped token cannot restore to the host path {path}")
        home = self.volumes.restore_target(project, volume, query.on, query.create)
        pieces = call.request.chunks(VOLUME_BYTES_MAX)
        if self._is_remote(call, home):
            assert call.far is not None, "checked by _is_remote"
            async with call.far.client(home, call.caller, answer_s=TRANSFER_TIMEOUT_S) as client:
                return await client.about_volumes.restore(
                    project, volume, pieces, on=home, overwrite=query.overwrite, create=query.create
                )
        await self.volumes.restore(project, volume, pieces, overwrite=query.overwrite, create=query.create)
        return VolumeRestored(volume=f"{project}/{volume}", node=home)

    def _is_remote(self, call: Call[SaveQuery, NoBody] | Call[RestoreQuery, NoBody], home: NodeId) -> bool:
        return call.far is not None and home != self.reader.observation().observer


@asynccontextmanager
async def _remote_backup(
    call: Call[SaveQuery, NoBody], home: NodeId, report_omissions: Callable[[Sequence[str]], object]
) -> AsyncGenerator[AsyncIterator[bytes]]:
    assert call.far is not None, "checked by the caller"
    project, volume, query = ProjectName(call.path["project"]), call.path["name"], call.query
    async with (
        call.far.client(home, call.caller, answer_s=TRANSFER_TIMEOUT_S) as client,
        client.about_volumes.save(
            project, volume, on=home, is_live=query.live, before=query.before, report_omissions=report_omissions
        ) as pieces,
    ):
        yield pieces
