"""Request and response types for HTTP handlers."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Final
from urllib.parse import parse_qsl, unquote_to_bytes

import msgspec
import trio

from orca.errors import ErrorEnvelope, InvalidRequestError, OrcaError, PayloadTooLargeError, to_body

type Headers = tuple[tuple[str, str], ...]
"""Headers in order, with lowercase names."""

QUERY_FIELDS_MAX: Final = 1000
_BAD_PERCENT: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")


class HttpLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Per-connection limits, in seconds and bytes.

    `head_timeout_s` covers the whole request head, which stops clients that send one byte at a time. `body_timeout_s`
    limits a stall and `send_timeout_s` each `send_bytes` of a response, so large bodies can be slow. `body_bytes_max`
    is the default limit of `Request.read`.
    """

    head_bytes_max: int = 32 * 1024
    head_timeout_s: float = 10.0
    idle_timeout_s: float = 75.0
    body_timeout_s: float = 30.0
    send_timeout_s: float = 30.0
    send_bytes: int = 64 * 1024
    body_bytes_max: int = 8 * 2**20


class Request:
    """An HTTP request. `target` is as received; `path` and `query` are its parts.

    `segments` are the path segments, decoded separately so that an encoded slash stays within its segment. `peer`
    identifies the client.
    """

    def __init__(self, method: str, target: str, headers: Headers, peer: str, body: AsyncIterator[bytes]) -> None:
        """Parse `target`. Raises `InvalidRequestError` if it cannot be decoded."""
        self.method = method
        self.target = target
        self.headers = headers
        self.peer = peer
        self._body = body
        raw_path, _, raw_query = _origin_form(target).partition("?")
        self.segments = tuple(_decoded(part, raw_path) for part in raw_path.split("/")[1:])
        self.path = raw_path
        self.query = _query(raw_query)

    def header(self, name: str) -> str | None:
        """Return the first header called `name` (lowercase), or None."""
        return next((value for key, value in self.headers if key == name), None)

    @property
    def content_type(self) -> str:
        """The body's lowercase media type without parameters, or an empty string."""
        return (self.header("content-type") or "").partition(";")[0].strip().lower()

    @property
    def has_body(self) -> bool:
        """Whether the headers announce a body."""
        return self.header("transfer-encoding") is not None or int(self.header("content-length") or "0") > 0

    def chunks(self, bytes_max: int) -> AsyncIterator[bytes]:
        """Iterate over the body, once.

        Raises `PayloadTooLargeError` if the declared length exceeds `bytes_max`. The iterator raises it if the received
        data does, and `InvalidRequestError` if the body is truncated or malformed.
        """
        declared = self.header("content-length")
        if declared is not None and int(declared) > bytes_max:
            raise _too_large(f"the body has {declared} bytes", bytes_max)
        return _Bounded(self._body, bytes_max)

    async def read(self, bytes_max: int) -> bytes:
        """Read the whole body. Raises like `chunks`."""
        return b"".join([piece async for piece in self.chunks(bytes_max)])


class _Bounded(AsyncIterator[bytes]):
    """Limits `pieces` to `bytes_max` bytes. Not a generator, so it needs no cleanup if abandoned."""

    def __init__(self, pieces: AsyncIterator[bytes], bytes_max: int) -> None:
        self._pieces = pieces
        self._bytes_max = bytes_max
        self._seen = 0

    async def __anext__(self) -> bytes:
        piece = await anext(self._pieces)
        self._seen += len(piece)
        if self._seen > self._bytes_max:
            raise _too_large(f"the body has {self._seen} bytes or more", self._bytes_max)
        return piece


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """A complete response. `Content-Length` is added when it is sent."""

    status: int = 200
    headers: Headers = ()
    body: bytes = b""


class StreamResponse(msgspec.Struct, frozen=True, kw_only=True):
    """A streamed response.

    `content` is entered before the head is sent, so errors on entry become normal error responses. It is exited when
    the stream ends, the client disconnects or the server stops. `late_headers` is called once it has been entered.
    """

    content: AbstractAsyncContextManager[AsyncIterator[bytes]]
    status: int = 200
    headers: Headers = ()
    late_headers: Callable[[], Headers] = tuple


class Upgrade(msgspec.Struct, frozen=True, kw_only=True):
    """Hands the connection to `run`, as a stream that starts with the request's own bytes."""

    run: Callable[[trio.abc.Stream], Awaitable[None]]


type Reply = Response | StreamResponse | Upgrade


def error_response(error: OrcaError, *, status: int | None = None, headers: Headers = ()) -> Response:
    """Build the response for `error`. `status` overrides the status of its class."""
    return Response(
        status=status or error.http_status,
        headers=(("content-type", "application/json"), ("cache-control", "no-store"), *headers),
        body=msgspec.json.encode(ErrorEnvelope(error=to_body(error))) + b"\n",
    )


def _too_large(what: str, bytes_max: int) -> PayloadTooLargeError:
    return PayloadTooLargeError(f"{what}; the limit is {bytes_max}")


def _origin_form(target: str) -> str:
    """Strip the scheme and host from an absolute-form target (RFC 9112 §3.2.2)."""
    for scheme in ("http://", "https://"):
        if target.lower().startswith(scheme):
            host, slash, rest = target[len(scheme) :].partition("/")
            return slash + rest if slash else "/" + host[host.find("?") :] if "?" in host else "/"
    if not target.startswith("/"):
        raise InvalidRequestError(f"invalid request target {target[:80]!r}: expected a path such as /v1/status")
    return target


def _decoded(segment: str, path: str) -> str:
    if _BAD_PERCENT.search(segment):
        raise InvalidRequestError(f"invalid path {path[:80]!r}: % must be followed by two hex digits")
    try:
        return unquote_to_bytes(segment).decode()
    except UnicodeDecodeError as error:
        raise InvalidRequestError(f"invalid path {path[:80]!r}: percent-encoded text is not UTF-8") from error


def _query(text: str) -> tuple[tuple[str, str], ...]:
    if _BAD_PERCENT.search(text):
        raise InvalidRequestError(f"invalid query {text[:80]!r}: % must be followed by two hex digits")
    try:
        return tuple(parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=QUERY_FIELDS_MAX))
    except UnicodeDecodeError as error:
        raise InvalidRequestError(f"invalid query {text[:80]!r}: percent-encoded text is not UTF-8") from error
    except ValueError as error:
        raise InvalidRequestError(f"the query has more than {QUERY_FIELDS_MAX} fields") from error
