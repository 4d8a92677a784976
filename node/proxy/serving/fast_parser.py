"""Single-pass parser for plain heads; anything else is left to `header_parser` and h11. No I/O.

A plain head is HTTP/1.1 with a path and headers that need no special handling. Each line is looked up in a cache; a new
line is validated with the functions of `header_parser` and cached. Whole heads are never cached, so varied requests
cost the same as identical ones. A property test checks that the output matches the slow path byte for byte.
"""

import enum
import re
from collections.abc import Callable
from typing import Final

import msgspec

from node.proxy.errors import BadHeadError
from node.proxy.http1.header_forwarding_rules import BODY_USUAL, FORWARDING_HEADERS, HOP_BY_HOP, REQUEST_ID
from node.proxy.http1.header_parser import (
    FRAMING_FIELDS,
    Field,
    Framing,
    check_host,
    normalize_header_name,
    parse_field,
)
from node.proxy.routing.route_table import normalize_host

LINES_KEPT: Final = 2048
LINE_BYTES_MAX: Final = 256
"""Longer lines are not cached: per-client cookies would only evict useful entries."""

_REQUEST_LINE: Final = re.compile(rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) (/[!\"$-\[\]-~]*) HTTP/1\.1")
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.1 ([2-5][0-9][0-9])(?: ([\t\x20-\x7e\x80-\xff]*))?")
_LENGTH: Final = re.compile(rb"[0-9]{1,18}")


class _Meaning(enum.Enum):
    """The role of a header line that is not simply forwarded."""

    DROPPED = enum.auto()
    HEARSAY = enum.auto()
    HOST = enum.auto()
    LENGTH = enum.auto()
    CHUNKED = enum.auto()
    CLOSE = enum.auto()
    REQUEST_ID = enum.auto()


_DROPPED, _HEARSAY, _HOST, _COUNTED, _CHUNKED, _CLOSE, _REQUEST_ID = _Meaning  # enum member lookup is slow


class _Line(msgspec.Struct, frozen=True, gc=False):
    """A header line with special handling; `value` is a host, request id or the value of `name`, `number` a length."""

    meaning: _Meaning
    value: bytes = b""
    number: int = 0
    host: str = ""
    name: bytes = b""


type _Known = bytes | _Line
"""A line to forward, already serialized, or one that needs special handling."""


class PlainRequest(msgspec.Struct, gc=False):
    """A plain request head; `lines` are forwarded unchanged and exclude the request line and Host."""

    method: bytes
    target: str
    host: str
    host_line: bytes
    lines: list[bytes]
    length: int
    has_length: bool
    is_last: bool
    request_id: bytes
    hearsay: tuple[Field, ...]
    """Forwarding headers that came with the request."""

    @property
    def path(self) -> str:
        """The target without its query."""
        return self.target.partition("?")[0]

    def values(self, start: bytes) -> list[bytes]:
        """Return the values of headers that start with `start`: lower-case name, colon and space."""
        return [line[len(start) :] for line in self.lines if line[: len(start)].lower() == start]

    def forwarded_bytes(self, forwarded: bytes) -> bytes:
        """Serialize the head for the upstream; `forwarded` holds the forwarding header lines."""
        lines = self.lines
        return b"%b %b HTTP/1.1\r\nHost: %b\r\n%b%b%b\r\nX-Request-Id: %b\r\n%b\r\n" % (
            self.method,
            self.target.encode("ascii"),
            self.host_line,
            b"\r\n".join(lines),
            b"\r\n" if lines else b"",
            forwarded,
            self.request_id,
            b"Content-Length: %d\r\n" % self.length if self.has_length else b"",
        )


class PlainResponse(msgspec.Struct, gc=False):
    """A plain response head; `lines` are sent to the client, status line first."""

    status: int
    lines: list[bytes]
    framing: Framing
    length: int
    is_last: bool
    has_request_id: bool


class PlainReader:
    """Parses heads, caching up to `LINES_KEPT` lines per direction; a full cache is cleared."""

    def __init__(self, lines_max: int, target_bytes_max: int) -> None:
        self._lines_max = lines_max
        self._target_bytes_max = target_bytes_max
        self._of_requests = _LineCache(_classify_request_line)
        self._of_responses = _LineCache(_classify_response_line)

    def read_request(self, head: bytes) -> PlainRequest | None:
        """Parse a request `head` without its final empty line; return None if it is not plain."""
        lines = head.split(b"\r\n")
        match = _REQUEST_LINE.fullmatch(lines[0])
        if match is None or len(lines) > self._lines_max:
            return None
        method, target = match.groups()
        found = self._of_requests.classify(lines, [])
        if found is None or found.host is None or len(target) > self._target_bytes_max:
            return None
        length = found.length
        if length is not None and length.number and method not in BODY_USUAL:
            return None
        return PlainRequest(
            method,
            target.decode("ascii"),
            found.host.host,
            found.host.value,
            found.kept,
            0 if length is None else length.number,
            length is not None,
            found.is_last,
            found.request_id,
            found.hearsay,
        )

    def read_response(self, head: bytes, method: bytes) -> PlainResponse | None:
        """Parse the response `head`, without its empty line, to a `method` request; None if it is not plain."""
        lines = head.split(b"\r\n")
        status_line = _USUAL_STATUS_LINES.get(lines[0]) or _parse_status_line(lines[0])
        if status_line is None or len(lines) > 2 * self._lines_max:
            return None
        status, first_line = status_line
        found = self._of_responses.classify(lines, [first_line])
        if found is None or (found.length is not None and (found.is_chunked or status == 204)):
            return None
        framing, count, length = Framing.NONE, 0, found.length
        has_body = method != b"HEAD" and status not in (204, 304)
        if found.is_chunked and has_body:
            framing = Framing.CHUNKED
            found.kept.append(b"Transfer-Encoding: chunked")
        elif length is not None:
            found.kept.append(b"Content-Length: " + length.value)
            if has_body:
                framing, count = Framing.LENGTH, length.number
        elif status not in (204, 304) or found.is_chunked:
            return None
        if found.request_id:
            found.kept.append(found.request_id)
        return PlainResponse(status, found.kept, framing, count, found.is_last, bool(found.request_id))


class _ClassifiedHeaders(msgspec.Struct, gc=False):
    """The headers of a head, classified by role."""

    kept: list[bytes]
    host: _Line | None = None
    length: _Line | None = None
    is_chunked: bool = False
    is_last: bool = False
    request_id: bytes = b""
    hearsay: tuple[Field, ...] = ()

    def take(self, line: _Line) -> bool:
        """Record `line`; return False for a duplicate, which only the slow path handles."""
        meaning = line.meaning
        if meaning is _HOST and self.host is None:
            self.host = line
        elif meaning is _COUNTED and self.length is None:
            self.length = line
        elif meaning is _CHUNKED and not self.is_chunked:
            self.is_chunked = True
        elif meaning is _CLOSE:
            self.is_last = True
        elif meaning is _REQUEST_ID and not self.request_id:
            self.request_id = line.value
        elif meaning is _HEARSAY:
            self.hearsay += ((line.name, line.value),)
        else:
            return meaning is _DROPPED
        return True


class _LineCache:
    """Cache of classified header lines for one direction; `judge` classifies new ones."""

    def __init__(self, judge: Callable[[bytes], _Known | None]) -> None:
        self._judge = judge
        self._known: dict[bytes, _Known] = {}

    def classify(self, lines: list[bytes], kept: list[bytes]) -> _ClassifiedHeaders | None:
        """Classify all `lines` but the first, appending to `kept`; return None if any is not plain."""
        known = self._known
        found = _ClassifiedHeaders(kept)
        for line in lines[1:]:
            meaning = known.get(line)
            if meaning is None:
                meaning = self._judge(line)
                if meaning is None:
                    return None
                if len(line) <= LINE_BYTES_MAX:
                    if len(known) >= LINES_KEPT:
                        known.clear()
                    known[line] = meaning
            if isinstance(meaning, bytes):
                kept.append(meaning)
            elif not found.take(meaning):
                return None
        return found


def _parse_status_line(line: bytes) -> tuple[int, bytes] | None:
    """Return the status and the line to forward, or None if the line is not plain."""
    match = _STATUS_LINE.fullmatch(line)
    if match is None:
        return None
    return int(match[1]), line if match[2] is not None else line + b" "


_USUAL_STATUS_LINES: Final = {
    line: _parse_status_line(line) for line in (b"HTTP/1.1 200 OK", b"HTTP/1.1 304 Not Modified")
}
"""Most responses begin with one of these, and looking it up is faster than parsing it."""


def _classify_request_line(line: bytes) -> _Known | None:
    try:
        name, value = parse_field(line)
        lower, plainly = name.lower(), normalize_header_name(name)
        if lower == b"host":
            check_host(value)
            return _Line(_Meaning.HOST, value=value, host=normalize_host(value.decode("ascii")))
    except BadHeadError:
        return None
    if lower == b"content-length":
        return _length_line(value)
    if lower == b"connection":
        return _connection_line(value)
    if plainly in FRAMING_FIELDS:
        return None
    if lower == b"x-request-id":
        return _Line(_Meaning.REQUEST_ID, value=value) if REQUEST_ID.fullmatch(value) else None
    if lower in HOP_BY_HOP or plainly in FORWARDING_HEADERS:
        return _Line(_Meaning.HEARSAY if lower in FORWARDING_HEADERS else _Meaning.DROPPED, name=lower, value=value)
    return name + b": " + value


def _classify_response_line(line: bytes) -> _Known | None:
    try:
        name, value = parse_field(line)
    except BadHeadError:
        return None
    lower, plainly = name.lower(), normalize_header_name(name)
    if lower == b"content-length":
        return _length_line(value)
    if lower == b"connection":
        return _connection_line(value)
    if lower == b"transfer-encoding":
        return _Line(_Meaning.CHUNKED) if value.lower() == b"chunked" else None
    if plainly in FRAMING_FIELDS and lower not in HOP_BY_HOP:
        return None
    if lower == b"x-request-id":
        return _Line(_Meaning.REQUEST_ID, value=name + b": " + value)
    if lower in HOP_BY_HOP:
        return _Line(_Meaning.DROPPED)
    return name + b": " + value


def _length_line(value: bytes) -> _Line | None:
    return _Line(_Meaning.LENGTH, value=value, number=int(value)) if _LENGTH.fullmatch(value) else None


def _connection_line(value: bytes) -> _Line | None:
    match value.lower():
        case b"close":
            return _Line(_Meaning.CLOSE)
        case b"keep-alive":
            return _Line(_Meaning.DROPPED)
        case _:
            return None
