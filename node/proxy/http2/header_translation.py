"""Translate heads between HTTP/2 and HTTP/1.1. No I/O.

HTTP/2 fields can contain any byte, so each is validated against the HTTP/1.1 grammar first (RFC 9113 §8.2.1, §8.3,
§10.3). Otherwise a line break in a value could inject a second request.
"""

import re
from collections.abc import Iterable
from typing import Final

from node.proxy.errors import BadHeadError
from node.proxy.http1.header_forwarding_rules import HOP_BY_HOP
from node.proxy.http1.header_parser import FRAMING_FIELDS, Field, RequestHead, ResponseHead, check_host, parse_field

_METHOD: Final = re.compile(rb"[A-Za-z][A-Za-z_-]{0,31}")
_PATH: Final = re.compile(rb"/[\x21-\x7e\x80-\xff]*|\*")
"""The HTTP/1.1 parser then repairs or rejects the request line, so both versions accept the same requests."""
_SCHEMES: Final = frozenset({b"http", b"https"})
_CONNECTION_SPECIFIC: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)
"""Connection-specific headers, which make an HTTP/2 request malformed (RFC 9113 §8.2.2)."""
_REGENERATED: Final = frozenset({b"host", b"cookie", b"content-length", b"te"})


def request_bytes(fields: Iterable[Field], *, has_body: bool) -> bytes:
    """Build the HTTP/1.1 head for a request from its HEADERS `fields`.

    A body of unknown length is chunked. Raises BadHeadError if the request is malformed.
    """
    pseudo: dict[bytes, bytes] = {}
    plain: list[Field] = []
    for name, value in fields:
        if not name.startswith(b":"):
            _check(name, value)
            plain.append((name, value))
        elif name in pseudo or plain:
            raise BadHeadError("A pseudo-header is repeated or follows a regular header.")
        else:
            pseudo[name] = value
    method, target, authority = _validate_pseudo_headers(pseudo, _only(plain, b"host"))
    lines = [b"host: " + authority]
    lines += [b"%b: %b" % field for field in plain if field[0] not in _REGENERATED]
    cookies = [value for name, value in plain if name == b"cookie"]
    if cookies:  # clients may split the header (RFC 9113 §8.2.3)
        lines.append(b"cookie: " + b"; ".join(cookies))
    if any(name == b"te" and b"trailers" in value for name, value in plain):
        lines += [b"te: trailers", b"connection: te"]
    length = _only(plain, b"content-length")
    if length:
        lines.append(b"content-length: " + length)
    elif has_body:
        lines.append(b"transfer-encoding: chunked")
    return b"%b %b HTTP/1.1\r\n%b\r\n\r\n" % (method, target, b"\r\n".join(lines))


def _check(name: bytes, value: bytes) -> None:
    """Raise BadHeadError if a header is not allowed in HTTP/2 or would span more than one line."""
    parse_field(b"%b: %b" % (name, value))
    if name in _CONNECTION_SPECIFIC or name != name.lower():
        raise BadHeadError("A header is not allowed in HTTP/2.")


def _only(fields: list[Field], name: bytes) -> bytes:
    """Return the value of header `name`, or empty. Raises BadHeadError if it is repeated."""
    values = [value for key, value in fields if key == name]
    if len(values) > 1:
        raise BadHeadError("A single-value header is repeated.")
    return values[0] if values else b""


def _validate_pseudo_headers(pseudo: dict[bytes, bytes], host: bytes) -> tuple[bytes, bytes, bytes]:
    """Validate and return the method, target and host. Raises BadHeadError."""
    if not pseudo.keys() <= {b":method", b":path", b":scheme", b":authority"}:
        raise BadHeadError("The request has an unknown pseudo-header.")
    method, target = pseudo.get(b":method", b""), pseudo.get(b":path", b"")
    if not _METHOD.fullmatch(method) or not _PATH.fullmatch(target) or pseudo.get(b":scheme") not in _SCHEMES:
        raise BadHeadError("The method, path or scheme is missing or malformed.")
    authority = pseudo.get(b":authority", host)
    if host and host.lower() != authority.lower():
        raise BadHeadError("Host and :authority do not match.")
    check_host(authority)
    return method, target, authority


def response_fields(head: ResponseHead) -> list[Field]:
    """Return the HEADERS fields of a response to the client, status first."""
    fields: list[Field] = [(b":status", b"%d" % head.status)]
    for name, value in head.fields:
        lower = name.lower()
        if lower == b"content-length" or lower not in HOP_BY_HOP:
            fields.append((lower, value))
    return fields


def request_fields(head: RequestHead) -> list[Field]:
    """Return the HEADERS fields of a request to a replica, allowing response trailers."""
    fields = [(b":method", head.method), (b":scheme", b"http"), (b":path", head.target.encode("ascii"))]
    fields.append((b":authority", head.host.encode("ascii")))
    for name, value in head.fields:
        lower = name.lower()
        if lower == b"content-length" or (lower not in HOP_BY_HOP and lower not in (b"host", b"expect")):
            fields.append((lower, value))
    return [*fields, (b"te", b"trailers")]


def response_bytes(fields: list[Field], *, is_chunked: bool) -> bytes:
    """Build the HTTP/1.1 head from a replica's HEADERS frame. Raises BadHeadError if it is malformed."""
    status = next((value for name, value in fields if name == b":status"), b"")
    if len(status) != 3 or not status.isdigit():
        raise BadHeadError("The status is not a three-digit number.")
    lines = [b"HTTP/1.1 %b " % status]
    for name, value in fields:
        if not name.startswith(b":"):
            _check(name, value)
            lines.append(b"%b: %b" % (name, value))
    if is_chunked:
        lines.append(b"transfer-encoding: chunked")
    return b"\r\n".join(lines) + b"\r\n\r\n"


def has_no_body(fields: list[Field], method: bytes) -> bool:
    """Return whether this response to `method` can never have a body (RFC 9110 §6.4.1)."""
    return method == b"HEAD" or any(name == b":status" and value in (b"204", b"304") for name, value in fields)


def trailer_fields(fields: list[Field]) -> list[Field]:
    """Validate and return trailers. Raises BadHeadError if one is not allowed."""
    for name, value in fields:
        _check(name, value)
        if name in FRAMING_FIELDS or name.startswith(b":"):
            raise BadHeadError("Framing headers are not allowed in trailers.")
    return fields
