"""WAGI: convert an HTTP request to an environment, and a program's output to a response. Never blocks.

WAGI is CGI (RFC 3875) for WebAssembly. Two kinds of request header are dropped deliberately: `Proxy`, which would
become `HTTP_PROXY` (httpoxy, CVE-2016-5385), and names with underscores, which collide with others once `-` becomes
`_`.
"""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from node.runtime.wasm.byte_pipe import Pipe

HEAD_BYTES_MAX: Final = 64 * 1024
"""The longest response head that is accepted."""

_HOP_BY_HOP: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"te", b"trailer", b"transfer-encoding", b"upgrade")
)
_FRAMING: Final = _HOP_BY_HOP | {b"content-length", b"date"}
_NOT_PASSED: Final = _HOP_BY_HOP | {b"proxy", b"content-length", b"content-type"}
_NAME: Final = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_STATUS: Final = re.compile(rb"([1-9][0-9]{2})(?: .*)?")
_BAD_VALUE: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_END: Final = re.compile(rb"\r?\n\r?\n")

Headers = list[tuple[bytes, bytes]]


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """A request received by the listener; header names are lower case. A `streamed_body` replaces `body`."""

    method: str
    target: bytes
    http_version: str
    headers: Headers
    body: bytes = b""
    streamed_body: Pipe | None = None
    remote_host: str = "127.0.0.1"
    local_port: int = 0


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """A response head; the listener adds the framing headers. `length` is the body size that the guest declared."""

    status: int
    headers: Headers
    length: int | None = None


class MalformedOutputError(Exception):
    """The guest's output is not a valid response."""


def split_target(target: bytes) -> tuple[bytes, bytes]:
    """Split an origin-form or absolute-form request target into path and query."""
    if not target.startswith(b"/"):
        _, found, rest = target.partition(b"://")
        target = b"/" + rest.partition(b"/")[2] if found else target
    path, _, query = target.partition(b"?")
    return path, query


def make_environment(request: Request, base: Mapping[str, str]) -> dict[str, str]:
    """Return `base` overlaid with the request's CGI variables.

    Raises ValueError if the path or query contains a NUL.
    """
    raw_path, query = split_target(request.target)
    path = unquote_to_bytes(raw_path)
    if b"\0" in path or b"\0" in query:
        raise ValueError("the request's path contains a NUL")
    passed: dict[str, str] = {}
    content_type, host = "", ""
    for name, value in request.headers:
        if name == b"content-type":
            content_type = value.decode("utf-8", "replace")
        if name in _NOT_PASSED or b"_" in name:
            continue
        text = value.decode("utf-8", "replace")
        key = "HTTP_" + name.decode("ascii").upper().replace("-", "_")
        if name == b"host":
            host = text
        if key in passed:
            text = passed[key] + ("; " if name == b"cookie" else ", ") + text
        passed[key] = text
    server_name, _, server_port = host.partition(":") if not host.startswith("[") else (host, "", "")
    path_text = raw_path.decode("utf-8", "replace")
    query_text = query.decode("utf-8", "replace")
    env = {**base, **passed}
    env.update(
        GATEWAY_INTERFACE="CGI/1.1",
        SERVER_SOFTWARE="Orca",
        SERVER_PROTOCOL=f"HTTP/{request.http_version}",
        SERVER_NAME=server_name or "localhost",
        SERVER_PORT=server_port or str(request.local_port),
        REQUEST_METHOD=request.method,
        SCRIPT_NAME="",
        PATH_INFO=path.decode("utf-8", "replace"),
        PATH_TRANSLATED=path.decode("utf-8", "replace"),
        QUERY_STRING=query_text,
        REMOTE_ADDR=request.remote_host,
        REMOTE_HOST=request.remote_host,
        CONTENT_TYPE=content_type,
        CONTENT_LENGTH=str(len(request.body)),
        X_RAW_PATH_INFO=path_text,
        X_FULL_URL=f"http://{host or 'localhost'}{path_text}" + (f"?{query_text}" if query_text else ""),
    )
    return env


def parse_response(output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
    """Split `output` into the response head and the start of the body.

    Returns None if more output is needed, which cannot happen with `is_whole`. Raises `MalformedOutputError`.
    """
    end = _END.search(output, 0, HEAD_BYTES_MAX)
    if output[:1] == b"\n" or output[:2] == b"\r\n":
        raise MalformedOutputError("it begins with an empty line instead of a header")
    if end is None:
        if len(output) > HEAD_BYTES_MAX:
            raise MalformedOutputError(f"its headers are longer than {HEAD_BYTES_MAX} bytes")
        if is_whole:
            raise MalformedOutputError("it has no empty line between headers and body" if output else "it is empty")
        return None
    return _parse_head(output[: end.start()]), output[end.end() :]


def _parse_head(head: bytes) -> Response:
    status: int | None = None
    headers: Headers = []
    names: set[bytes] = set()
    for line in head.replace(b"\r\n", b"\n").split(b"\n"):
        name, colon, value = line.partition(b":")
        value = value.strip(b" \t")
        if not colon or _NAME.fullmatch(name) is None or _BAD_VALUE.search(value) is not None:
            raise MalformedOutputError(f"{line[:80]!r} is not a header line")
        name = name.lower()
        names.add(name)
        if name == b"status":
            match = _STATUS.fullmatch(value)
            if match is None or int(match[1]) < 200 or int(match[1]) > 599:
                raise MalformedOutputError(f"{value[:40]!r} is not a status between 200 and 599")
            status = int(match[1])
        elif name not in _FRAMING:
            headers.append((name, value))
    if not names & {b"content-type", b"location", b"status"}:
        raise MalformedOutputError("it has no Content-Type, Location or Status header")
    return Response(status=status or (302 if b"location" in names else 200), headers=headers)
