"""The ingress passes what browsers send and sloppy apps reply wherever Caddy does, unless the framing is ambiguous."""

import contextlib
import shutil

import h11
import pytest
import structlog
import trio

from tests.support.node.proxy.proxy_world import OK, Peer, proxy_world
from tests.support.reverse_proxies import running_proxy

pytestmark = pytest.mark.skipif(not shutil.which("caddy"), reason="needs caddy")


def get(target=b"/", *lines, method=b"GET", host=b"a.org"):
    return b"\r\n".join((b"%b %b HTTP/1.1" % (method, target), b"Host: " + host, *lines, b"Connection: close\r\n\r\n"))


def reply(*lines, status_line=b"HTTP/1.1 200 OK", body=b"ok"):
    return b"\r\n".join((status_line, *lines, b"", body))


LENGTH, CHUNKED, CHUNKS = b"Content-Length: 2", b"Transfer-Encoding: chunked", b"2\r\nok\r\n0\r\n\r\n"
REQUESTS = {
    "punctuation in the path": get(b"/a|b^[c]/;d=e,f@g"),
    "punctuation in the query": get(b'/?a={"b":[1]}|`^\\&c=100%'),
    "UTF-8 in the query": get("/?q=größe".encode()),
    "UTF-8 in the path": get("/größe".encode()),
    "empty segments": get(b"//a//b/"),
    "an encoded slash": get(b"/a%2Fb"),
    "a long query": get(b"/?q=" + b"a" * 30_000),
    "many cookies": get(b"/", b"Cookie: " + b"; ".join(b"c%d=%b" % (number, b"v" * 4000) for number in range(14))),
    "UTF-8 in a cookie": get(b"/", "Cookie: name=Zoë".encode()),
    "an empty header": get(b"/", b"X-Empty:"),
    "an underscore in a name": get(b"/", b"api_key: 1"),
    "a method in lower case": get(method=b"patch"),
    "a method of WebDAV": get(method=b"PROPFIND"),
    "a host with a final dot": get(host=b"a.org."),
    "a host with an underscore": get(host=b"_my_app.a.org"),
}
RESPONSES = {
    "a folded line": reply(b"Content-Security-Policy: a;", b" b", LENGTH),
    "bare line feeds": b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
    "no reason": reply(LENGTH, status_line=b"HTTP/1.1 200"),
    "two spaces in the status line": reply(LENGTH, status_line=b"HTTP/1.1  200 OK"),
    "a status above 599": reply(LENGTH, status_line=b"HTTP/1.1 999 Denied"),
    "HTTP/1.0 without a length": reply(status_line=b"HTTP/1.0 200 OK"),
    "the same length twice": reply(LENGTH, LENGTH),
    "a space before the colon": reply(b"X-Frame-Options : DENY", LENGTH),
    "a space in a name": reply(b"Last Modified: today", LENGTH),
    "punctuation in a name": reply(b"X-Items[0]: a", LENGTH),
    "an empty name": reply(b": a", LENGTH),
    "a line without a colon": reply(b"Warning", LENGTH),
    "an underscore for a dash": reply(b"Content_Length: 7", LENGTH),
    "UTF-8 in a value": reply('Content-Disposition: attachment; filename="größe.txt"'.encode(), LENGTH),
    "a control byte in a value": reply(b"X-Debug: \x1b[0m", LENGTH),
    "a space in Connection": reply(b"Connection: keep alive", LENGTH),
    "many headers": reply(*(b"X-Debug-%d: a" % number for number in range(500)), LENGTH),
    "a large header": reply(b"X-Cache-Tags: " + b"a" * 100_000, LENGTH),
    "more body than its length": reply(LENGTH, body=b"ok\n"),
    "a space after the size of a chunk": reply(CHUNKED, body=b"2  \r\nok\r\n0\r\n\r\n"),
    "chunked twice": reply(CHUNKED, CHUNKED, body=CHUNKS),
    "the coding identity": reply(b"Transfer-Encoding: identity", LENGTH),
    "an empty line before the head": b"\r\n" + reply(LENGTH),
}
AMBIGUOUS = {
    "two lengths": reply(LENGTH, b"Content-Length: 3"),
    "a length and chunks": reply(LENGTH, CHUNKED, body=CHUNKS),
    "a space before the colon of a length": reply(b"Content-Length : 2"),
    "a folded length": reply(b"Content-Length:", b" 2"),
}


async def body_of(port, request):
    """Return the body of the response, as a strict client reads it; None if it cannot."""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(request)
        client, body = h11.Connection(h11.CLIENT, max_incomplete_event_size=2**20), b""
        client.send(h11.Request(method="GET", target="/", headers=[("Host", "a.org")]))
        with contextlib.suppress(h11.RemoteProtocolError, trio.BrokenResourceError):
            client.receive_data(await Peer(stream).rest())
            client.receive_data(b"")
            while not isinstance(event := client.next_event(), h11.EndOfMessage):
                body += getattr(event, "data", b"")
            return body
    return None


async def serve_named_response(peer):
    """Reply with the response that the request names, and close the connection, as a sloppy server would."""
    name = (await peer.head()).partition(b"X-Case: ")[2].partition(b"\r\n")[0].decode()
    await peer.send((RESPONSES | AMBIGUOUS).get(name, OK.replace(b"\r\n", b"\r\nConnection: close\r\n", 1)))


async def test_what_caddy_passes_is_passed():
    cases = REQUESTS | {name: get(b"/", b"X-Case: " + name.encode()) for name in RESPONSES}
    async with proxy_world() as world:
        upstream = await world.serve_by(serve_named_response)
        with running_proxy("caddy", upstream.port) as port:
            by_caddy = [name for name, request in cases.items() if await body_of(port, request) == b"ok"]
        rejected = [name for name in by_caddy if await body_of(world.port, cases[name]) != b"ok"]
    assert len(by_caddy) > len(cases) / 2
    assert not rejected, "; ".join(rejected)


async def switch_and_echo(peer):
    """Switch protocols before or after the body, as the path says. Then send the body, and echo one more word."""
    server = h11.Connection(h11.SERVER)
    server.receive_data(await peer.head())
    request = server.next_event()
    switch = b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: %b\r\n\r\n" % dict(request.headers)[b"upgrade"]
    if request.target == b"/early":
        await peer.send(switch)

    body = b""
    while not isinstance(event := server.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            server.receive_data(await peer.exactly(1))
        else:
            body += event.data
    if request.target != b"/early":
        await peer.send(switch)
    await peer.send(body + await peer.exactly(4))


async def echo_after_upgrade(port, method, target, framing, first, rest):
    """Send `first` with the head and the `rest` of the body later. Return what arrives in the new protocol."""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        client = Peer(stream)
        lines = (b"Host: a.org", b"Connection: upgrade", b"Upgrade: tailscale-control-protocol", *framing)
        await client.send(b"\r\n".join((b"%b %b HTTP/1.1" % (method, target), *lines, b"", first)))
        if target != b"/early":
            await trio.sleep(0.02)
            await client.send(rest)
        assert (await client.head()).startswith(b"HTTP/1.1 101 ")
        await client.send((rest if target == b"/early" else b"") + b"ping")
        return await client.until(b"ping")


@pytest.mark.parametrize("method", [b"POST", b"GET", b"PUT"])
async def test_request_of_any_method_and_with_any_body_may_switch_protocols(method):
    bodies = [
        ((), b"", b"", b"ping"),
        ((b"Content-Length: 0",), b"", b"", b"ping"),
        ((LENGTH,), b"ok", b"", b"okping"),
        ((LENGTH,), b"o", b"k", b"okping"),
        ((CHUNKED,), CHUNKS, b"", b"okping"),
        ((CHUNKED,), CHUNKS[:4], CHUNKS[4:], b"okping"),
    ]
    async with proxy_world() as world:
        upstream = await world.serve_by(switch_and_echo)
        with running_proxy("caddy", upstream.port) as caddy_port:
            for *request, expected in bodies:
                assert await echo_after_upgrade(caddy_port, method, b"/late", *request) == expected
                assert await echo_after_upgrade(world.port, method, b"/late", *request) == expected
                assert await echo_after_upgrade(world.port, method, b"/early", *request) == expected


@pytest.mark.parametrize("name", AMBIGUOUS)
async def test_ambiguous_response_is_rejected_with_its_reason(name):
    async with proxy_world() as world:
        await world.serve_by(serve_named_response)
        with structlog.testing.capture_logs() as logs:
            pages = [await world.ask(get(b"/", b"X-Case: " + name.encode())) for _ in range(2)]
    assert all(page.startswith(b"HTTP/1.1 502 ") and b"invalid response" in page for page in pages), pages
    (warning,) = logs
    assert (warning["service"], warning["reason"].encode() in pages[0]) == ("default/web", True)
