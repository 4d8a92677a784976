"""Fast parsing and serialization of plain HTTP messages, bypassing h11. Never blocks.

Most requests arrive in one read with no body or special headers, and most responses are short and complete. These take
a tenth of the time here. Anything else returns None and goes to h11. Tests check that both agree.
"""

import re
from typing import Final

type RawHeaders = list[tuple[bytes, bytes]]

BODILESS_STATUSES: Final = frozenset({204, 304})
BYTES_MAX: Final = 8 * 1024
_HEADERS_MAX: Final = 64
_HEAD: Final = re.compile(
    rb"(GET|HEAD|OPTIONS|DELETE) (/[!-~]*) HTTP/1\.1\r\n"
    rb"((?:[!#$%&'*+.^_`|~0-9A-Za-z-]+: [!-~](?:[ -~]*[!-~])?\r\n)+)\r\n"
)
_NOT_PLAIN: Final = frozenset(
    (b"connection", b"content-length", b"expect", b"transfer-encoding", b"upgrade", b"te", b"trailer", b"keep-alive")
)
_NAME: Final = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_VALUE: Final = re.compile(rb"[!-~](?:[\t -~]*[!-~])?")


def parse_request(data: bytes) -> tuple[bytes, bytes, RawHeaders] | None:
    """Return the method, target and lower-cased headers if `data` is exactly one plain request, else None."""
    if len(data) > BYTES_MAX:
        return None
    match = _HEAD.fullmatch(data)
    if match is None:
        return None
    headers: RawHeaders = []
    hosts = 0
    for line in match[3].split(b"\r\n")[:-1]:
        name, _, value = line.partition(b": ")
        name = name.lower()
        if name in _NOT_PLAIN:
            return None
        hosts += name == b"host"
        headers.append((name, value))
    if hosts != 1 or len(headers) > _HEADERS_MAX:
        return None
    return match[1], match[2], headers


def compose_response(
    status: int, headers: RawHeaders, body: bytes, *, is_head: bool, length: int | None = None
) -> bytes | None:
    """Serialize a complete keep-alive response, or return None if it needs h11.

    Content-Length is `length`, or else the size of the body. With `is_head`, the body is left out.
    """
    if not 200 <= status <= 599:
        return None
    is_bodiless = status in BODILESS_STATUSES
    lines = [b"HTTP/1.1 %d \r\n" % status]
    for name, value in headers:
        is_valid = _NAME.fullmatch(name) is not None and _VALUE.fullmatch(value) is not None
        if not is_valid or name.lower() in _NOT_PLAIN:
            return None
        lines.append(b"%b: %b\r\n" % (name, value))
    if length is None:
        length = len(body)
    lines.append(b"\r\n" if is_bodiless else b"content-length: %d\r\n\r\n" % length)
    if not (is_head or is_bodiless):
        lines.append(body)
    return b"".join(lines)
