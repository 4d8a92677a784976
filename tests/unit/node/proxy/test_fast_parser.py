"""Any head that the fast path accepts means the same to the slow path and to h11.

The judge is the long way itself: a head is read by both, what each would send on is compared byte for byte.
"""

import os
import random
from collections.abc import Iterator, Sequence

import h11

from node.core.ingress.client_address import Origin, origin_of
from node.proxy.http1.header_forwarding_rules import request_fields, response_fields, sane_request_id
from node.proxy.http1.header_parser import Field, parse_request_head, parse_response_head
from node.proxy.routing.route_policy import RoutePolicy, compile_policy
from node.proxy.routing.route_table import normalize_host
from node.proxy.serving.fast_parser import LINES_KEPT, PlainReader, PlainRequest, PlainResponse
from orca.model.spec.route_rules import RouteRules

LINES = (
    *(b"Host: a.org", b"host:A.ORG:81", b"Host: [::1]:8", b"HOST:\ta.org ", b"Host: a/b", b"Host:"),
    *(b"Content-Length: 5", b"Content-Length: 0", b"content-length: 007", b"Content-Length: +5", b"Content_Length: 5"),
    *(b"Transfer-Encoding: chunked", b"Transfer-Encoding: gzip", b"Transfer.Encoding: chunked", b"TE: trailers"),
    *(b"Connection: close", b"connection: Keep-Alive", b"Connection: close, X-A", b"Connection:", b"Upgrade: h2c"),
    *(b"Expect: 100-continue", b"Keep-Alive: 5", b"Proxy: x", b"Trailer: X", b"Proxy-Connection: close"),
    *(
        b"X-Forwarded-For: 6.6.6.6",
        b"X_Forwarded_Host: b",
        b"Forwarded: for=x",
        b'Forwarded: for="[::6]:1";proto=https;host=b',
        b"X-Forwarded-Proto: https",
        b"X-Request-Id: abc",
        b"X-Request-Id: <",
    ),
    *(b"Accept: */*", b"Cookie: a=b; c=d", b"X: ", b"X:y", b"X:  y\t", b" X: folded", b"X : y", b": y", b"X", b""),
    *(
        b"X: a\x00",
        b"X: a\rb",
        b"X: a\nHost: b",
        b"X: \xff\xfe",
        b"X-Request-Id: <",
        b"X\x80: a",
        b"Date: now",
        b"Server: x",
    ),
)
REQUEST_LINES = (
    *(b"GET / HTTP/1.1", b"HEAD /a?b HTTP/1.1", b"POST /x HTTP/1.1", b"DELETE /%41 HTTP/1.1", b"OPTIONS * HTTP/1.1"),
    *(b"GET / HTTP/1.0", b"GET  / HTTP/1.1", b"get / HTTP/1.1", b"GET /a#b HTTP/1.1", b"GET /a\\b HTTP/1.1"),
    *(b"GET http://c.org/ HTTP/1.1", b"CONNECT a:1 HTTP/1.1", b"GET /\xc3 HTTP/1.1", b"GET / HTTP/1.1 ", b"GET /"),
)
STATUS_LINES = (
    *(b"HTTP/1.1 200 OK", b"HTTP/1.1 204 No Content", b"HTTP/1.1 304 Not Modified", b"HTTP/1.1 404", b"HTTP/1.1 500 "),
    *(b"HTTP/1.1 100 Continue", b"HTTP/1.1 101 Switch", b"HTTP/1.0 200 OK", b"HTTP/1.1 600 X", b"HTTP/1.1  200 OK"),
    *(b"HTTP/2 200 OK", b"HTTP/1.1 20 OK", b"HTTP/1.1 200 \xe9t\xe9", b"HTTP/1.1 200 a\x01"),
)
CARES = [
    compile_policy("a", rules, None)
    for rules in (
        RouteRules(),
        RouteRules(request_headers={"cookie": "", "X-New": "1"}, response_headers={"Server": "", "Date": "never"}),
        RouteRules(request_headers={"X-Forwarded-Proto": "https", "X": "z"}, security_headers=True),
        RouteRules(response_headers={"X-Frame-Options": "DENY", "X": ""}, security_headers=True, sticky="orca"),
        RouteRules(response_headers={"x-content-type-options": ""}, security_headers=True),
    )
]
CASES = int(os.environ.get("ORCA_FUZZ_CASES", "10000"))


def _heads(firsts: Sequence[bytes], needed: bytes, rng: random.Random) -> Iterator[bytes]:
    """Near to plain ones, or the lane would take none: mostly one of the four `firsts`, and with the `needed` line."""
    for _ in range(CASES):
        lines = rng.choices(LINES, k=rng.randrange(5)) + [needed] * (rng.random() < 0.8)
        rng.shuffle(lines)
        head = b"\r\n".join([rng.choice(rng.choice((firsts, firsts[:4]))), *lines])
        for _ in range(rng.choice((0, 0, 1, 2))):
            at = rng.randrange(len(head) + 1)
            head = head[:at] + rng.randbytes(rng.randrange(3)) + head[at + 1 :]
        if b"\r\n\r\n" not in head + b"\r\n":
            yield head


def _origin(fields: Sequence[Field]) -> Origin:
    """Behind a balancer, where what a request says about that counts."""
    return origin_of(fields, "9.9.9.9", b"http", "9.9.9.9".__eq__)


def _sent_the_long_way(raw: bytes, request_id: bytes, care: RoutePolicy | None) -> bytes:
    """What `heads`, `forwarding` and h11 make of a request."""
    judge = h11.Connection(h11.SERVER)
    judge.receive_data(raw)
    judge.next_event()
    head = parse_request_head(raw)
    fields = request_fields(head, _origin(head.fields), request_id=request_id, prefix="", host="")
    if care is not None and care.request_changes is not None:
        fields = care.request_changes.apply(fields)
    return h11.Connection(h11.CLIENT).send(h11.Request(method=head.method, target=head.target, headers=fields)) or b""


def _sent_in_the_lane(request: PlainRequest, request_id: bytes, care: RoutePolicy | None) -> bytes:
    request.request_id = request_id
    head = request.forwarded_bytes(b"\r\n".join(map(b": ".join, _origin(request.hearsay).fields(request.host_line))))
    changes = None if care is None else care.request_changes
    return head if changes is None else changes.apply_to_head(head)


READER = PlainReader(100, 8192)


def test_fuzzed_requests_on_the_fast_path_match_the_slow_path() -> None:
    rng, taken = random.Random(1), 0
    for head in _heads(REQUEST_LINES, b"Host: a.org", rng):
        if (request := READER.read_request(head)) is not None:
            taken += 1
            _compare_request(head, request, rng.choice(CARES))
    assert taken > CASES / 20


def _compare_request(head: bytes, request: PlainRequest, care: RoutePolicy | None) -> None:
    raw = head + b"\r\n\r\n"
    long = parse_request_head(raw)
    assert (request.method, request.target, request.length) == (long.method, long.target, long.length)
    assert (request.host, request.path) == (normalize_host(long.host), long.path)
    assert request.is_last == (not long.wants_keep_alive)
    assert request.request_id == sane_request_id(long)
    assert not long.upgrade
    assert not long.expects_continue
    assert _sent_in_the_lane(request, b"r-1", care) == _sent_the_long_way(raw, b"r-1", care)


def test_fuzzed_responses_on_the_fast_path_match_the_slow_path() -> None:
    rng, taken = random.Random(2), 0
    for head in _heads(STATUS_LINES, b"Content-Length: 5", rng):
        method = rng.choice((b"GET", b"HEAD"))
        if (answer := READER.read_response(head, method)) is not None:
            taken += 1
            _compare_answer(head, method, answer, rng.choice(CARES))
    assert taken > CASES / 20


def _compare_answer(head: bytes, method: bytes, answer: PlainResponse, care: RoutePolicy | None) -> None:
    is_head = method == b"HEAD"
    raw = head + b"\r\n\r\n"
    long = parse_response_head(raw, method)
    assert (answer.status, answer.framing, answer.length) == (long.status, long.framing, long.length)
    assert answer.is_last == (not long.is_keep_alive)
    asked = parse_request_head(method + b" / HTTP/1.1\r\nHost: a\r\n\r\n")
    judge = h11.Connection(h11.SERVER)
    judge.receive_data(method + b" / HTTP/1.1\r\nHost: a\r\n\r\n")
    judge.next_event()
    whole = response_fields(long, asked, request_id=b"r")
    lines = answer.lines if answer.has_request_id else [*answer.lines, b"X-Request-Id: r"]
    if care is not None:
        whole, lines = care.response_fields(whole, is_secure=is_head), care.response_lines(lines, is_secure=is_head)
    sent = h11.Response(status_code=long.status, headers=whole, reason=long.reason)
    assert sorted(b"\r\n".join([*lines, b"\r\n"]).split(b"\r\n")) == sorted((judge.send(sent) or b"").split(b"\r\n"))


def test_common_heads_take_the_fast_path() -> None:
    reader = PlainReader(100, 8192)
    head = b"GET /a?b=c HTTP/1.1\r\nHost: Web.Example:80\r\nAccept: */*\r\nCookie: a=b\r\nConnection: keep-alive"
    for _ in range(2):
        request = reader.read_request(head)
        assert request is not None
        assert (request.host, request.path, request.lines) == ("web.example", "/a", [b"Accept: */*", b"Cookie: a=b"])
    answer = reader.read_response(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nConnection: keep-alive", b"GET")
    assert answer is not None
    assert answer.length == 3
    assert not answer.is_last


def test_parse_cache_stays_bounded_and_correct() -> None:
    reader = PlainReader(100, 8192)
    for number in range(3 * LINES_KEPT):
        request = reader.read_request(b"GET / HTTP/1.1\r\nHost: a\r\nX: %d" % number)
        assert request is not None
        assert request.lines == [b"X: %d" % number]
