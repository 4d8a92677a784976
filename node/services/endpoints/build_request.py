"""Read a `POST /v1/builds` request."""

import base64
import re
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec

from node.api.caller import Caller
from node.api.query_param_types import BuildQuery
from node.api.routing import BUILD_BYTES_MAX, JSON_BYTES_MAX, Call, NoBody, check_content_type, decode_json
from node.workloads.images.build_permissions import check_confined_options, project_of_name
from orca.errors import UNREADABLE, InvalidRequestError, PayloadTooLargeError
from orca.model.deploys.tickets import TICKET_HEADER
from orca.model.ids import ProjectName
from orca.model.images.build import BUILD_MEDIA, BUILD_PROJECT_HEADER, CLAIM_HEADER, BuildOptions
from orca.model.images.build_request import ImageBuild
from orca.model.images.registry_credentials import BUILD_LOGINS_HEADER, RegistryCredentials
from orca.model.secrets.references import SECRET_NAME

BUILD_MEDIA_TYPES: Final = ("application/x-tar", BUILD_MEDIA)
_ARGUMENT_NAME: Final = re.compile(r"\w[\w.-]*")


async def read_build_request(call: Call[BuildQuery, NoBody]) -> tuple[ImageBuild, AsyncIterator[bytes]]:
    """Return the build and the stream of its archive. Raises ForbiddenError before reading the archive."""
    media, query = check_content_type(call.request, BUILD_MEDIA_TYPES), call.query
    project = project_of_build(call.caller, call.request.header(BUILD_PROJECT_HEADER), query.tag)
    body = _Body(call.request.chunks(BUILD_BYTES_MAX))
    build = ImageBuild(
        tag=query.tag,
        dockerfile=query.dockerfile,
        target=query.target,
        args=dict(map(_argument, query.arg)),
        logins=_build_logins(call),
        options=await decode_json(await body.line(), BuildOptions) if media == BUILD_MEDIA else BuildOptions(),
        project=project,
        is_confined=bool(call.caller.projects),
        ticket=_ticket(call.request.header(TICKET_HEADER) or "0"),
        claim=call.request.header(CLAIM_HEADER) or "",
    )
    check_confined_options(build)
    return build, body


def project_of_build(caller: Caller, named: str | None, tag: str) -> ProjectName | None:
    """Return the project of the build. The header that names it is optional."""
    if not named:
        return (project_of_name(tag, caller.projects) or caller.projects[0]) if caller.projects else None
    if not SECRET_NAME.fullmatch(named):
        raise InvalidRequestError(f"invalid header {BUILD_PROJECT_HEADER}: must be a project name")
    caller.check_project(ProjectName(named))
    return ProjectName(named)


def _ticket(header: str) -> int:
    if not re.fullmatch(r"[0-9]{1,18}", header):
        raise InvalidRequestError(f"invalid header {TICKET_HEADER}: must be a ticket from POST /v1/deploy-tickets")
    return int(header)


def _build_logins(call: Call[Any, Any]) -> dict[str, RegistryCredentials]:
    header = call.request.header(BUILD_LOGINS_HEADER)
    try:
        return msgspec.json.decode(base64.b64decode(header), type=dict[str, RegistryCredentials]) if header else {}
    except (ValueError, *UNREADABLE):
        raise InvalidRequestError(
            f"invalid header {BUILD_LOGINS_HEADER}: must be base64 of a JSON object of credentials by registry"
        ) from None


def _argument(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals or _ARGUMENT_NAME.fullmatch(name) is None:
        raise InvalidRequestError(f"invalid build argument {text[:80]!r}: must be NAME=value")
    return name, value


class _Body(AsyncIterator[bytes]):
    """A request body whose first line can be read separately."""

    def __init__(self, chunks: AsyncIterator[bytes]) -> None:
        self._chunks = chunks
        self._rest = b""

    async def line(self) -> bytes:
        """Read the first line. Raises PayloadTooLargeError."""
        line = bytearray()
        async for chunk in self._chunks:
            head, newline, self._rest = chunk.partition(b"\n")
            line += head
            if len(line) > JSON_BYTES_MAX:
                raise PayloadTooLargeError(f"the build options exceed {JSON_BYTES_MAX} bytes")
            if newline:
                break
        return bytes(line)

    async def __anext__(self) -> bytes:
        rest, self._rest = self._rest, b""
        return rest or await anext(self._chunks)
