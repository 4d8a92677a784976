"""Access log lines in JSON or the combined log format. Never blocks.

To keep personal data and credentials out of the log, query strings in the target and in Referer are replaced by `?...`
by default, and User-Agent is the only other header logged.
"""

import enum
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

import msgspec

from orca.model.ids import AllocationId, ServiceId
from orca.model.units import WallMs

HIDDEN_QUERY: Final = "?..."
CLIENT_LEFT: Final = 499
"""Status logged when the client disconnects before the response, as in nginx."""
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_encoder = msgspec.json.Encoder()


class AccessFormat(enum.Enum):
    """The format of a log line."""

    JSON = "json"
    COMBINED = "combined"


class AccessRecord(msgspec.Struct, frozen=True, gc=False):
    """A finished request. `lines` are its header lines and `sent` is the size of the response body.

    `service` and `copy` are empty if the proxy itself responded. `ended_at_ms` is when the response was fully sent.
    """

    ended_at_ms: WallMs
    client: str
    scheme: str
    method: bytes
    host: str
    target: str
    minor: int
    lines: Sequence[bytes]
    status: int
    sent: int
    seconds: float
    request_id: bytes
    service: ServiceId
    copy: AllocationId


class _JsonLine(msgspec.Struct, frozen=True):
    """The keys of a JSON line, in order."""

    time: str
    client: str
    scheme: str
    method: str
    host: str
    path: str
    status: int
    bytes: int
    duration_ms: float
    service: str
    copy: str
    request_id: str
    agent: str


def format_line(one: AccessRecord, how: AccessFormat, *, shows_queries: bool) -> bytes:
    """Format `one` as a newline-terminated line."""
    target = one.target if shows_queries else without_query(one.target)
    agent = _field(one.lines, b"user-agent:")
    if how is AccessFormat.JSON:
        line = _JsonLine(
            time=_iso(one.ended_at_ms),
            client=one.client,
            scheme=one.scheme,
            method=one.method.decode("latin-1"),
            host=one.host,
            path=target,
            status=one.status,
            bytes=one.sent,
            duration_ms=round(one.seconds * 1000, 3),
            service=one.service,
            copy=one.copy,
            request_id=one.request_id.decode("latin-1"),
            agent=agent,
        )
        return _encoder.encode(line) + b"\n"
    referer = _field(one.lines, b"referer:")
    if not shows_queries:
        referer = without_query(referer)
    request = f"{one.method.decode('latin-1')} {target} HTTP/1.{one.minor}" if one.target else "-"
    text = (
        f'{one.client} - - [{_common(one.ended_at_ms)}] "{_quoted(request)}" {one.status} {one.sent or "-"} '
        f'"{_quoted(referer) or "-"}" "{_quoted(agent) or "-"}"\n'
    )
    return text.encode("ascii", "backslashreplace")


def without_query(url: str) -> str:
    """Replace the query of `url` with `?...` and strip its user name and password."""
    before, mark, _ = url.partition("?")
    scheme, slashes, rest = before.partition("://")
    if slashes and "@" in (authority := rest.partition("/")[0]):
        before = f"{scheme}://{authority.rpartition('@')[2]}{rest[len(authority) :]}"
    return before + HIDDEN_QUERY if mark else before


def _field(lines: Sequence[bytes], start: bytes) -> str:
    """Return the value of the first header that starts with `start` (name and colon), or an empty string."""
    for line in lines:
        if line[: len(start)].lower() == start:
            return line[len(start) :].strip(b" \t").decode("latin-1")
    return ""


def _quoted(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _iso(at_ms: int) -> str:
    moment = datetime.fromtimestamp(at_ms // 1000, UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03d}Z"


def _common(at_ms: int) -> str:
    """Format as `18/Dec/2026:15:04:05 +0000`, regardless of locale."""
    moment = datetime.fromtimestamp(at_ms // 1000, UTC)
    return f"{moment:%d}/{_MONTHS[moment.month - 1]}/{moment:%Y:%H:%M:%S} +0000"
