"""Strict HTTP/1.1 head parser that runs before h11. No I/O.

Rejects any head that two parsers could read differently (RFC 9112 §2.2, §3, §5, §6.3, §11.2). `header_forwarding_rules`
decides what is forwarded. `head_repair` gives some heads that are rejected here a second chance.
"""

import enum
import ipaddress
import re
from typing import Final

import msgspec

from node.proxy.errors import BadHeadError

type Field = tuple[bytes, bytes]
"""A header: its name as received and its value without surrounding whitespace."""

_FORBIDDEN: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|(?<!\r)\n|\r(?=[^\n])")
"""Control bytes, bare LF and bare CR (a CR at the very end may still be followed by LF)."""
_FORBIDDEN_IN_RESPONSE: Final = re.compile(rb"\x00|\r(?=[^\n])")
RESPONSE_LINES_MAX: Final = 1000
RESPONSE_HEAD_END: Final = re.compile(rb"\n\r?\n")
_REQUEST_LINE: Final = re.compile(rb"([A-Z][A-Z_-]{0,31}) ([\x21-\x7e]+) HTTP/([0-9])\.([0-9])")
_STATUS_LINE: Final = re.compile(rb"HTTP/([0-9])\.([0-9]) ([0-9]{3})(?: ([\t\x20-\x7e\x80-\xff]*))?")
TOKEN: Final = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_VALUE_BAD: Final = re.compile(rb"[^\t\x20-\x7e\x80-\xff]")
_LENGTH: Final = re.compile(rb"[0-9]{1,18}")
_NAME: Final = re.compile(rb"[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})")
_BRACKETED: Final = re.compile(rb"\[([0-9A-Fa-f:.]{2,45})\]")
_ABSOLUTE: Final = re.compile(rb"[Hh][Tt][Tt][Pp][Ss]?://([^/?]+)(.*)")
_PUNCTUATION: Final = re.compile(rb"[^a-z0-9]")

FRAMING_FIELDS: Final = frozenset(
    {b"content-length", b"transfer-encoding", b"host", b"connection", b"upgrade", b"expect", b"te", b"trailer"}
)
_UNLISTABLE: Final = frozenset({b"host", b"content-length", b"transfer-encoding"})
_REFUSED_METHODS: Final = frozenset({b"CONNECT", b"TRACE"})


class Framing(enum.Enum):
    """The way a body is delimited."""

    NONE = "none"
    LENGTH = "length"
    CHUNKED = "chunked"
    UNTIL_CLOSE = "until-close"


class RequestHead(msgspec.Struct, frozen=True, kw_only=True):
    """A validated request line and headers.

    `target` is in origin form, or `*`. `host` is the requested authority, empty only in HTTP/1.0. `listed` holds the
    lower-case names in Connection. `upgrade` is the requested protocol, if any.
    """

    method: bytes
    target: str
    host: str
    minor: int
    fields: tuple[Field, ...]
    framing: Framing
    length: int
    listed: tuple[bytes, ...]
    upgrade: bytes = b""
    expects_continue: bool = False

    @property
    def path(self) -> str:
        """The target without its query; `/` for `*`."""
        return "/" if self.target == "*" else self.target.partition("?")[0]

    @property
    def has_body(self) -> bool:
        """Whether a body follows the head."""
        return self.framing is Framing.CHUNKED or self.length > 0

    @property
    def wants_keep_alive(self) -> bool:
        """Whether the client allows connection reuse; always False in HTTP/1.0."""
        return self.minor == 1 and b"close" not in self.listed

    @property
    def accepts_trailers(self) -> bool:
        """Whether the client accepts trailers (RFC 9110 §10.1.4)."""
        return self.minor == 1 and b"trailers" in self.first(b"te").lower()

    def first(self, name: bytes) -> bytes:
        """Return the value of the first header called `name` (lower case), or empty."""
        return next((value for key, value in self.fields if key.lower() == name), b"")

    def all(self, name: bytes) -> list[bytes]:
        """Return the values of all headers called `name` (lower case)."""
        return _values(self.fields, name)


class ResponseHead(msgspec.Struct, frozen=True, kw_only=True):
    """A validated status line and headers; `framing` takes the request method into account."""

    status: int
    reason: bytes
    minor: int
    fields: tuple[Field, ...]
    framing: Framing
    length: int
    listed: tuple[bytes, ...]
    upgrade: bytes = b""

    @property
    def is_keep_alive(self) -> bool:
        """Whether the upstream keeps the connection open for another request."""
        return self.minor == 1 and b"close" not in self.listed and self.framing is not Framing.UNTIL_CLOSE


class HeadScanner:
    """Finds the end of a head in a growing buffer, rejecting forbidden bytes as they arrive."""

    __slots__ = ("_bytes_max", "_seen")

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._seen = 0

    def find_end(self, buffer: bytearray) -> int:
        """Return the length of the head including its empty line, or 0 if it is incomplete.

        Raises BadHeadError: 400 for forbidden bytes, 414 or 431 if the head is too long.
        """
        start = max(0, self._seen - 3)
        end = buffer.find(b"\r\n\r\n", start) + 4
        stop = end if end > 3 else len(buffer)
        if _FORBIDDEN.search(buffer, start, stop):
            raise BadHeadError("The headers contain a control byte or a line ending other than CRLF.")
        self._seen = len(buffer)
        if stop > self._bytes_max:
            is_line_long = b"\r\n" not in buffer[: self._bytes_max]
            raise BadHeadError("The request line or headers are too long.", 414 if is_line_long else 431)
        return end if end > 3 else 0


class ResponseScanner(HeadScanner):
    """Also accepts a bare LF as the end of a line, as browsers do (RFC 9112 §2.2). CGI scripts often send those."""

    __slots__ = ()

    def find_end(self, buffer: bytearray) -> int:
        """Like `HeadScanner.find_end`."""
        start = max(0, self._seen - 2)
        found = RESPONSE_HEAD_END.search(buffer, start)
        stop = len(buffer) if found is None else found.end()
        if _FORBIDDEN_IN_RESPONSE.search(buffer, start, stop):
            raise BadHeadError("The headers contain a NUL byte or a bare CR.")
        self._seen = len(buffer)
        if stop > self._bytes_max:
            raise BadHeadError("The status line or headers are too long.", 431)
        return 0 if found is None else stop


def parse_request_head(raw: bytes, lines_max: int = 100, target_bytes_max: int = 8192) -> RequestHead:
    """Parse the request head in `raw`, which includes the final empty line.

    Raises BadHeadError with status 400, 405, 414, 417, 431, 501 or 505.
    """
    lines = _split_lines(raw)
    match = _REQUEST_LINE.fullmatch(lines[0])
    if match is None:
        raise BadHeadError("The request line is not METHOD SP TARGET SP HTTP/1.1.")
    method, target, major, minor = match.groups()
    if major != b"1" or minor not in (b"0", b"1"):
        raise BadHeadError("Only HTTP versions 1.0 and 1.1 are supported.", 505)
    if method in _REFUSED_METHODS:
        raise BadHeadError("This method is not allowed.", 405)
    if len(target) > target_bytes_max:
        raise BadHeadError("The request target is too long.", 414)
    fields = _parse_fields(lines[1:], lines_max)
    is_old = minor == b"0"
    listed = _listed(fields)
    framing, length = _request_framing(fields, is_old=is_old)
    origin, authority = _split_target(method, target)
    host = _request_host(fields, authority, is_old=is_old)
    has_upgrade = not is_old and b"upgrade" in listed
    return RequestHead(
        method=method,
        target=origin,
        host=host,
        minor=0 if is_old else 1,
        fields=fields,
        framing=framing,
        length=length,
        listed=listed,
        upgrade=_requested_protocol(fields) if has_upgrade else b"",
        expects_continue=_expects_continue(fields) and not is_old,
    )


def parse_response_head(raw: bytes, method: bytes, lines_max: int = RESPONSE_LINES_MAX) -> ResponseHead:
    """Parse the head in `raw` as the response to a `method` request.

    Raises BadHeadError if it is malformed or ambiguous.
    """
    lines = _split_lines(raw)
    match = _STATUS_LINE.fullmatch(lines[0])
    if match is None or match[1] != b"1" or match[2] not in (b"0", b"1"):
        raise BadHeadError("The status line is not HTTP/1.1 SP CODE SP REASON.")
    status = int(match[3])
    if status < 100:
        raise BadHeadError("The status code is below 100.")
    fields = _parse_fields(lines[1:], lines_max)
    framing, length = _response_framing(fields, status, method, is_old=match[2] == b"0")
    return ResponseHead(
        status=status,
        reason=match[4] or b"",
        minor=int(match[2]),
        fields=fields,
        framing=framing,
        length=length,
        listed=_listed(fields),
        upgrade=b", ".join(_values(fields, b"upgrade")),
    )


def parse_trailer_line(line: bytes) -> Field:
    """Parse a trailer line. Raises BadHeadError if the field is not allowed as a trailer (RFC 9110 §6.5.1)."""
    name, value = parse_field(line)
    if normalize_header_name(name) in FRAMING_FIELDS:
        raise BadHeadError("Framing headers are not allowed in trailers.")
    return name, value


def _split_lines(raw: bytes) -> list[bytes]:
    if not raw.endswith(b"\r\n\r\n") or _FORBIDDEN.search(raw):
        raise BadHeadError("The headers contain a control byte or a line ending other than CRLF.")
    return raw[:-4].split(b"\r\n")


def _parse_fields(lines: list[bytes], lines_max: int) -> tuple[Field, ...]:
    if len(lines) > lines_max:
        raise BadHeadError("There are too many headers.", 431)
    fields = tuple(parse_field(line) for line in lines)
    for name, _ in fields:
        if name.lower() not in FRAMING_FIELDS and normalize_header_name(name) in FRAMING_FIELDS:
            raise BadHeadError("A header name could be confused with a framing header.")
    return fields


def parse_field(line: bytes) -> Field:
    """Parse a header line into name and value. Raises BadHeadError if it is malformed or ambiguous."""
    if line[:1] in (b" ", b"\t"):
        raise BadHeadError("Header line folding is not allowed.")
    name, colon, value = line.partition(b":")
    if not colon or not TOKEN.fullmatch(name):
        raise BadHeadError("A header line is not NAME: VALUE.")
    if _VALUE_BAD.search(value):
        raise BadHeadError("A header value contains a forbidden byte.")
    return name, value.strip(b" \t")


def normalize_header_name(name: bytes) -> bytes:
    """Normalize a header name as CGI does: lower case, with a dash for every non-alphanumeric byte."""
    return _PUNCTUATION.sub(b"-", name.lower())


def _values(fields: tuple[Field, ...], name: bytes) -> list[bytes]:
    return [value for key, value in fields if key.lower() == name]


def _listed(fields: tuple[Field, ...]) -> tuple[bytes, ...]:
    tokens: list[bytes] = []
    for value in _values(fields, b"connection"):
        for part in value.split(b","):
            token = part.strip(b" \t").lower()
            if token and not TOKEN.fullmatch(token):
                raise BadHeadError("The Connection header is not a list of names.")
            if token in _UNLISTABLE:
                raise BadHeadError("The Connection header lists a header that must not be removed.")
            if token:
                tokens.append(token)
    return tuple(tokens)


def _content_length(fields: tuple[Field, ...]) -> int | None:
    values = _values(fields, b"content-length")
    if len(values) > 1:
        raise BadHeadError("There are multiple Content-Length headers.")
    if values and not _LENGTH.fullmatch(values[0]):
        raise BadHeadError("Content-Length is not a number of at most 18 digits.")
    return int(values[0]) if values else None


def _is_chunked(fields: tuple[Field, ...], *, is_old: bool) -> bool:
    values = _values(fields, b"transfer-encoding")
    if not values:
        return False
    if is_old:
        raise BadHeadError("Transfer-Encoding is not allowed in HTTP/1.0.")
    if len(values) > 1:
        raise BadHeadError("There are multiple Transfer-Encoding headers.")
    codings = [coding.strip(b" \t").lower() for coding in values[0].split(b",")]
    if codings == [b"chunked"]:
        return True
    is_plausible = codings[-1] == b"chunked" and all(TOKEN.fullmatch(coding) for coding in codings)
    if is_plausible and codings.count(b"chunked") == 1 and b"identity" not in codings:
        raise BadHeadError("Only the chunked transfer coding is supported.", 501)
    raise BadHeadError("Transfer-Encoding is not chunked.")


def _request_framing(fields: tuple[Field, ...], *, is_old: bool) -> tuple[Framing, int]:
    length = _content_length(fields)
    if _is_chunked(fields, is_old=is_old):
        if length is not None:
            raise BadHeadError("Content-Length and Transfer-Encoding must not be combined.")
        return Framing.CHUNKED, 0
    if length is None:
        return Framing.NONE, 0
    return Framing.LENGTH, length


def _response_framing(fields: tuple[Field, ...], status: int, method: bytes, *, is_old: bool) -> tuple[Framing, int]:
    length = _content_length(fields)
    is_chunked = _is_chunked(fields, is_old=is_old)
    if is_chunked and length is not None:
        raise BadHeadError("Content-Length and Transfer-Encoding must not be combined.")
    if method == b"HEAD" or status < 200 or status in (204, 304):
        return Framing.NONE, 0
    if is_chunked:
        return Framing.CHUNKED, 0
    return (Framing.UNTIL_CLOSE, 0) if length is None else (Framing.LENGTH, length)


def _split_target(method: bytes, target: bytes) -> tuple[str, bytes]:
    if target == b"*":
        if method != b"OPTIONS":
            raise BadHeadError("The request target * is only allowed with OPTIONS.")
        return "*", b""
    authority = b""
    if not target.startswith(b"/"):
        match = _ABSOLUTE.fullmatch(target)
        if match is None:
            raise BadHeadError("The request target is neither a path nor an http URL.")
        authority, rest = match.groups()
        target = rest if rest.startswith(b"/") else b"/" + rest
    if b"#" in target or b"\\" in target.partition(b"?")[0]:
        raise BadHeadError("The request target contains a # or a backslash.")
    return target.decode("ascii"), authority


def _request_host(fields: tuple[Field, ...], authority: bytes, *, is_old: bool) -> str:
    values = _values(fields, b"host")
    if len(values) > 1:
        raise BadHeadError("There are multiple Host headers.")
    if not values and not is_old:
        raise BadHeadError("The Host header is missing.")
    for name in (*values, *((authority,) if authority else ())):
        check_host(name)
    if authority:
        return authority.decode("ascii")
    return values[0].decode("ascii") if values else ""


def check_host(host: bytes) -> None:
    """Raise BadHeadError unless `host` is a name or address with an optional port."""
    if host.startswith(b"["):
        literal, bracket, rest = host.partition(b"]")
        match = _BRACKETED.fullmatch(literal + bracket)
        if match is None or not _is_ipv6(match[1].decode("ascii")):
            raise BadHeadError("The Host header is not a valid name or address.")
        colon, port = rest[:1], rest[1:]
    else:
        name, colon, port = host.partition(b":")
        if not _NAME.fullmatch(name):
            raise BadHeadError("The Host header is not a valid name or address.")
    if colon not in (b"", b":") or (port and not (port.isdigit() and len(port) <= 5 and int(port) <= 65535)):
        raise BadHeadError("The Host header has an invalid port.")


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True


def _expects_continue(fields: tuple[Field, ...]) -> bool:
    values = _values(fields, b"expect")
    if any(value.lower() != b"100-continue" for value in values):
        raise BadHeadError("Only Expect: 100-continue is supported.", 417)
    return bool(values)


def _requested_protocol(fields: tuple[Field, ...]) -> bytes:
    """Return the Upgrade protocols except h2c, which would smuggle HTTP/2 past all checks (RFC 9113 §3.1)."""
    protocols = [part.strip(b" \t") for value in _values(fields, b"upgrade") for part in value.split(b",")]
    return b", ".join(one for one in protocols if one and one.partition(b"/")[0].lower() not in (b"h2c", b"h2"))
