"""Git's smart HTTP protocol for pushes (gitprotocol-http): `/v1/git/{project}`.

Git shows the body of an error response to `info/refs`, but only the status once it has sent its commits. Requests are
therefore rejected at that first step where possible, and later failures are reported in git's own protocol.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import Final

from node.api.error_responses import to_known
from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.query_param_types import PushQuery
from node.api.routing import BodyKind, Call, NoBody, NoQuery, check_content_type, route
from node.services.git.pkt_line import PUSH_RESULT, fatal_error_packet, packet
from node.services.git.push_receiver import PushReceiver
from orca.errors import (
    ConflictError,
    InvalidRequestError,
    NotAvailableError,
    PayloadTooLargeError,
    UnsupportedMediaTypeError,
)
from orca.http import Request, Response, StreamResponse
from orca.model.git.push import OBJECT_FORMAT_HEADER
from orca.model.ids import ProjectName

SERVICE: Final = "git-receive-pack"
ADVERTISEMENT: Final = f"application/x-{SERVICE}-advertisement"
REQUEST: Final = f"application/x-{SERVICE}-request"
_FLUSH: Final = b"0000"
_FRESH: Final = ("cache-control", "no-cache")
_VARIABLES: Final = {"project": "Project to deploy to, unless the pushed files name one"}


@dataclass(frozen=True)
class GitPushEndpoints:
    """Routes that receive `git push`."""

    pushes: PushReceiver

    @route(
        "GET",
        "/v1/git/{project}/info/refs",
        Permission(DEPLOYER, Scope.PATH, action="push"),
        summary="Advertise refs for a git push",
        tag="deploys",
        reply_media=ADVERTISEMENT,
        errors=(ConflictError, NotAvailableError),
        variables=_VARIABLES,
    )
    async def advertise_push(self, call: Call[PushQuery, NoBody]) -> Response:
        if call.query.service != SERVICE:
            raise InvalidRequestError(
                "fetching is not supported: a node deploys what is pushed and keeps no branches",
                hint="fetch from your own git remote",
            )
        said = await self.pushes.advertise(ProjectName(call.path["project"]), is_sha256=_is_sha256(call.request))
        head = packet(f"# service={SERVICE}\n".encode()) + _FLUSH
        return Response(headers=(("content-type", ADVERTISEMENT), _FRESH), body=head + said)

    @route(
        "POST",
        f"/v1/git/{{project}}/{SERVICE}",
        Permission(DEPLOYER, Scope.PATH, action="push"),
        summary="Receive a git push: deploy the commit and accept it once all replicas are healthy",
        tag="deploys",
        reply_media=PUSH_RESULT,
        encode_error=lambda error: fatal_error_packet(error.message),
        body=BodyKind.RAW,
        body_media=(REQUEST,),
        errors=(PayloadTooLargeError, UnsupportedMediaTypeError),
        variables=_VARIABLES,
    )
    async def receive_push(self, call: Call[NoQuery, NoBody]) -> StreamResponse:
        check_content_type(call.request, (REQUEST,))
        return StreamResponse(headers=(("content-type", PUSH_RESULT), _FRESH), content=self._push(call))

    @asynccontextmanager
    async def _push(self, call: Call[NoQuery, NoBody]) -> AsyncGenerator[AsyncIterator[bytes]]:
        pushes = self.pushes
        body = call.request.chunks(pushes.body_bytes_max)
        async with AsyncExitStack() as stack:
            pieces: AsyncIterator[bytes]
            try:
                pieces = await stack.enter_async_context(
                    pushes.receive(
                        ProjectName(call.path["project"]), call.caller, body, is_sha256=_is_sha256(call.request)
                    )
                )
            except Exception as error:  # reported to git, and logged if it is a bug
                known = to_known(call.request, error)
                if isinstance(known, PayloadTooLargeError):
                    raise known from error  # not worth draining for a better message
                async for _ in body:
                    pass  # git reads the response only after sending everything
                pieces = _Chunks(fatal_error_packet(known.message))
            yield pieces


def _is_sha256(request: Request) -> bool:
    return request.header(OBJECT_FORMAT_HEADER) == "sha256"


class _Chunks(AsyncIterator[bytes]):
    def __init__(self, *pieces: bytes) -> None:
        self._pieces = iter(pieces)

    async def __anext__(self) -> bytes:
        for piece in self._pieces:
            return piece
        raise StopAsyncIteration
