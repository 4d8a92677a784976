"""Route declarations, and the validated request that a handler receives."""

import enum
import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Any, Final, get_args

import msgspec
import trio

from node.api.caller import Caller, RevocationWatcher
from node.api.peer_client import PeerClients
from node.api.permissions import Permission
from node.api.request_binding import RequestBinder
from orca.errors import (
    ConflictError,
    InstanceNotFoundError,
    InvalidRequestError,
    NotAvailableError,
    NotFoundError,
    NotLeaderError,
    OrcaError,
    PayloadTooLargeError,
    ProposalLostError,
    RuntimeFailedError,
    RuntimeUnavailableError,
    StoreFullError,
    UnsupportedMediaTypeError,
)
from orca.http import Reply, Request, Response
from orca.model.access.roles_and_ca_states import Author

JSON: Final = "application/json"
JSON_BYTES_MAX: Final = 8 * 2**20
BLOB_BYTES_MAX: Final = 256 * 2**20
BUILD_BYTES_MAX: Final = 4 * 2**30
THREAD_BYTES_MIN: Final = 128 * 1024
"""Bodies of this size or more are decoded in a thread: each 128 KiB blocks the event loop for about 1 ms."""
WRITE_ERRORS: Final[tuple[type[OrcaError], ...]] = (
    NotAvailableError,
    NotLeaderError,
    ProposalLostError,
    StoreFullError,
    PayloadTooLargeError,
    UnsupportedMediaTypeError,
)
"""Errors that any write may raise."""
CHANGE_ERRORS: Final[tuple[type[OrcaError], ...]] = (NotFoundError, ConflictError, *WRITE_ERRORS)
"""Errors of a write to an existing resource."""
RUNTIME_ERRORS: Final = (RuntimeFailedError, RuntimeUnavailableError, InstanceNotFoundError, NotFoundError)
"""Errors of a request to a replica's runtime."""
_TYPE_WORDS: Final = {"str": "text", "int": "a whole number", "float": "a number", "bool": "true or false"}
_VARIABLE: Final = re.compile(r"\{(\w+)\}")


class NoQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The query type of a route without query parameters."""


class IgnoredQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The query of a static file. It is meant for the browser, as a font's version and a search term are."""


class NoBody(msgspec.Struct, frozen=True, kw_only=True):
    """The body type of a route without a body."""


class Call[Q: msgspec.Struct, B]:
    """The argument of a handler: the caller and the validated request.

    `path` holds the template variables; `body` is decoded for JSON routes. `far` reaches other nodes and is None for a
    request that was already forwarded. `subject` names the resource in the audit log. A handler sets `failure`
    for that log if its response reports one with a status of success.
    """

    def __init__(  # noqa: PLR0913 - the fields of a request
        self,
        request: Request,
        caller: Caller,
        path: Mapping[str, str],
        query: Q,
        body: B,
        *,
        far: PeerClients | None = None,
        standing: RevocationWatcher = trio.sleep_forever,
        subject: str = "",
    ) -> None:
        self.request = request
        self.caller = caller
        self.path = path
        self.query = query
        self.body = body
        self.far = far
        self.standing = standing
        self.subject = subject
        self.failure: OrcaError | None = None
        self.binder: RequestBinder | None = None

    async def with_bound_id[S: msgspec.Struct](self, values: S, content: bytes) -> S:
        """Bind the `request_id` of a change. A handler calls this only if it decodes the body `content` itself."""
        return values if self.binder is None else await self.binder.bind(self.actor, self.request, values, content)

    @property
    def author(self) -> Author:
        """The caller as recorded in the audit log."""
        return self.caller.author

    @property
    def actor(self) -> str:
        """The caller's name."""
        return self.caller.actor


type Result = msgspec.Struct | Reply
type Handler = Callable[[Call[Any, Any]], Awaitable[Result]]


class BodyKind(enum.Enum):
    """The body format of a route.

    The handler streams a `RAW` body itself. `SPECS` is JSON, or a service file in TOML or YAML.
    """

    NONE = "none"
    JSON = "json"
    JSON_OR_EMPTY = "json or empty"
    SPECS = "specs"
    RAW = "raw"


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """One API operation: all that routing, authorization, validation and the OpenAPI document need."""

    method: str
    path: str
    permission: Permission
    handler: Handler
    summary: str
    tag: str
    reply: type[msgspec.Struct] | None = None
    reply_media: str = JSON
    status: int = 200
    query: type[msgspec.Struct] = NoQuery
    body: BodyKind = BodyKind.NONE
    request: type[msgspec.Struct] | None = None
    body_bytes_max: int = JSON_BYTES_MAX
    body_media: tuple[str, ...] = (JSON,)
    errors: tuple[type[OrcaError], ...] = ()
    variables: Mapping[str, str] = {}
    """Descriptions of path variables. Those that the path lacks are ignored, so routes can share one mapping."""
    other_statuses: Mapping[int, str] = {}
    """Descriptions of additional success statuses."""
    encode_error: Callable[[OrcaError], bytes] | None = None
    """Ends a streamed response that is neither server-sent events nor JSON lines."""

    @property
    def key(self) -> str:
        """The method and path template, as metrics label them."""
        return f"{self.method} {self.path}"

    @property
    def segments(self) -> tuple[str, ...]:
        """The segments of the path template."""
        return tuple(self.path.split("/")[1:])

    @property
    def is_buffered(self) -> bool:
        """Whether the response is sent in one piece rather than streamed."""
        return self.reply_media in {JSON, "text/html", "text/plain"}

    def match(self, segments: tuple[str, ...]) -> dict[str, str] | None:
        """Return the path variables if `segments` match the template, otherwise None."""
        own = self.segments
        if len(own) != len(segments):
            return None
        found: dict[str, str] = {}
        for template, segment in zip(own, segments, strict=True):
            variable = _VARIABLE.fullmatch(template)
            if variable is not None and segment:
                found[variable[1]] = segment
            elif template != segment:
                return None
        return found


class route:  # noqa: N801 - a decorator
    """Declare a method of an endpoints class as a route; `details` are further fields of `Route`.

    The method's annotations give the types: `Call[Query, Body]` those of the query and of a JSON body, and the return
    annotation that of the reply. Its name is part of the OpenAPI `operationId` and must not change.
    """

    def __init__(self, method: str, path: str, permission: Permission, **details: Any) -> None:
        self._fields = {"method": method, "path": path, "permission": permission, **details}

    def __call__[H: Callable[..., Awaitable[Any]]](self, handler: H) -> H:
        """Attach the declaration."""
        vars(handler)["route"] = Route(handler=handler, **(_annotated_fields(handler) | self._fields))
        return handler


def _annotated_fields(handler: Callable[..., Any]) -> dict[str, Any]:
    """Return the fields of a `Route` that follow from its handler's annotations."""
    call, reply = handler.__annotations__.values()
    query, body = get_args(call)

    fields: dict[str, Any] = {"query": query}
    if body is not NoBody:
        fields |= {"body": BodyKind.JSON, "request": body}
    if isinstance(reply, type) and issubclass(reply, msgspec.Struct) and reply not in get_args(Reply.__value__):
        fields["reply"] = reply
    return fields


def routes_of(*endpoints: object) -> tuple[Route, ...]:
    """Return the routes that these objects declare, bound to them."""
    return tuple(
        msgspec.structs.replace(member.route, handler=getattr(one, name))
        for one in endpoints
        for name, member in vars(type(one)).items()
        if hasattr(member, "route")
    )


def decode_query[Q: msgspec.Struct](request: Request, kind: type[Q]) -> Q:
    """Decode the query parameters as `kind`. A tuple field accepts a repeated parameter.

    Raises InvalidRequestError for an unknown, missing, duplicate or invalid parameter.
    """
    if kind is IgnoredQuery:
        return kind()

    fields = _parameters_of(kind)
    values: dict[str, str | list[str]] = {}
    for name, value in request.query:
        field = fields.get(name)
        if field is None:
            allowed = ", ".join(fields) or "none"
            raise InvalidRequestError(f"unknown query parameter {name[:80]!r}; allowed: {allowed}")
        if is_repeatable(field):
            several = values.setdefault(name, [])
            assert isinstance(several, list), "a repeatable parameter is collected in a list"
            several.append(value)
        elif name in values:
            raise InvalidRequestError(f"duplicate query parameter {name!r}: it takes one value")
        else:
            values[name] = value
    try:
        return msgspec.convert(values, kind, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequestError(f"invalid query parameter: {_in_plain_words(error)}") from error


@cache
def _parameters_of(kind: type[msgspec.Struct]) -> Mapping[str, msgspec.structs.FieldInfo]:
    return {field.encode_name: field for field in msgspec.structs.fields(kind)}


def is_repeatable(field: msgspec.structs.FieldInfo) -> bool:
    """Return whether a parameter may be repeated, which a tuple type indicates."""
    kind = msgspec.inspect.type_info(field.type)
    inner = kind.type if isinstance(kind, msgspec.inspect.Metadata) else kind
    return isinstance(inner, msgspec.inspect.VarTupleType)


async def decode_json[B](content: bytes, kind: type[B]) -> B:
    """Decode `content` as `kind`. Raises InvalidRequestError with the location of the error."""
    if len(content) >= THREAD_BYTES_MIN:
        return await trio.to_thread.run_sync(_decode_json, content, kind)
    return _decode_json(content, kind)


def _decode_json[B](content: bytes, kind: type[B]) -> B:
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.ValidationError as error:
        raise InvalidRequestError(f"invalid request: {_in_plain_words(error)}") from error
    except RecursionError as error:
        raise InvalidRequestError("request body is nested too deeply") from error
    except UnicodeDecodeError as error:
        raise InvalidRequestError(f"request body is not UTF-8: {error.reason} at byte {error.start}") from error
    except msgspec.DecodeError as error:
        raise InvalidRequestError(f"request body is not JSON: {error}") from error


def check_content_type(request: Request, allowed: tuple[str, ...]) -> str:
    """Return the body's media type. Raises UnsupportedMediaTypeError if it is not in `allowed`."""
    if request.content_type not in allowed:
        given = f"is {request.content_type!r}" if request.content_type else "is missing"
        raise UnsupportedMediaTypeError(f"content type {given}; expected {' or '.join(allowed)}")
    return request.content_type


def json_response(body: msgspec.Struct, status: int = 200) -> Response:
    """Return a JSON response with `body`."""
    return Response(
        status=status,
        headers=(("content-type", JSON), ("cache-control", "no-store")),
        body=msgspec.json.encode(body) + b"\n",
    )


def _in_plain_words(error: msgspec.ValidationError) -> str:
    """Reword "Expected `str` - at `$.name`" as "`name`: expected text"."""
    problem, _, path = str(error).partition(" - at `$")
    for python_type, words in _TYPE_WORDS.items():
        problem = problem.replace(f"`{python_type}`", words)
    problem = problem[:1].lower() + problem[1:]
    field = path.removeprefix(".").removesuffix("`")
    return f"`{field}`: {problem}" if field else problem
