"""Download the modules and files that a service's spec references, for `orca export`."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.routing import Call, NoBody, NoQuery, route
from node.services.queries import ServiceQueries
from orca.errors import NotAvailableError, NotFoundError
from orca.http import StreamResponse
from orca.model.ids import BlobDigest, ProjectName, ServiceName, service_id
from orca.model.spec.service import blobs_of

MEDIA: Final = "application/octet-stream"
CHUNK_BYTES: Final = 256 * 1024


@dataclass(frozen=True)
class ServiceBlobEndpoints:
    """Blobs are shared by all projects, so one is readable only through a service that references it."""

    queries: ServiceQueries
    fetch: Callable[[BlobDigest], Awaitable[Path]]

    @route(
        "GET",
        "/v1/services/{project}/{name}/blobs/{digest}",
        Permission(DEPLOYER, Scope.PATH),
        summary="Download a module, file or config bundle of a service's current revision",
        tag="deploys",
        reply_media=MEDIA,
        errors=(NotFoundError, NotAvailableError),
        variables={"project": "the project", "name": "the service", "digest": "`sha256:` and 64 hex digits"},
    )
    async def download_blob(self, call: Call[NoQuery, NoBody]) -> StreamResponse:
        service = service_id(ProjectName(call.path["project"]), ServiceName(call.path["name"]))
        digest = BlobDigest(call.path["digest"])
        if digest not in blobs_of(self.queries.service(service).spec):
            raise NotFoundError(f"the current revision of {service} does not reference blob {digest[:80]}")
        return StreamResponse(headers=(("content-type", MEDIA),), content=_content(await self.fetch(digest)))


@asynccontextmanager
async def _content(path: Path) -> AsyncGenerator[AsyncIterator[bytes]]:
    async def chunks() -> AsyncGenerator[bytes]:
        while chunk := await file.read(CHUNK_BYTES):
            yield chunk

    async with await trio.open_file(path, "rb") as file, aclosing(chunks()) as stream:
        yield stream
