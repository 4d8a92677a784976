# ruff: noqa: D102, D103 - documented by the WIT
"""`wasi:http/outgoing-handler`, and the resources of `wasi:http/types` that only it uses."""

import re
from collections.abc import Callable
from typing import Any, Final

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.guest_network import ConnectionLimitError
from node.runtime.wasm.http_client import Exchange, OutboundRequest, Timeouts
from node.runtime.wasm.wagi import Headers
from node.runtime.wasm.wasi.host import running
from node.runtime.wasm.wasi.http_types import METHODS, TOKEN, TYPES, Fields, IncomingBody, Once, OutgoingBody
from node.runtime.wasm.wasi.registry import Err, Interface, Ok, Resource, WasiError, exported
from node.runtime.wasm.wasi.streams import OutputStream, PipeOutput, Pollable

_PATH: Final = re.compile(r"[!-~\x80-\U0010ffff]{0,16384}")
_AUTHORITY: Final = re.compile(r"(?:([A-Za-z0-9._-]{1,254})|\[([0-9A-Fa-f:.]{2,45})\])(?::([0-9]{0,5}))?")
_NAME_CHARS_MAX: Final = 64
_PORTS: Final = {"http": 80, "https": 443}

_handler = Interface("wasi:http/outgoing-handler")
INTERFACES: Final = (_handler,)
_Case = tuple[str, str | None]


class _RequestBody(OutgoingBody):
    size_error = "HTTP-request-body-size"

    def __init__(self, pipe: Pipe, length: int | None) -> None:
        super().__init__(length)
        self._pipe = pipe

    def open_stream(self) -> OutputStream:
        return PipeOutput(self._pipe, self._put)

    def _put(self, content: bytes) -> None:
        self.count(content)
        self._pipe.write(content)

    def end(self, trailers: Headers, problem: str = "") -> None:
        self._pipe.trailers = trailers
        self._pipe.end(("internal-error", problem) if problem else None)


@TYPES.resource("outgoing-request")
class OutgoingRequest(Resource):
    """A request under construction."""

    def __init__(self, fields: Fields) -> None:
        self._fields = fields
        self._method: _Case = ("get", None)
        self._scheme: _Case | None = None
        self._authority: str | None = None
        self._path: str | None = None
        self._pipe: Pipe | None = None

    def to_send(self) -> OutboundRequest:
        """Return the finished request. Raises WasiError."""
        scheme = "https" if self._scheme is None else (self._scheme[1] or self._scheme[0]).lower()
        if scheme not in _PORTS:
            raise WasiError("HTTP-protocol-error")
        authority = _AUTHORITY.fullmatch(self._authority or "")
        path = self._path or "/"
        if authority is None or not path.startswith(("/", "?", "*")):
            raise WasiError("HTTP-request-URI-invalid")
        headers = [one for one in self._fields.to_send() if one[0] not in (b"host", b"content-length")]
        return OutboundRequest(
            method=self._method[1] or self._method[0].upper(),
            is_tls=scheme == "https",
            host=authority[1] or authority[2],
            port=int(authority[3] or _PORTS[scheme]),
            target=f"/{path}" if path.startswith("?") else path,
            headers=[(b"host", authority[0].encode()), *headers],
            length=None if self._pipe is None else self._fields.content_length(),
            body=self._pipe,
        )

    @staticmethod
    @exported
    def constructor(fields: Fields) -> OutgoingRequest:
        return OutgoingRequest(fields)

    @exported
    def body(self) -> OutgoingBody:
        if self._pipe is not None:
            raise WasiError
        self._pipe = running.host.new_pipe()
        return _RequestBody(self._pipe, self._fields.content_length())

    @exported
    def method(self) -> _Case:
        return self._method

    @exported
    def set_method(self, method: _Case) -> None:
        if method[0].upper() not in METHODS:
            _check_name(method[1])
        self._method = method

    @exported
    def path_with_query(self) -> str | None:
        return self._path

    @exported
    def set_path_with_query(self, path: str | None) -> None:
        if path is not None and _PATH.fullmatch(path) is None:
            raise WasiError
        self._path = path

    @exported
    def scheme(self) -> _Case | None:
        return self._scheme

    @exported
    def set_scheme(self, scheme: _Case | None) -> None:
        if scheme is not None and scheme[1] is not None:
            _check_name(scheme[1])
        self._scheme = scheme

    @exported
    def authority(self) -> str | None:
        return self._authority

    @exported
    def set_authority(self, authority: str | None) -> None:
        match = None if authority is None else _AUTHORITY.fullmatch(authority)
        if authority is not None and (match is None or int(match[3] or 0) > 65535):
            raise WasiError
        self._authority = authority

    @exported
    def headers(self) -> Fields:
        return self._fields.frozen()

    def close(self) -> None:
        if self._pipe is not None:
            self._pipe.abandon()


def _check_name(name: str | None) -> None:
    if name is None or len(name) > _NAME_CHARS_MAX or TOKEN.fullmatch(name) is None:
        raise WasiError


@TYPES.resource("request-options")
class RequestOptions(Resource):
    """The timeouts of a request."""

    def __init__(self) -> None:
        self.timeouts = Timeouts()

    @staticmethod
    @exported
    def constructor() -> RequestOptions:
        return RequestOptions()

    @exported
    def connect_timeout(self) -> int | None:
        return self.timeouts.connect_ns

    @exported
    def set_connect_timeout(self, duration_ns: int | None) -> None:
        self.timeouts.connect_ns = duration_ns

    @exported
    def first_byte_timeout(self) -> int | None:
        return self.timeouts.first_byte_ns

    @exported
    def set_first_byte_timeout(self, duration_ns: int | None) -> None:
        self.timeouts.first_byte_ns = duration_ns

    @exported
    def between_bytes_timeout(self) -> int | None:
        return self.timeouts.between_bytes_ns

    @exported
    def set_between_bytes_timeout(self, duration_ns: int | None) -> None:
        self.timeouts.between_bytes_ns = duration_ns


@TYPES.resource("incoming-response")
class IncomingResponse(Resource):
    """A received response. It passes `cancel` on to its body."""

    def __init__(self, status: int, headers: Headers, body: Pipe, cancel: Callable[[], None]) -> None:
        self._status = status
        self._fields = Fields.received(headers)
        self._pipe = body
        self._cancel = cancel
        self._body = Once()

    @exported
    def status(self) -> int:
        return self._status

    @exported
    def headers(self) -> Fields:
        return self._fields.frozen()

    @exported
    def consume(self) -> IncomingBody:
        self._body.take()
        return IncomingBody(self._pipe, self._cancel)

    def close(self) -> None:
        if not self._body.is_taken:
            self._cancel()


@TYPES.resource("future-incoming-response")
class FutureResponse(Resource):
    """A request in flight. It passes `cancel` on to its response."""

    def __init__(self, exchange: Exchange, cancel: Callable[[], None]) -> None:
        self._exchange = exchange
        self._cancel = cancel
        self._is_taken = False

    def _is_ready(self) -> bool:
        return self._exchange.head is not None or self._exchange.response_body.is_ended

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(self._is_ready)

    @exported
    def get(self) -> Ok | Err | None:
        if not self._is_ready():
            return None
        if self._is_taken:
            return Err()
        self._is_taken, head, body = True, self._exchange.head, self._exchange.response_body
        return Ok(Err(body.error) if head is None else IncomingResponse(head.status, head.headers, body, self._cancel))

    def close(self) -> None:
        if not self._is_taken:
            self._cancel()


@_handler.function
def handle(request: OutgoingRequest, options: RequestOptions | None) -> Any:
    host = running.host
    timeouts = Timeouts() if options is None else options.timeouts
    try:
        exchange = Exchange(request.to_send(), timeouts, host.new_pipe(), host.call.wakeup.set)
        return FutureResponse(exchange, host.network.start(exchange.run))
    except WasiError:
        request.close()
        raise
    except ConnectionLimitError:
        request.close()
        return Err("connection-limit-reached")
