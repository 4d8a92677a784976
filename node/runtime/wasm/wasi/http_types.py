# ruff: noqa: D102, D103 - documented by the WIT, whose methods take other instances of their class
"""`wasi:http/types`: headers, bodies, and the request that is being served with its response."""

import re
from collections.abc import Callable, Iterable
from typing import Any, Final

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.wagi import Headers, Request, Response, split_target
from node.runtime.wasm.wasi.host import TrapError, running
from node.runtime.wasm.wasi.registry import Err, Interface, Ok, Resource, WasiError, exported
from node.runtime.wasm.wasi.streams import (
    BytesInput,
    InputStream,
    OutputStream,
    PipeInput,
    Pollable,
    StreamFailure,
    failed,
)

TOKEN: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
METHODS: Final = frozenset(("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"))
_FIELDS_BYTES_MAX: Final = 256 * 1024
_FIELD_OVERHEAD_BYTES: Final = 128
_BAD_VALUE: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_FORBIDDEN: Final = frozenset(
    ("connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade", "http2-settings")
)
_SET_BY_SERVER: Final = frozenset((b"content-length", b"date"))

TYPES: Final = Interface("wasi:http/types")
INTERFACES: Final = (TYPES,)
_Entries = list[tuple[str, bytes]]


@TYPES.resource("fields")
class Fields(Resource):
    """Headers or trailers."""

    def __init__(self, entries: _Entries, *, is_immutable: bool = False) -> None:
        self._host = running.host
        self._is_immutable = is_immutable
        self._entries: _Entries = []
        self._size_bytes = 0
        self._store(entries)

    def __del__(self) -> None:
        self._host.hold(-self._size_bytes)

    @classmethod
    def received(cls, headers: Headers) -> Fields:
        """Return headers from the network, without those that concern only the connection."""
        entries = [(name.decode("ascii"), value) for name, value in headers]
        return cls([one for one in entries if one[0] not in _FORBIDDEN], is_immutable=True)

    def to_send(self) -> Headers:
        """Return the fields as they are sent."""
        return [(name.lower().encode("ascii"), value.strip(b" \t")) for name, value in self._entries]

    def frozen(self) -> Fields:
        """Return an immutable copy."""
        return Fields(self._entries, is_immutable=True)

    def content_length(self) -> int | None:
        """Return the declared length of the body, if it is valid."""
        values = {value.strip(b" \t") for value in self.get("content-length")}
        value = values.pop() if len(values) == 1 else b""
        return int(value) if value.isdigit() and len(value) < 20 else None

    def _store(self, entries: _Entries) -> None:
        size_bytes = sum(len(name) + len(value) + _FIELD_OVERHEAD_BYTES for name, value in entries)
        if size_bytes > _FIELDS_BYTES_MAX and not self._is_immutable:
            raise TrapError(f"the headers are larger than {_FIELDS_BYTES_MAX} bytes")
        growth_bytes, self._entries, self._size_bytes = size_bytes - self._size_bytes, entries, size_bytes
        self._host.hold(growth_bytes)

    def _change(self, kept: _Entries, name: str, values: Iterable[bytes]) -> None:
        if self._is_immutable:
            raise WasiError("immutable")
        self._store(kept + _checked([(name, value) for value in values]))

    @staticmethod
    @exported
    def constructor() -> Fields:
        return Fields([])

    @staticmethod
    @exported
    def from_list(entries: _Entries) -> Fields:
        return Fields(_checked(list(entries)))

    @exported
    def get(self, name: str) -> list[bytes]:
        name = name.lower()
        return [value for key, value in self._entries if key.lower() == name]

    @exported
    def has(self, name: str) -> bool:
        return bool(self.get(name))

    @exported
    def set(self, name: str, values: list[bytes]) -> None:
        if TOKEN.fullmatch(name) is None:
            raise WasiError("invalid-syntax")
        self._change([one for one in self._entries if one[0].lower() != name.lower()], name, values)

    @exported
    def delete(self, name: str) -> None:
        self.set(name, [])

    @exported
    def append(self, name: str, value: bytes) -> None:
        self._change(self._entries, name, [value])

    @exported
    def entries(self) -> _Entries:
        return self._entries

    @exported
    def clone(self) -> Fields:
        return Fields(self._entries)


def _checked(entries: _Entries) -> _Entries:
    for name, value in entries:
        if TOKEN.fullmatch(name) is None or _BAD_VALUE.search(value) is not None:
            raise WasiError("invalid-syntax")
        if name.lower() in _FORBIDDEN:
            raise WasiError("forbidden")
    return entries


def _wrong_length(written: int, length: int | None) -> str:
    return f"the body has {written} bytes, but its Content-Length is {length}"


class Once:
    """Guards something that a guest can take only once."""

    is_taken = False

    def take(self) -> None:
        """Raise the error without payload if it was taken before."""
        if self.is_taken:
            raise WasiError
        self.is_taken = True


@TYPES.resource("incoming-body")
class IncomingBody(Resource):
    """A received body. `release` is called when the guest has no more use for it."""

    def __init__(self, content: Pipe | bytes, release: Callable[[], None] = lambda: None) -> None:
        self._content = content
        self._release = release
        self._stream = Once()

    @exported
    def stream(self) -> InputStream:
        self._stream.take()
        return PipeInput(self._content, TYPES.name) if isinstance(self._content, Pipe) else BytesInput(self._content)

    @staticmethod
    @exported
    def finish(body: IncomingBody) -> FutureTrailers:
        return FutureTrailers(body._content if isinstance(body._content, Pipe) else None, body._release)

    def close(self) -> None:
        self._release()


@TYPES.resource("future-trailers")
class FutureTrailers(Resource):
    """The trailers, which follow whatever is left of the body."""

    def __init__(self, pipe: Pipe | None, release: Callable[[], None]) -> None:
        self._pipe = pipe
        self._release = release
        self._is_taken = False

    def _is_ready(self) -> bool:
        if self._pipe is not None:
            self._pipe.read()
        return self._pipe is None or self._pipe.is_ended

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(self._is_ready)

    @exported
    def get(self) -> Ok | Err | None:
        if not self._is_ready():
            return None
        if self._is_taken:
            return Err()
        self._is_taken, pipe = True, self._pipe
        if pipe is not None and pipe.error is not None:
            return Ok(Err(pipe.error))
        return Ok(Ok(Fields.received(pipe.trailers) if pipe is not None and pipe.trailers else None))

    def close(self) -> None:
        self._release()


@TYPES.resource("outgoing-body")
class OutgoingBody(Resource):
    """A body that is being sent. If it has a `length` and ends up with another, the error is `size_error`."""

    size_error: str

    def __init__(self, length: int | None) -> None:
        self._length = length
        self._written = 0
        self._stream = Once()

    def open_stream(self) -> OutputStream:
        """Return a stream that calls `count` before it writes."""
        raise NotImplementedError

    def end(self, trailers: Headers, problem: str = "") -> None:
        """End the body; with a `problem`, such that the receiver sees that it is incomplete."""
        raise NotImplementedError

    def count(self, content: bytes) -> None:
        """Fail the stream if `content` goes beyond the declared length."""
        self._written += len(content)
        if self._length is not None and self._written > self._length:
            raise failed(TYPES.name, (self.size_error, self._written))

    @exported
    def write(self) -> OutputStream:
        self._stream.take()
        return self.open_stream()

    @staticmethod
    @exported
    def finish(body: OutgoingBody, trailers: Fields | None) -> None:
        if body._length not in (None, body._written):
            body.end([], _wrong_length(body._written, body._length))
            raise WasiError((body.size_error, body._written))
        body.end([] if trailers is None else [one for one in trailers.to_send() if one[0] != b"content-length"])

    def close(self) -> None:
        self.end([], "the body was dropped without outgoing-body.finish")


@TYPES.resource("incoming-request")
class IncomingRequest(Resource):
    """The request that is being served."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._body = Once()

    def _header(self, name: bytes) -> bytes | None:
        return next((value for key, value in self._request.headers if key == name), None)

    @exported
    def method(self) -> str | tuple[str, str]:
        name = self._request.method
        return name.lower() if name in METHODS else ("other", name)

    @exported
    def path_with_query(self) -> str:
        target = self._request.target
        if not target.startswith(b"/"):
            target = b"?".join(filter(None, split_target(target)))
        return target.decode("utf-8", "replace")

    @exported
    def scheme(self) -> str:
        """Return the scheme that the proxy saw. Clients of a published port cannot claim one."""
        is_proxied = self._request.remote_host == "127.0.0.1"
        return "HTTPS" if is_proxied and self._header(b"x-forwarded-proto") == b"https" else "HTTP"

    @exported
    def authority(self) -> str | None:
        host = self._header(b"host")
        return None if host is None else host.decode("utf-8", "replace")

    @exported
    def headers(self) -> Fields:
        return Fields.received(self._request.headers)

    @exported
    def consume(self) -> IncomingBody:
        self._body.take()
        pipe = self._request.streamed_body
        return IncomingBody(self._request.body) if pipe is None else IncomingBody(pipe, pipe.abandon)


class _ResponseBody(OutgoingBody):
    """Keeps what is written until the response is set, because a guest may build several and send one."""

    size_error = "HTTP-response-body-size"

    def __init__(self, length: int | None) -> None:
        super().__init__(length)
        self._host = running.host
        self._early: list[bytes] = []
        self._ending: tuple[Headers, str] | None = None
        self._outparam: ResponseOutparam | None = None

    def __del__(self) -> None:
        self._host.hold(-sum(len(piece) + _FIELD_OVERHEAD_BYTES for piece in self._early))

    def attach(self, outparam: ResponseOutparam) -> None:
        self._outparam = outparam
        for piece in self._early:
            outparam.sink.write(piece)
        if self._ending is not None:
            outparam.end(*self._ending)

    def open_stream(self) -> OutputStream:
        return OutputStream(self._put)

    def _put(self, content: bytes) -> None:
        if self._ending is not None or self._host.call.reason is not None:
            raise WasiError("closed")
        self.count(content)
        if self._outparam is not None:
            self._outparam.sink.write(content)
        else:
            self._early.append(content)
            self._host.hold(len(content) + _FIELD_OVERHEAD_BYTES)

    def end(self, trailers: Headers, problem: str = "") -> None:
        self._ending = trailers, problem
        if self._outparam is not None:
            self._outparam.end(trailers, problem)

    def close(self) -> None:
        if not self._host.is_closing:  # a guest that returns with the body still open has ended it
            super().close()


@TYPES.resource("outgoing-response")
class OutgoingResponse(Resource):
    """A response under construction."""

    def __init__(self, fields: Fields) -> None:
        self.fields = fields
        self.status = 200
        self.content: _ResponseBody | None = None

    @staticmethod
    @exported
    def constructor(fields: Fields) -> OutgoingResponse:
        return OutgoingResponse(fields)

    @exported
    def status_code(self) -> int:
        return self.status

    @exported
    def set_status_code(self, status: int) -> None:
        if not 200 <= status <= 599:
            raise WasiError
        self.status = int(status)

    @exported
    def headers(self) -> Fields:
        return self.fields.frozen()

    @exported
    def body(self) -> OutgoingBody:
        if self.content is not None:
            raise WasiError
        self.content = _ResponseBody(self.fields.content_length())
        return self.content


@TYPES.resource("response-outparam")
class ResponseOutparam(Resource):
    """Passes the response to `sink`."""

    def __init__(self, sink: Sink, *, is_head: bool) -> None:
        self.sink = sink
        self._problem = ""
        self._is_head = is_head
        self._has_body = not is_head

    def problem(self) -> str:
        """Return why the body is incomplete now that the guest has ended, or an empty string."""
        head, written = self.sink.head, self.sink.written_bytes
        if not self._problem and self._has_body and head is not None and head.length not in (None, written):
            return _wrong_length(written, head.length)
        return self._problem

    def end(self, trailers: Headers, problem: str) -> None:
        """End the response."""
        if problem and self._has_body:
            self._problem = problem
        else:
            self.sink.complete(trailers if self._has_body else [])

    def _send(self, response: OutgoingResponse) -> None:
        headers = [one for one in response.fields.to_send() if one[0] not in _SET_BY_SERVER]
        self._has_body = self._has_body and response.status not in (204, 304)
        length = response.fields.content_length() if self._is_head or response.content is not None else None
        self.sink.begin(Response(status=response.status, headers=headers, length=length))
        if response.content is None:
            self.end([], "")
        else:
            response.content.attach(self)

    @staticmethod
    @exported
    def set(outparam: ResponseOutparam, response: Ok | Err) -> None:
        if isinstance(response, Ok):
            outparam._send(response.value)
            return
        outparam.sink.begin(Response(status=502, headers=[(b"content-type", b"text/plain; charset=utf-8")]))
        outparam.sink.write(f"502 the component responded with {response.value[0]}\n".encode())
        outparam.end([], "")


@TYPES.function
def http_error_code(failure: StreamFailure) -> Any:
    return failure.code if failure.interface == TYPES.name else None
