"""HTTP to HTTPS redirects: only with a certificate, and never in a loop."""

import msgspec
import pytest

from node.proxy.routing.sni_table import Chain, build_certificate_table
from orca.model.ids import SpecRevision
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy.tls_world import CLOSING_GET, GET, connect, show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import proxy_world


@pytest.fixture(scope="module")
def authority() -> TestAuthority:
    return TestAuthority()


async def test_http_is_redirected_to_https_when_configured(authority: TestAuthority) -> None:
    async with proxy_world() as world:
        show(world, authority, "a.example", "*.b.example")
        upstream = await world.upstream()
        world.route(upstream.target, to_https=True)
        client = await world.client()
        for host in (b"a.example", b"A.example:80", b"x.b.example"):
            await client.send(b"GET /p?q=1 HTTP/1.1\r\nHost: %b\r\n\r\n" % host)
            answer = await client.answer()
            assert answer.startswith(b"HTTP/1.1 308 ")
            name = host.partition(b":")[0].lower().decode()
            assert f"\r\nLocation: https://{name}:{world.tls_port}/p?q=1\r\n".encode() in answer
        assert upstream.received == b""
        secure = await connect(world, authority.client_context())
        for _ in range(2):
            await secure.send(GET)
            assert (await secure.answer()).startswith(b"HTTP/1.1 200 ")


async def test_no_redirect_without_a_certificate_or_opt_in(
    authority: TestAuthority,
) -> None:
    async with proxy_world() as world:
        show(world, authority, "a.example")
        upstream = await world.upstream()
        world.route(upstream.target, to_https=True)
        for request in (CLOSING_GET.replace(b"a.example", b"c.example"), b"GET / HTTP/1.0\r\n\r\n"):
            assert (await world.ask(request)).startswith(b"HTTP/1.1 200 ")
        world.route(upstream.target)
        assert (await world.ask(CLOSING_GET)).startswith(b"HTTP/1.1 200 ")


async def test_no_redirect_loop_behind_a_trusted_tls_terminating_proxy(authority: TestAuthority) -> None:
    async with proxy_world(trusted_networks=("127.0.0.1",)) as world:
        show(world, authority, "a.example")
        upstream = await world.upstream()
        world.route(upstream.target, to_https=True)
        said = CLOSING_GET[:-2] + b"X-Forwarded-Proto: https\r\n\r\n"
        assert (await world.ask(said)).startswith(b"HTTP/1.1 200 ")
        assert (await world.ask(said.replace(b": https", b": http"))).startswith(b"HTTP/1.1 308 ")


@pytest.mark.parametrize("more", [b"", b"TE: trailers\r\nConnection: te\r\n"], ids=["fast path", "slow path"])
async def test_automatic_redirect_waits_for_the_public_certificate_and_never_loops(authority, more):
    async with proxy_world() as world:
        upstream = await world.upstream()
        routes = (RouteSpec(domain="a.example"), RouteSpec(domain="b.example"))
        world.route(upstream.target, routes=routes, automatic_redirects=("a.example",))

        async def status(*lines, host=b"a.example"):
            head = CLOSING_GET[:-2].replace(b"a.example", host) + more + b"".join(line + b"\r\n" for line in lines)
            return int((await world.ask(head + b"\r\n")).split()[1])

        interim = Chain(names=("a.example",), pem=authority.chain("a.example"), is_from_ingress_ca=True)
        as_in_a_worker = build_certificate_table([interim]).chains().values()
        world.proxy.set_certificates(build_certificate_table(as_in_a_worker))
        assert await status() == 200

        show(world, authority, "a.example", "b.example")
        assert await status() == 308
        assert await status(b"X-Request-Id: 1") == 308
        assert await status(host=b"b.example") == 200

        assert await status(b"X-Forwarded-For: 192.0.2.7", b"X-Forwarded-Proto: http") == 308
        assert await status(b"X-Forwarded-For: 192.0.2.7", b"X-Forwarded-Proto: https") == 200
        assert await status(b"Forwarded: for=192.0.2.7;proto=https") == 200
        assert await status(b"X-Forwarded-For: 192.0.2.7") == 200
        assert b"https" not in upstream.received, "the app must not be told what a stranger claims"


async def test_password_is_never_asked_for_in_clear_text_across_a_network(authority):
    async with proxy_world(trusted_networks=("127.0.0.1",)) as world:
        own = Chain(names=("a.example",), pem=authority.chain("a.example"))
        world.proxy.set_certificates(build_certificate_table([own], anonymous=own))
        upstream = await world.upstream()
        world.route(upstream.target, rules=RouteRules(users="users"))

        async def ask(host, scheme):
            hearsay = b"X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: %b\r\n\r\n" % scheme
            answer = await world.ask(CLOSING_GET[:-2].replace(b"a.example", host) + hearsay)
            return int(answer.split()[1]), b"WWW-Authenticate" in answer

        assert await ask(b"a.example", b"https") == (401, True)
        assert await ask(b"a.example", b"http") == (308, False)
        assert await ask(b"192.0.2.1", b"http") == (308, False)
        assert await ask(b"c.example", b"http") == (403, False)
        assert upstream.received == b""


async def test_redirects_do_not_consume_a_revisions_traffic_share(authority: TestAuthority) -> None:
    async with proxy_world() as world:
        show(world, authority, "a.example")
        one, two = await world.upstream(name="alloc-1"), await world.upstream(name="alloc-2")
        targets = (
            msgspec.structs.replace(one.target, revision=SpecRevision(1)),
            msgspec.structs.replace(two.target, revision=SpecRevision(2)),
        )
        world.route(*targets, weights={SpecRevision(1): 50, SpecRevision(2): 50}, to_https=True)
        secure = await connect(world, authority.client_context())
        for _ in range(20):
            await secure.send(GET)
            assert (await secure.answer()).startswith(b"HTTP/1.1 200 ")
            assert (await world.ask(CLOSING_GET)).startswith(b"HTTP/1.1 308 ")
        counts = [upstream.received.count(b"GET / ") for upstream in (one, two)]
        assert counts == [10, 10]
