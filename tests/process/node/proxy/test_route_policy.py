"""Route policies (limits, authentication, headers, redirects, compression) over real connections."""

import base64
import contextlib
import gzip
import ssl
import zlib
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from node.core.host.tls_key_loading import load_chain
from node.proxy.access.basic_auth import matches
from node.proxy.routing.route_policy import cookie_of
from orca.errors import NotAvailableError
from orca.model.ids import ServiceId
from orca.model.spec.route_rules import AskSpec, RateSpec, RedirectSpec, RouteRules
from orca.model.spec.service import RouteSpec
from orca.model.units import Bytes
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import OK, Peer, World, length_of, proxy_world, simple, until

ADA = b"ada:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"
GET = b"GET /%b HTTP/1.1\r\nHost: a\r\n%bConnection: close\r\n\r\n"


def asks(path: bytes = b"", *lines: bytes) -> bytes:
    return GET % (path, b"".join(line + b"\r\n" for line in lines))


async def status_of(world: World, path: bytes = b"", *lines: bytes) -> int:
    return int((await world.ask(asks(path, *lines))).split(b" ")[1])


async def world_with(world: World, rules: RouteRules, routes: Sequence[RouteSpec] = (RouteSpec(),)) -> None:
    upstream = await world.upstream()
    world.route(upstream.target, rules=rules, routes=routes)


async def test_rate_limited_client_gets_retry_after() -> None:
    async with proxy_world() as world:
        await world_with(world, RouteRules(rate=RateSpec(requests=2, per_s=100.0)))
        assert [await status_of(world) for _ in range(3)] == [200, 200, 429]
        answer = await world.ask(asks())
        assert b"\r\nRetry-After: 50\r\n" in answer


async def test_rate_limit_applies_to_the_client_behind_a_trusted_proxy() -> None:
    async with proxy_world(trusted_networks=["127.0.0.1/32"]) as world:
        await world_with(world, RouteRules(rate=RateSpec(requests=1, per_s=100.0), deny=("198.51.100.0/24",)))
        for client, status in ((b"192.0.2.1", 200), (b"192.0.2.1", 429), (b"192.0.2.2", 200), (b"198.51.100.7", 403)):
            # What the client wrote itself stands further left, and counts for nothing.
            assert await status_of(world, b"", b"X-Forwarded-For: 203.0.113.1, " + client) == status


async def test_addresses_are_allowed_or_denied() -> None:
    async with proxy_world() as world:
        for rules, status in (
            (RouteRules(allow=("127.0.0.0/8",)), 200),
            (RouteRules(allow=("10.0.0.0/8",)), 403),
            (RouteRules(allow=("127.0.0.0/8",), deny=("127.0.0.1",)), 403),
        ):
            await world_with(world, rules)
            assert await status_of(world) == status


async def test_oversized_body_is_rejected_whether_declared_or_not() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(upstream.target, rules=RouteRules(body_bytes_max=Bytes(4)))
        post = b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n"
        assert (await world.ask(post + b"Content-Length: 4\r\n\r\nabcd")).startswith(b"HTTP/1.1 200")
        assert (await world.ask(post + b"Content-Length: 5\r\n\r\nabcde")).startswith(b"HTTP/1.1 413")
        chunked = post + b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"
        assert (await world.ask(chunked)).startswith(b"HTTP/1.1 413")
        assert upstream.received.count(b"POST") == 1


async def test_concurrent_requests_per_client_are_limited() -> None:
    async def never(peer: Peer) -> None:
        await peer.head()
        await peer.rest()

    async with proxy_world() as world:
        upstream = await world.upstream(never)
        world.route(upstream.target, rules=RouteRules(client_max=1))
        first = await world.client()
        await first.send(asks())
        await until(lambda: bool(upstream.received))
        assert await status_of(world) == 429
        first.reset()
        await world_with(world, RouteRules(client_max=1))
        while await status_of(world) == 429:
            pass  # until the proxy has seen that the first one left


async def test_basic_auth_is_checked_against_a_secret() -> None:
    assert matches(b"secret", ADA.partition(b":")[2].decode())
    secrets = {"users": ADA + b"\neve:plain\n"}

    async def read(service: ServiceId, name: str) -> bytes:
        if name not in secrets:
            raise NotAvailableError("gone")
        return secrets[name]

    def proof(text: bytes) -> bytes:
        return b"Authorization: Basic " + base64.b64encode(text)

    async with proxy_world() as world:
        world.proxy.set_secret_reader(read)
        await world_with(world, RouteRules(users="users"))
        assert b'\r\nWWW-Authenticate: Basic realm="restricted"' in await world.ask(asks())
        assert await status_of(world, b"", proof(b"ada:secret")) == 200
        assert await status_of(world, b"", proof(b"ada:secret")) == 200
        for wrong in (b"ada:wrong", b"bob:secret", b"eve:plain", b":", b"ada"):
            assert await status_of(world, b"", proof(wrong)) == 401
        for _ in range(10):
            last = await status_of(world, b"", proof(b"ada:guess"))
        assert last == 429, "who tries a list is slowed down"
        secrets.clear()
        assert await status_of(world, b"", proof(b"ada:secret")) == 503, "what cannot be checked is no proof"


async def test_forward_auth_service_allows_or_answers_requests() -> None:
    seen: list[bytes] = []

    async def authorize(peer: Peer) -> None:
        while head := await peer.head():
            seen.append(head)
            if b"let-me-in" in head:
                await peer.send(b"HTTP/1.1 204 No Content\r\nX-User: ada\r\nX-Other: no\r\n\r\n")
            else:
                await peer.send(
                    b"HTTP/1.1 302 Found\r\nLocation: https://login.example/\r\nSet-Cookie: a=1\r\n"
                    b"Content-Type: text/plain\r\nContent-Length: 5\r\n\r\nlogin"
                )

    async with proxy_world() as world:
        asked = await world.upstream(authorize, "judge")
        upstream = await world.upstream()
        ask = AskSpec(url=f"http://127.0.0.1:{asked.port}/verify?for=web", headers=("x-user",))
        world.route(upstream.target, rules=RouteRules(ask=ask))
        refused = await world.ask(asks(b"private?x=1"))
        assert refused.startswith(b"HTTP/1.1 302 ")
        assert b"\r\nLocation: https://login.example/\r\n" in refused.replace(b"location", b"Location")
        assert refused.endswith(b"\r\n\r\nlogin")
        assert upstream.received == b""
        assert seen[0].startswith(b"GET /verify?for=web HTTP/1.1\r\n")
        assert b"\r\nX-Forwarded-Uri: /private?x=1\r\n" in seen[0]
        assert await status_of(world, b"", b"Cookie: let-me-in", b"X-User: eve") == 200
        assert b"eve" not in upstream.received
        assert b"ada" in upstream.received
        assert b"X-Other" not in upstream.received
        gone = AskSpec(url="http://127.0.0.1:1/")
        world.route(upstream.target, rules=RouteRules(ask=gone))
        assert await status_of(world) == 503


async def test_https_forward_auth_requires_a_trusted_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = TestAuthority()
    (tmp_path / "ca.pem").write_bytes(authority.pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_chain(context, authority.chain("127.0.0.1"))
    seen: list[bytes] = []

    async def authorize(bare: trio.SocketStream) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            async with trio.SSLStream(bare, context, server_side=True) as stream:
                while head := await stream.receive_some():
                    seen.append(bytes(head))
                    await stream.send_all(b"HTTP/1.1 204 No Content\r\n\r\n")

    async with proxy_world() as world:
        upstream = await world.upstream()
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        world.nursery.start_soon(trio.serve_listeners, authorize, [listener])
        port = listener.socket.getsockname()[1]
        world.route(upstream.target, rules=RouteRules(ask=AskSpec(url=f"https://127.0.0.1:{port}/verify")))
        assert await status_of(world) == 200
        assert seen[0].startswith(b"GET /verify HTTP/1.1\r\n")
        world.route(upstream.target, rules=RouteRules(ask=AskSpec(url=f"https://localhost:{port}/verify")))
        assert await status_of(world) == 503, "the certificate is for another name"
        assert len(seen) == 1


async def test_sticky_cookie_keeps_the_replica_and_fails_over_when_it_is_gone() -> None:
    async with proxy_world() as world:
        replicas = [await world.upstream(simple, f"alloc-{number}") for number in range(8)]
        rules = RouteRules(sticky="orca")
        world.route(*(replica.target for replica in replicas), rules=rules)
        answer = await world.ask(asks())
        cookie = answer.partition(b"\r\nSet-Cookie: ")[2].partition(b";")[0]
        [chosen] = [replica for replica in replicas if replica.received]
        assert cookie == b"orca=" + cookie_of(chosen.name)
        for _ in range(5):
            assert b"Set-Cookie" not in await world.ask(asks(b"again", b"Cookie: x=y; " + cookie))
        assert chosen.received.count(b"/again") == 5
        world.route(*(replica.target for replica in replicas if replica is not chosen), rules=rules)
        assert b"\r\nSet-Cookie: orca=" in await world.ask(asks(b"", b"Cookie: " + cookie))


async def test_headers_are_set_removed_and_added_where_they_are_missing() -> None:
    async def serve(peer: Peer) -> None:
        while await peer.head():
            await peer.send(b"HTTP/1.1 200 OK\r\nServer: old/1\r\nX-Frame-Options: DENY\r\nContent-Length: 0\r\n\r\n")

    async with proxy_world() as world:
        upstream = await world.upstream(serve)
        rules = RouteRules(
            request_headers={"X-Env": "live", "X-Debug": ""},
            response_headers={"server": "", "X-Served": "here"},
            security_headers=True,
        )
        world.route(upstream.target, rules=rules)
        answer = await world.ask(asks(b"", b"x-debug: 1", b"X-Env: mine"))
        assert upstream.received.count(b"X-Env") == 1
        assert b"X-Env: live" in upstream.received
        assert b"debug" not in upstream.received.lower()
        assert b"Server" not in answer
        assert answer.count(b"X-Frame-Options") == 1
        assert b"\r\nX-Content-Type-Options: nosniff\r\n" in answer
        assert b"\r\nX-Served: here\r\n" in answer
        assert b"Strict-Transport-Security" not in answer, "in the clear it means nothing"


async def test_route_has_its_own_response_timeout() -> None:
    async def never(peer: Peer) -> None:
        await peer.head()
        await peer.rest()

    async with proxy_world() as world:
        upstream = await world.upstream(never)
        slow = RouteSpec(path="/fast", rules=RouteRules(timeout_s=0.05))
        world.route(upstream.target, routes=[RouteSpec(), slow])
        assert await status_of(world, b"fast") == 504


@pytest.mark.parametrize(
    ("route", "path", "location", "status"),
    [
        (RedirectSpec(to="https://example.com"), b"a/b?c=d", b"https://example.com/a/b?c=d", 308),
        (RedirectSpec(to="https://e.com/new", keeps_path=False, is_permanent=False), b"a", b"https://e.com/new", 307),
    ],
)
async def test_redirect_route_returns_its_location(
    route: RedirectSpec, path: bytes, location: bytes, status: int
) -> None:
    async with proxy_world() as world:
        world.route(routes=[RouteSpec(redirect=route)])
        answer = await world.ask(asks(path))
        assert answer.startswith(b"HTTP/1.1 %d " % status)
        assert b"\r\nLocation: %b\r\n" % location in answer


async def test_methods_and_headers_choose_between_routes_of_one_path() -> None:
    async def name(peer: Peer) -> None:
        while head := await peer.head():
            await peer.exactly(length_of(head))
            await peer.send(OK.replace(b"ok", b"80" if b"Host" in head else b"??"))

    async with proxy_world() as world:
        upstream = await world.upstream(name)
        routes = [
            RouteSpec(path="/api"),
            RouteSpec(path="/api/v2", headers={"x-team": ""}, redirect=RedirectSpec(to="https://team.example")),
            RouteSpec(path="/api/v2", methods=("DELETE",), redirect=RedirectSpec(to="https://delete.example")),
        ]
        world.route(upstream.target, routes=routes)
        assert await status_of(world, b"api/v2") == 200, "without the conditions the next shorter path has it"
        assert b"https://team.example" in await world.ask(asks(b"api/v2/x", b"X-Team: blue"))
        assert b"https://delete.example" in await world.ask(asks(b"api/v2").replace(b"GET", b"DELETE"))
        assert await status_of(world, b"other") == 404


async def test_path_is_replaced() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(upstream.target, routes=[RouteSpec(path="/old", strip_path=True, new_path="/new/place")])
        for path in (b"old", b"old?x=1", b"old/a?x=1"):
            await world.ask(asks(path))
        asked = [line.split(b" ")[1] for line in upstream.received.split(b"\r\n") if line.startswith(b"GET ")]
        assert asked == [b"/new/place", b"/new/place?x=1", b"/new/place/a?x=1"]


async def test_text_is_compressed_on_request_and_flushed_per_chunk() -> None:
    text = b"all work and no play " * 100

    async def serve(peer: Peer) -> None:
        while head := await peer.head():
            kind = b"image/png" if b"GET /png" in head else b"text/html; charset=utf-8"
            start = b'HTTP/1.1 200 OK\r\nETag: "1"\r\nContent-Type: ' + kind
            if b"GET /slow" in head:
                await peer.send(start + b"\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
                await go_on.wait()
                await peer.send(b"4\r\nlast\r\n0\r\n\r\n")
            else:
                await peer.send(start + b"\r\nContent-Length: %d\r\n\r\n" % len(text) + text)

    go_on = trio.Event()
    async with proxy_world() as world:
        upstream = await world.upstream(serve)
        world.route(upstream.target, rules=RouteRules(compress=True))
        head, _, body = (await world.ask(asks(b"", b"Accept-Encoding: br, gzip;q=0.8"))).partition(b"\r\n\r\n")
        assert b'\r\nETag: W/"1"\r\n' in head
        assert b"\r\nVary: Accept-Encoding\r\n" in head
        assert b"Content-Length" not in head
        assert gzip.decompress(joined(body)) == text
        for path, encoding in ((b"png", b"gzip"), (b"", b"gzip;q=0"), (b"", b"br")):
            plain = await world.ask(asks(path, b"Accept-Encoding: " + encoding))
            assert b"Content-Encoding" not in plain
            assert plain.endswith(text)
        client = await world.client()
        await client.send(asks(b"slow", b"Accept-Encoding: gzip"))
        await client.head()
        reader = zlib.decompressobj(31)
        seen = b""
        while not seen:  # the head of gzip may come alone
            seen = reader.decompress(await _chunk(client))
        assert seen == b"first"
        go_on.set()
        assert reader.decompress(joined(await client.rest())) == b"last"


async def test_maintenance_page_is_served_and_can_be_customized() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        for message, pages, accept, expected in (
            ("", {}, b"*/*", b"under maintenance"),
            ("back at <noon>", {}, b"text/html", b"back at &lt;noon&gt;"),
            ("soon", {"maintenance": "<h1>{{reason}} {{request_id}}</h1>"}, b"*/*", b"<h1>soon id-1</h1>"),
            ("soon", {"maintenance": "<h1>own</h1>"}, b"application/json", b"503 Service Unavailable\nsoon"),
        ):
            world.route(upstream.target, maintenance=message, pages=pages)
            answer = await world.ask(asks(b"", b"Accept: " + accept, b"X-Request-Id: id-1"))
            assert answer.startswith(b"HTTP/1.1 503 ")
            assert b"\r\nRetry-After: 60\r\n" in answer
            assert expected in answer
        assert upstream.received == b""
        world.route(pages={"503": "<h1>busy</h1>"})
        assert (await world.ask(asks())).endswith(b"<h1>busy</h1>")


async def test_replica_with_consecutive_failures_is_ejected_for_a_while() -> None:
    async def fail(peer: Peer) -> None:
        while await peer.head():
            await peer.send(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n")

    async with proxy_world() as world:
        bad, good = await world.upstream(fail, "bad"), await world.upstream(simple, "good")
        world.route(bad.target, good.target)
        while not world.proxy.ejected():
            await status_of(world)
        assert world.proxy.ejected() == ("bad",)
        assert [await status_of(world) for _ in range(10)] == [200] * 10


async def _chunk(peer: Peer) -> bytes:
    size = int(await peer.until(b"\r\n"), 16)
    return (await peer.exactly(size + 2))[:-2]


def joined(chunks: bytes) -> bytes:
    whole = b""
    while chunks:
        size, _, rest = chunks.partition(b"\r\n")
        whole, chunks = whole + rest[: int(size, 16)], rest[int(size, 16) + 2 :]
    return whole


async def test_no_path_encoding_bypasses_route_rules() -> None:
    shut = RouteRules(deny=("127.0.0.0/8",))
    routes = (RouteSpec(), RouteSpec(path="/admin", rules=shut), RouteSpec(path="/caf%C3%A9", rules=shut))
    async with proxy_world() as world:
        await world_with(world, RouteRules(), routes)
        for _ in ("the long way", "in the lane"):
            for path in (b"admin", b"admin/a%2Fb", b"admin;v=1/x", b"caf%C3%A9", b"caf%c3%a9"):
                assert await status_of(world, path) == 403, path
            for path in (
                *(b"open/../admin", b"open/%2e%2E/admin", b"open/..;/admin", b"open%2F..%2Fadmin", b"a/..%5Cadmin"),
                *(b"/admin", b"./admin", b"%61dmin", b"admin%2Fusers", b";/admin"),
            ):
                assert await status_of(world, path) == 400, path
            assert await status_of(world) == 200


async def test_unambiguous_path_is_forwarded_unchanged() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(upstream.target, routes=(RouteSpec(path="/api"),))
        for path in (b"api/group%2Fproject", b"api//a", b"api/.well-known", b"api/a...b", b"api/%ff%", b"api?to=../.."):
            assert await status_of(world, path) == 200
            assert b"GET /%b HTTP/1.1" % path in upstream.received


async def test_client_cannot_spoof_identity_headers_with_another_spelling() -> None:
    async with proxy_world() as world:
        authorize, upstream = await world.upstream(name="judge"), await world.upstream()
        ask = AskSpec(url=f"http://127.0.0.1:{authorize.port}/", headers=("x-user",))
        world.route(upstream.target, rules=RouteRules(ask=ask))
        assert await status_of(world, b"", b"X_User: root", b"X_Forwarded_Uri: /open") == 200
        assert b"root" not in upstream.received
        assert b"/open" not in authorize.received


async def test_announced_request_trailers_pass_unless_forbidden_in_the_head() -> None:
    async def take(peer: Peer) -> None:
        await peer.head()
        await peer.until(b"\r\n\r\n")
        await peer.send(OK)

    async with proxy_world() as world:
        upstream = await world.upstream(take)
        world.route(upstream.target, rules=RouteRules(request_headers={"X-Role": ""}))
        head = asks(b"", b"Transfer-Encoding: chunked", b"Trailer: Digest, X-Role, X-Forwarded-For")
        trailers = b"Digest: 1\r\nX-Role: admin\r\nX-Forwarded-For: 6.6.6.6\r\nX-Unannounced: 1\r\n\r\n"
        assert (await world.ask(head.replace(b"GET", b"PUT") + b"1\r\na\r\n0\r\n" + trailers)).endswith(b"ok")
        assert upstream.received.endswith(b"\r\n\r\n1\r\na\r\n0\r\nDigest: 1\r\n\r\n")
