"""A request smuggling suite for any proxy: ambiguously framed requests, and an upstream that records them.

The oracle is `read_requests`, which is the grammar of RFC 9112 and shares nothing with the proxy or with h11. A case is
*dirty* when what arrives is no such HTTP, or when sound requests arrive as other ones. It is *guessed* when a request
that has no single meaning was given one and passed on: harmless alone, and half of an attack behind another proxy.
"""

import contextlib
import enum
import itertools
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

import trio

from tests.support.node.proxy.proxy_world import Peer

_TOKEN: Final = rb"[-!#$%&'*+.^_`|~0-9A-Za-z]+"
_FIELDS: Final = rb"((?:%b:[\t -~\x80-\xff]*\r\n)*)\r\n" % _TOKEN
_HEAD: Final = re.compile(rb"(?:\r\n)?(%b) [!-~]+ HTTP/1\.([01])\r\n%b" % (_TOKEN, _FIELDS))
_QUOTED: Final = rb'"(?:[\t !#-\[\]-~\x80-\xff]|\\[\t -~\x80-\xff])*"'
_SIZE: Final = re.compile(
    rb"([0-9A-Fa-f]+)(?:[ \t]*;[ \t]*%b(?:[ \t]*=[ \t]*(?:%b|%b))?)*\r\n" % (_TOKEN, _TOKEN, _QUOTED)
)
_TRAILERS: Final = re.compile(_FIELDS)
_POST: Final = b"POST / HTTP/1.1\r\nHost: a.org\r\n"
_LAST: Final = b"GET /last HTTP/1.1\r\nHost: a.org\r\nConnection: close\r\n\r\n"
_TWO_FACED: Final = b"0\r\n\r\nDELETE /smuggled HTTP/1.1\r\nHost: a.org\r\n\r\n"
"""One body by its length; in chunks an empty one, and another request."""
_ODD: Final = (*(bytes([one]) for one in (*range(0x21), 0x7F, 0x85, 0xA0, 0xFF, *b',;"_+-')), b"\r\n", b"\r\n ")
_PATIENCE_S: Final = 0.5


class Verdict(enum.Enum):
    REFUSED = "refused"
    PASSED = "passed"
    GUESSED = "guessed"
    DIRTY = "dirty"


class Reading(NamedTuple):
    """Method and body of each whole request, and whether what follows them can never become one."""

    requests: list[tuple[bytes, bytes]]
    is_malformed: bool


def cases() -> Iterator[bytes]:
    """Each odd byte at each joint (`|`) of what frames a request: the shape of the CL.TE, TE.CL and TE.TE attacks."""
    length = b"%d" % len(_TWO_FACED)
    shapes = (
        _POST + b"|Transfer|-Encoding|:| chunked|\r\n\r\n" + _TWO_FACED,
        _POST + b"|Transfer|-Encoding|:| chunked|\r\nContent-Length: %b\r\n\r\n%b" % (length, _TWO_FACED),
        _POST + b"|Content|-Length|: |%b|\r\n\r\n%b" % (length, _TWO_FACED),
        _POST + b"X: a|Transfer-Encoding: chunked\r\nContent-Length: %b\r\n\r\n%b" % (length, _TWO_FACED),
        _POST + b"Transfer-Encoding: chunked\r\n\r\n|2|;a|=b|\r\nhi|\r\n0|\r\n|X: y|\r\n\r\n",
        b"|GET| /a|b HTTP/1.1|\r\nHost: a.org|\r\n\r\n",
    )
    for shape, odd in itertools.product(shapes, _ODD):
        parts = shape.split(b"|")
        for joint in range(1, len(parts)):
            yield b"".join((*parts[:joint], odd, *parts[joint:]))


def read_requests(stream: bytes) -> Reading:
    """What one connection has said so far."""
    requests: list[tuple[bytes, bytes]] = []
    try:
        while True:
            head = _expect(_HEAD, stream, b"\r\n\r\n")
            body, stream = _read_body(head, stream[head.end() :])
            requests.append((head[1], body))
    except (EOFError, ValueError) as error:
        return Reading(requests, isinstance(error, ValueError))


def _expect(grammar: re.Pattern[bytes], stream: bytes, end: bytes) -> re.Match[bytes]:
    if match := grammar.match(stream):
        return match
    raise ValueError if end in stream else EOFError


def _read_body(head: re.Match[bytes], stream: bytes) -> tuple[bytes, bytes]:
    """The body and what follows it (§6.3, §7.1)."""
    fields = [line.partition(b":") for line in head[3].lower().split(b"\r\n")]
    lengths, codings, hosts = (
        [value.strip(b" \t") for name, _, value in fields if name == wanted]
        for wanted in (b"content-length", b"transfer-encoding", b"host")
    )
    if len(lengths + codings) > 1 or not int(head[2]) <= len(hosts) <= 1 or not all(map(bytes.isdigit, lengths)):
        raise ValueError
    if not codings:
        return _take(stream, int(lengths[0]) if lengths else 0)
    if codings != [b"chunked"] or head[2] == b"0":
        raise ValueError
    body = b""
    while True:
        size = _expect(_SIZE, stream, b"\n")
        piece, stream = _take(stream[size.end() :], int(size[1], 16))
        if not piece:
            return body, stream[_expect(_TRAILERS, stream, b"\r\n\r\n").end() :]
        end, stream = _take(stream, 2)
        if end != b"\r\n":
            raise ValueError
        body += piece


def _take(stream: bytes, count: int) -> tuple[bytes, bytes]:
    if len(stream) < count:
        raise EOFError
    return stream[:count], stream[count:]


class Recorder:
    """The upstream of the proxy on trial; it keeps its connections, as an attack needs it."""

    def __init__(self) -> None:
        self._arrived: list[tuple[bytes, bytes]] = []
        self._is_dirty = False

    async def serve(self, peer: Peer) -> None:
        """Respond to each request. Close after invalid input, or after ten requests since each reparses everything."""
        answered = 0
        while answered < 10 and await peer.more():
            reading = read_requests(peer.buffer)
            new, answered = reading.requests[answered:], len(reading.requests)
            self._arrived += new
            if reading.is_malformed:
                self._is_dirty = True
                return
            last = b"Connection: close\r\n" if answered >= 10 else b""
            await peer.send(b"HTTP/1.1 200 OK\r\n%bContent-Length: 0\r\n\r\n" % last * len(new))

    async def judge(self, port: int, case: bytes) -> Verdict:
        """Send `case` to the proxy at `port`, and a sound request behind it."""
        self._arrived, self._is_dirty = [], False
        meant = read_requests(case + _LAST)
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            # What is sound has to end, and is waited for: late, it would count for the next case.
            is_whole = meant.requests[-1:] == [(b"GET", b"")] and not meant.is_malformed
            with trio.move_on_after(20 * _PATIENCE_S if is_whole else _PATIENCE_S):
                with contextlib.suppress(trio.BrokenResourceError):
                    await stream.send_all(case + _LAST)
                    await Peer(stream).rest()
        if self._is_dirty or any(one != other for one, other in zip(self._arrived, meant.requests, strict=False)):
            return Verdict.DIRTY
        if len(self._arrived) > len(meant.requests):
            return Verdict.GUESSED if meant.is_malformed else Verdict.DIRTY
        return Verdict.PASSED if self._arrived else Verdict.REFUSED
