"""Rules for which headers the proxy forwards, removes and adds. No I/O."""

import re
from collections.abc import Iterable
from typing import Final

from node.core.ingress.client_address import Origin
from node.proxy.http1.header_parser import Field, Framing, RequestHead, ResponseHead, normalize_header_name

HOP_BY_HOP: Final = frozenset(
    {
        b"connection",
        b"keep-alive",
        b"proxy-connection",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"proxy",  # not a real header: CGI-like workloads would read it as HTTP_PROXY
        b"te",
        b"trailer",
        b"transfer-encoding",
        b"upgrade",
        b"http2-settings",
        b"content-length",
    }
)
"""RFC 9110 §7.6.1. The two framing headers are regenerated from the parsed framing."""
FORWARDING_HEADERS: Final = frozenset(
    {
        b"forwarded",
        b"x-forwarded",
        b"x-forwarded-for",
        b"x-forwarded-host",
        b"x-forwarded-port",
        b"x-forwarded-prefix",
        b"x-forwarded-proto",
        b"x-forwarded-scheme",
        b"x-forwarded-server",
        b"x-forwarded-ssl",
        b"x-real-ip",
        b"x-request-id",
    }
)
_NO_TRAILERS: Final = HOP_BY_HOP | FORWARDING_HEADERS | {b"host", b"expect", b"authorization", b"cookie"}
"""Some servers merge trailers into the headers, which would bypass the proxy's checks."""
REQUEST_ID: Final = re.compile(rb"[A-Za-z0-9._~+/=-]{1,128}")
READS: Final = frozenset({b"GET", b"HEAD", b"OPTIONS", b"TRACE", b"PROPFIND", b"REPORT", b"SEARCH", b"QUERY"})
"""The methods that IANA's registry calls safe (RFC 9110 §9.2.1). Some apps write during them nonetheless."""
IDEMPOTENT: Final = frozenset({b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE"})
BODY_USUAL: Final = frozenset({b"POST", b"PUT", b"PATCH"})


def is_replayable(head: RequestHead) -> bool:
    """Return whether the request can safely be sent twice (RFC 9110 §9.2.2)."""
    return head.method in IDEMPOTENT and not head.has_body


def may_reuse_after(head: RequestHead) -> bool:
    """Return whether the upstream has certainly read the whole request.

    A server that ignores the body of a GET would parse it as the next request.
    """
    return not head.has_body or head.method in BODY_USUAL


def is_forwarded(fields: Iterable[Field]) -> bool:
    """Return whether a request says that it has passed another proxy."""
    names = {name.lower() for name, _ in fields}
    return bool(names & FORWARDING_HEADERS - {b"x-request-id"})


def without(fields: Iterable[Field], names: Iterable[bytes]) -> list[Field]:
    """Return `fields` without `names` or their look-alikes: CGI-style servers read `X_User` as `X-User`."""
    cut = {normalize_header_name(name) for name in names}
    return [field for field in fields if normalize_header_name(field[0]) not in cut]


def sane_request_id(head: RequestHead) -> bytes:
    """Return the client's request id if it is short and well-formed, otherwise empty."""
    value = head.first(b"x-request-id")
    return value if REQUEST_ID.fullmatch(value) else b""


def request_fields(head: RequestHead, origin: Origin, *, request_id: bytes, prefix: str, host: str) -> list[Field]:
    """Return the upstream request headers, with the client's forwarding headers replaced by `origin`.

    `prefix` is what `strip_path` removed, if anything. `host` is the default for an HTTP/1.0 request without Host.
    """
    cut = HOP_BY_HOP | {b"host", b"expect"} | set(head.listed)
    fields: list[Field] = [(b"Host", (head.host or host).encode("ascii"))]
    for name, value in head.fields:
        lower = name.lower()
        if lower in cut or normalize_header_name(lower) in FORWARDING_HEADERS:
            continue
        fields.append((name, value))
    fields += origin.fields(fields[0][1])
    if prefix:
        fields.append((b"X-Forwarded-Prefix", prefix.encode("ascii", "ignore")))
    fields.append((b"X-Request-Id", request_id))
    if head.framing is Framing.CHUNKED:
        fields.append((b"Transfer-Encoding", b"chunked"))
        if announced := _announced_trailers(head):
            fields.append((b"Trailer", b", ".join(announced)))
    elif head.framing is Framing.LENGTH:
        fields.append((b"Content-Length", b"%d" % head.length))
    if head.expects_continue:
        fields.append((b"Expect", b"100-continue"))
    if head.upgrade:
        fields += [(b"Connection", b"Upgrade"), (b"Upgrade", head.upgrade)]
    return fields


def _announced_trailers(head: RequestHead) -> list[bytes]:
    """Return the lower-case names in Trailer that are allowed as trailers (RFC 9110 §6.5.1)."""
    names = (name.strip(b" \t") for name in b",".join(head.all(b"trailer")).lower().split(b","))
    return [
        name for name in names if name and name not in head.listed and normalize_header_name(name) not in _NO_TRAILERS
    ]


def request_trailers(head: RequestHead, trailers: Iterable[Field]) -> list[Field]:
    """Return the `trailers` that `head` announced, such as a checksum."""
    announced = set(_announced_trailers(head))
    return [field for field in trailers if field[0].lower() in announced]


def response_fields(head: ResponseHead, request: RequestHead, *, request_id: bytes) -> list[Field]:
    """Return the end-to-end headers of a response, plus the framing headers for the client.

    A body of unknown length is chunked for HTTP/1.1 and close-delimited for HTTP/1.0. A response without a body (HEAD,
    304) keeps its Content-Length.
    """
    cut = HOP_BY_HOP | set(head.listed)
    fields = [(name, value) for name, value in head.fields if name.lower() not in cut]
    length = next((value for name, value in head.fields if name.lower() == b"content-length"), None)
    if head.framing in (Framing.CHUNKED, Framing.UNTIL_CLOSE):
        if request.minor == 1:
            fields.append((b"Transfer-Encoding", b"chunked"))
    elif length is not None and head.status >= 200 and head.status != 204:
        fields.append((b"Content-Length", length))
    if head.status == 101:
        fields += [(b"Connection", b"Upgrade"), (b"Upgrade", head.upgrade)]
    elif head.status >= 200 and not any(name.lower() == b"x-request-id" for name, _ in fields):
        fields.append((b"X-Request-Id", request_id))
    return fields


def is_requested_upgrade(head: ResponseHead, request: RequestHead) -> bool:
    """Return whether a 101 names a protocol that the client requested (RFC 9110 §15.2.2)."""
    asked = {part.strip().lower() for part in request.upgrade.split(b",") if part.strip()}
    given = {part.strip().lower() for part in head.upgrade.split(b",") if part.strip()}
    return bool(given) and given <= asked
