"""The fast HTTP parser agrees with h11 on everything that it accepts."""

import h11
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.http.fast_parser import BYTES_MAX, RawHeaders, compose_response, parse_request

GET = b"GET / HTTP/1.1\r\nhost: a\r\n"


def read_with_h11(data: bytes) -> tuple[bytes, bytes, RawHeaders] | None:
    """The same from h11: one request without a body and nothing after it; None for all else."""
    http = h11.Connection(h11.SERVER)
    try:
        http.receive_data(data)
        request, end = http.next_event(), http.next_event()
    except h11.RemoteProtocolError:
        return None
    is_whole = isinstance(request, h11.Request) and isinstance(end, h11.EndOfMessage) and not http.trailing_data[0]
    if not is_whole or not isinstance(request, h11.Request):
        return None
    return request.method, request.target, list(request.headers)


@pytest.mark.parametrize(
    "data",
    [
        GET + b"\r\n",
        b"HEAD /a%20b?c=d&e HTTP/1.1\r\nHost: a:80\r\nX-Two: a b\r\nX-Two: c\r\nCookie: a=b; c\r\n\r\n",
        b"DELETE /x HTTP/1.1\r\nHOST: [::1]:8080\r\nAccept: */*\r\n\r\n",
    ],
)
def test_plain_request_parses_like_h11(data: bytes) -> None:
    assert parse_request(data) is not None
    assert parse_request(data) == read_with_h11(data)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        GET,
        GET + b"\r\n" + GET + b"\r\n",
        GET + b"\r\nx",
        b"\r\n" + GET + b"\r\n",
        b"GET / HTTP/1.0\r\nhost: a\r\n\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        b"POST / HTTP/1.1\r\nhost: a\r\n\r\n",
        b"get / HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET * HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET http://a/ HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET /a b HTTP/1.1\r\nhost: a\r\n\r\n",
        b"GET /\xc3\xa9 HTTP/1.1\r\nhost: a\r\n\r\n",
        GET + b"host: b\r\n\r\n",
        GET + b"content-length: 0\r\n\r\n",
        GET + b"Transfer-Encoding: chunked\r\n\r\n",
        GET + b"connection: close\r\n\r\n",
        GET + b"Connection: upgrade\r\nupgrade: websocket\r\n\r\n",
        GET + b"expect: 100-continue\r\n\r\n",
        GET + b"x : a\r\n\r\n",
        GET + b"x:a\r\n\r\n",
        GET + b"x: \r\n\r\n",
        GET + b"x: a \r\n\r\n",
        GET + b"x: a\r\n b\r\n\r\n",
        GET + b"x: a\n\r\n",
        GET + b"x: a\rb\r\n\r\n",
        GET + b"x: a\0b\r\n\r\n",
        GET + b"x: \xff\r\n\r\n",
        GET + b"\r\n\r\n",
        GET.replace(b"\r", b"") + b"\n",
        GET + b"x: " + b"a" * BYTES_MAX + b"\r\n\r\n",
        GET + b"x: a\r\n" * 64 + b"\r\n",
    ],
)
def test_unusual_request_is_left_to_h11(data: bytes) -> None:
    assert parse_request(data) is None


LINES = [b"GET", b"HEAD", b"POST", b" ", b"/", b"/a?b", b" HTTP/1.1", b" HTTP/1.0", b"\r\n", b"\n", b"\r", b"\r\n\r\n"]
FIELDS = [
    b"host",
    b": ",
    b":",
    b"a",
    b"x-y",
    b"Content-Length",
    b"0",
    b"3",
    b"connection",
    b"close",
    b"\t",
    b"\0",
    b"\xff",
]
PIECES = st.sampled_from([*LINES, *FIELDS, GET, b","])


@given(st.lists(PIECES, max_size=14), st.booleans())
def test_fast_parser_never_disagrees_with_h11(pieces: list[bytes], is_begun: bool) -> None:
    data = (GET if is_begun else b"") + b"".join(pieces)
    for whole in (data, data + b"\r\n\r\n", data + b": v\r\n\r\n"):
        found = parse_request(whole)
        assert found is None or found == read_with_h11(whole)


NAMES = st.from_regex(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,12}", fullmatch=True)
VALUES = st.text("ab Z~!,;=", max_size=12)


@given(st.lists(st.tuples(NAMES, VALUES), max_size=5))
def test_lines_of_any_proper_fields_are_read_as_h11_reads_them(fields: list[tuple[str, str]]) -> None:
    data = GET + "".join(f"{name}: {value}\r\n" for name, value in fields).encode() + b"\r\n"
    found = parse_request(data)
    assert found is None or found == read_with_h11(data)


def written_by_h11(status: int, headers: RawHeaders, body: bytes, method: bytes) -> bytes:
    http = h11.Connection(h11.SERVER)
    http.receive_data(method + b" / HTTP/1.1\r\nhost: a\r\n\r\n")
    http.next_event()
    http.next_event()
    has_body = status not in (204, 304)
    headers = [*headers, *([(b"content-length", str(len(body)).encode())] if has_body else [])]
    data = http.send(h11.Response(status_code=status, headers=headers)) or b""
    if method != b"HEAD" and has_body:
        data += http.send(h11.Data(data=body)) or b""
    data += http.send(h11.EndOfMessage()) or b""
    assert (http.our_state, http.their_state) == (h11.DONE, h11.DONE)
    return data


@pytest.mark.parametrize("method", [b"GET", b"HEAD"])
@pytest.mark.parametrize("status", [200, 201, 204, 301, 304, 404, 500, 599])
@pytest.mark.parametrize("body", [b"", b"hello", bytes(range(256))])
def test_plain_response_is_written_as_h11_writes_it(method: bytes, status: int, body: bytes) -> None:
    headers = [(b"content-type", b"text/plain; charset=utf-8"), (b"x-two", b"a\tb"), (b"x-two", b"c")]
    composed = compose_response(status, headers, body, is_head=method == b"HEAD")
    assert composed == written_by_h11(status, headers, body, method)


@pytest.mark.parametrize(
    ("status", "header"),
    [
        (101, (b"x", b"a")),
        (600, (b"x", b"a")),
        (200, (b"connection", b"close")),
        (200, (b"Transfer-Encoding", b"chunked")),
        (200, (b"content-length", b"1")),
        (200, (b"x", b"a\r\nset-cookie: b")),
        (200, (b"x", b"a\n")),
        (200, (b"x\n", b"a")),
        (200, (b"x y", b"a")),
        (200, (b"x", b"")),
        (200, (b"x", b"\xff")),
    ],
)
def test_response_that_is_unusual_is_left_to_h11(status: int, header: tuple[bytes, bytes]) -> None:
    assert compose_response(status, [header], b"", is_head=False) is None
