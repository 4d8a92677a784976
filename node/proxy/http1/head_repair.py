"""Rewrite the heads that break a rule of HTTP but have only one meaning, so that the strict parser accepts them.

What is forwarded is always the repaired head. A doubt about where a body ends is never repaired. No I/O.
"""

import re
from typing import Final
from urllib.parse import quote

from node.proxy.errors import BadHeadError
from node.proxy.http1.header_parser import FRAMING_FIELDS, RESPONSE_LINES_MAX, TOKEN, normalize_header_name

_CAPITALIZED_BY_BROWSERS: Final = frozenset({b"DELETE", b"GET", b"HEAD", b"OPTIONS", b"POST", b"PUT"})
"""A script's other methods are sent as written, such as `patch`."""
_NOT_ASCII: Final = re.compile(rb"[\x80-\xff]+")
_CONTROL_BYTE: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_SPACES: Final = re.compile(rb" +")


def repair_request_head(raw: bytes) -> bytes:
    """Return a request's head with its method in capitals, and the UTF-8 of its target percent-encoded."""
    line, line_end, fields = raw.partition(b"\r\n")
    method, space, rest = line.partition(b" ")
    if method.upper() not in _CAPITALIZED_BY_BROWSERS:
        method = method.upper()
    try:
        rest = _NOT_ASCII.sub(lambda found: quote(found[0].decode()).encode(), rest)
    except UnicodeDecodeError:
        return raw
    return method + space + rest + line_end + fields


def repair_response_head(raw: bytes) -> bytes:
    """Return the head that a `ResponseScanner` found, as a strict server would send it. Raises BadHeadError."""
    status_line, *rest = raw.splitlines()[:-1]
    if len(rest) > RESPONSE_LINES_MAX:
        raise BadHeadError("There are too many headers.")
    status_line = _SPACES.sub(b" ", status_line)

    # An app and its framework may both have set the length.
    lines: list[bytes] = []
    for line in map(_repair_line, _unfolded(rest)):
        is_repeated_length = line.lower().startswith(b"content-length:") and line.lower() in map(bytes.lower, lines)
        if line and not is_repeated_length:
            lines.append(line)

    # The defect may have come from a visitor's input. What follows it must never pass for the next response.
    is_final = not status_line.partition(b" ")[2].startswith(b"1")
    if is_final:
        lines = [line for line in lines if not _is_invalid_connection(line)]
        lines.append(b"Connection: close")
    return b"\r\n".join((status_line, *lines, b"", b""))


def _repair_line(line: bytes) -> bytes:
    """Return a valid form of a header line; nothing to drop it, or the line itself for the strict parser to judge."""
    name, colon, value = line.partition(b":")
    bare_name = _CONTROL_BYTE.sub(b"", name).strip()
    if not colon or bare_name.lower() in FRAMING_FIELDS:
        return line

    # No HTTP client reads such a name, but a CGI server behind one could take `Content_Length` for a length.
    if not TOKEN.fullmatch(bare_name) or normalize_header_name(bare_name) in FRAMING_FIELDS:
        return b""
    return bare_name + b":" + _CONTROL_BYTE.sub(b" ", value)


def _unfolded(lines: list[bytes]) -> list[bytes]:
    """Join each line that begins with a space to the one before it."""
    joined: list[bytes] = []
    for line in lines:
        if not line.startswith((b" ", b"\t")):
            joined.append(line)
        elif joined and normalize_header_name(joined[-1].partition(b":")[0]) not in FRAMING_FIELDS:
            joined[-1] += b" " + line.strip(b" \t")
        else:
            raise BadHeadError("The status line or a framing header is folded.")
    return joined


def _is_invalid_connection(line: bytes) -> bool:
    name, _, value = line.partition(b":")
    return name.lower() == b"connection" and not all(TOKEN.fullmatch(part.strip()) for part in value.split(b","))
