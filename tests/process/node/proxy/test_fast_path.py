"""The fast path serves warm connections by callbacks and hands unusual traffic to the slow path.

The first request of a route takes the long way, since nothing is connected yet; so each test warms up with one.
"""

import errno
import gzip
import hashlib
import random
import re
import zlib
from typing import Any

import msgspec
import pytest
import trio

from node.proxy.limits import ProxyLimits
from orca.model.ids import SpecRevision
from orca.model.spec.route_rules import RateSpec, RedirectSpec, RouteRules
from orca.model.spec.service import RouteSpec
from orca.model.units import Bytes
from tests.process.node.proxy.test_route_policy import joined
from tests.process.node.proxy.test_server import CLOSING_GET, GET
from tests.support.node.proxy.proxy_world import OK, Handler, Peer, World, length_of, proxy_world, until

GET_BY_ID = GET.replace(b"\r\n\r\n", b"\r\nX-Request-Id: one\r\n\r\n")
BIG = random.Random(3).randbytes(3_000_001)


def after_warming_up(answer: Handler) -> Handler:
    """A workload that answers its first request plainly, and leaves the others to `answer`."""

    async def handler(peer: Peer) -> None:
        await peer.head()
        await peer.send(OK)
        while True:
            await answer(peer)

    return handler


async def warm(world: World) -> Peer:
    client = await world.client()
    await client.send(GET)
    assert (await client.answer()).endswith(b"ok")
    await until(lambda: world.proxy.stats().upstream_idle == 1)
    return client


async def test_long_body_arrives_byte_for_byte() -> None:
    async def big(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(BIG) + BIG)

    async with proxy_world() as world:
        upstream = await world.serve_by(after_warming_up(big))
        client = await warm(world)
        for _ in range(3):
            await client.send(GET)
            head = await client.head()
            body = await client.exactly(length_of(head))
            assert hashlib.sha256(body).digest() == hashlib.sha256(BIG).digest()
        assert len(upstream.connections) == 1


async def test_long_body_is_copied_when_no_descriptors_are_left_for_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_flags: int) -> tuple[int, int]:
        raise OSError(errno.EMFILE, "too many open files")

    async def big(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(BIG) + BIG)

    monkeypatch.setattr("node.proxy.transport.splice_pipes.os.pipe2", refuse)
    async with proxy_world() as world:
        await world.serve_by(after_warming_up(big))
        client = await warm(world)
        await client.send(GET)
        assert await client.exactly(length_of(await client.head())) == BIG


@pytest.mark.parametrize(
    "rules",
    [
        RouteRules(
            allow=("127.0.0.0/8",), deny=("127.6.0.0/16",), rate=RateSpec(requests=3, per_s=100.0), client_max=1
        ),
        RouteRules(security_headers=True, response_headers={"Server": "", "X-By": "orca"}, sticky="orca"),
        RouteRules(request_headers={"X-Env": "live", "X-Forwarded-Proto": ""}, timeout_s=5.0, body_bytes_max=Bytes(9)),
    ],
)
async def test_fast_path_applies_the_same_rules_as_the_slow_path(
    rules: RouteRules, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(upstream.target, rules=rules)
        client = await world.client()
        await client.send(GET_BY_ID)
        the_long_way = await client.answer()
        await until(lambda: world.proxy.stats().upstream_idle == 1)
        monkeypatch.setattr("node.proxy.server.ClientConnection", None)  # a request that leaves the fast path fails
        for _ in range(2):
            await client.send(GET_BY_ID)
            assert sorted((await client.answer()).split(b"\r\n")) == sorted(the_long_way.split(b"\r\n"))
        monkeypatch.undo()
        first, second, third, _ = upstream.received.split(b"\r\n\r\n")
        assert first == second == third
        if rules.rate is not None:
            await client.send(GET_BY_ID)
            assert (await client.head()).startswith(b"HTTP/1.1 429 ")


def without_time(answer: bytes) -> bytes:
    """All but for how much longer the client has to wait."""
    return re.sub(rb"Retry-After: \d+", b"", answer)


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({"rules": RouteRules(rate=RateSpec(requests=1, per_s=1000.0))}, b"429"),
        ({"rules": RouteRules(deny=("127.0.0.1",))}, b"403"),
        ({"rules": RouteRules(body_bytes_max=Bytes(9), total_rate=RateSpec(requests=1, per_s=1000.0))}, b"429"),
        ({"maintenance": "back <soon>"}, b"503"),
        ({"routes": [RouteSpec(redirect=RedirectSpec(to="https://b.example"))]}, b"308"),
    ],
)
async def test_fast_path_rejections_match_the_slow_path(
    fields: dict[str, Any], status: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(upstream.target, **fields)
        client = await world.client()
        if status == b"429":
            await client.send(GET)
            assert (await client.answer()).startswith(b"HTTP/1.1 200 ")
        for asked in (GET_BY_ID, GET_BY_ID.replace(b"\r\nX-", b"\r\nAccept: text/html\r\nX-")):
            with monkeypatch.context() as patch:
                patch.setattr("node.proxy.serving.fast_path.try_reject", lambda *_: False)
                await client.send(asked)
                the_long_way = without_time(await client.answer())
            before = world.proxy.stats()
            with monkeypatch.context() as patch:
                patch.setattr("node.proxy.server.ClientConnection", None)
                await client.send(asked)
                assert without_time(await client.answer()) == the_long_way
            assert the_long_way.startswith(b"HTTP/1.1 " + status)
            after = world.proxy.stats()
            assert (after.requests, sum(after.responses)) == (before.requests + 1, sum(before.responses) + 1)
        assert upstream.received.count(b"GET") == (status == b"429")


async def test_rule_still_applies_when_a_request_leaves_the_fast_path() -> None:
    async def slow(peer: Peer) -> None:
        if b"/slow" in await peer.head():
            await peer.send(b"HTTP/1.1 103 Early Hints\r\n\r\n")
            await answering.wait()
        await peer.send(OK)

    answering = trio.Event()
    async with proxy_world() as world:
        upstream = await world.upstream(after_warming_up(slow))
        world.route(upstream.target, rules=RouteRules(client_max=1, response_headers={"X-By": "orca"}))
        client, other = await warm(world), await world.client()
        await client.send(GET.replace(b"GET /", b"GET /slow"))
        assert (await client.head()).startswith(b"HTTP/1.1 103 ")
        await other.send(GET)
        assert (await other.answer()).startswith(b"HTTP/1.1 429 "), "the first one is still under way"
        answering.set()
        assert b"\r\nX-By: orca\r\n" in await client.answer()
        await other.send(GET)
        assert (await other.answer()).startswith(b"HTTP/1.1 200 ")


async def test_fast_path_compresses_like_the_slow_path(monkeypatch: pytest.MonkeyPatch) -> None:
    text = b"all work and no play " * 10_000
    pieces = (b"%x\r\n%b\r\n" % (len(one), one) for one in (text[:100], text[100:]))
    chunked = b"".join((*pieces, b"0\r\n\r\n"))

    async def serve(peer: Peer) -> None:
        head = await peer.head()
        kind = b"image/png" if b"/png" in head else b'text/css\r\nAccept-Ranges: bytes\r\nETag: "1"'
        start = b"HTTP/1.1 200 OK\r\nContent-Type: " + kind
        if b"/chunked" in head:
            await peer.send(start + b"\r\nTransfer-Encoding: chunked\r\n\r\n" + chunked)
        else:
            body = b"" if head.startswith(b"HEAD") else text
            await peer.send(start + b"\r\nContent-Length: %d\r\n\r\n" % len(text) + body)

    async with proxy_world() as world:
        upstream = await world.upstream(after_warming_up(serve))
        world.route(upstream.target, rules=RouteRules(compress=True, security_headers=True))
        client = await warm(world)
        for start, encoding, is_pressed in (
            (b"GET /", b"gzip", True),
            (b"GET /chunked", b"br, gzip;q=0.5", True),
            (b"GET /", b"br", False),
            (b"GET /png", b"gzip", False),
            (b"HEAD /", b"gzip", False),
        ):
            asked = GET_BY_ID.replace(b"GET /", start).replace(
                b"\r\nX-", b"\r\nAccept-Encoding: " + encoding + b"\r\nX-"
            )
            heads = []
            for is_in_lane in (False, True):
                with monkeypatch.context() as patch:
                    if is_in_lane:
                        patch.setattr("node.proxy.server.ClientConnection", None)
                    else:
                        patch.setattr("node.proxy.serving.fast_path.FastConnection._may_pass", lambda *_: False)
                        patch.setattr("node.proxy.serving.fast_path.try_reject", lambda *_: False)
                    await client.send(asked)
                    head = await client.head()
                    heads.append(sorted(head.split(b"\r\n")))
                    assert (b"\r\nContent-Encoding: gzip\r\n" in head) is is_pressed
                    if is_pressed:
                        assert gzip.decompress(joined(await client.until(b"\r\n0\r\n\r\n"))) == text
                    elif not start.startswith(b"HEAD"):
                        assert await client.exactly(len(text)) == text
            assert heads[0] == heads[1]


async def test_compressed_data_is_flushed_without_waiting_for_the_next_chunk() -> None:
    async def serve(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/css\r\nContent-Length: 2000\r\n\r\nfirst")
        await go_on.wait()
        await peer.send(b"*" * 1995)

    go_on = trio.Event()
    async with proxy_world() as world:
        upstream = await world.upstream(after_warming_up(serve))
        world.route(upstream.target, rules=RouteRules(compress=True))
        client = await warm(world)
        await client.send(GET.replace(b"\r\n\r\n", b"\r\nAccept-Encoding: gzip\r\n\r\n"))
        await client.head()
        reader, seen = zlib.decompressobj(31), b""
        while not seen:
            size = int(await client.until(b"\r\n"), 16)
            seen = reader.decompress((await client.exactly(size + 2))[:-2])
        assert seen == b"first"
        go_on.set()
        assert reader.decompress(joined(await client.until(b"\r\n0\r\n\r\n"))) == b"*" * 1995


async def test_chunks_are_decoded_strictly_and_arrive_whole() -> None:
    async def chunked(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5;a=b\r\nhel")
        await trio.sleep(0.01)
        await peer.send(b"lo\r\n6\r\n world\r\n0\r\nT: 1\r\n\r\n")

    async with proxy_world() as world:
        upstream = await world.serve_by(after_warming_up(chunked))
        client = await warm(world)
        for _ in range(2):
            await client.send(GET)
            assert b"Transfer-Encoding: chunked\r\n" in await client.head()
            assert b"hel" in await client.until(b"0\r\n\r\n")
        assert len(upstream.connections) == 1


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK, b"HTTP/1.1 103 "),
        (b"HTTP/1.1 200 OK\r\nContent-", b"HTTP/1.1 502 "),
        (b"HTTP/1.1 200 OK\r\nContent-Length:\r\n 0\r\n\r\n", b"HTTP/1.1 502 "),
        (b"HTTP/1.1 200 OK\r\n\r\nuntil the end", b"HTTP/1.1 200 OK\r\n"),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok", b"HTTP/1.1 200 OK\r\n"),
    ],
)
async def test_unusual_response_falls_back_to_the_slow_path(answer: bytes, expected: bytes) -> None:
    async def odd(peer: Peer) -> None:
        if await peer.head():
            await peer.send(answer)
        await peer.stream.aclose()

    async with proxy_world() as world:
        upstream = await world.serve_by(after_warming_up(odd))
        client = await warm(world)
        await client.send(GET)
        assert (await client.until(b"\r\n")).startswith(expected[:-2])
        assert upstream.received.count(b"GET / HTTP/1.1") == 2, "a request that was answered is not sent again"
        assert world.proxy.stats().requests == 2


@pytest.mark.parametrize(
    "head",
    [
        b"HTTP/1.1 200 OK\nX: a b\nContent-Length: 6\n\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\nX: a b\n\r\n",
        b"HTTP/1.1 200 OK\r\nX: a\r\n\tb\r\nContent-Length: 6\r\n\r\n",
    ],
)
@pytest.mark.parametrize("body", [b"a body", b"a\r\n\r\nb"])
async def test_sloppy_response_head_is_tidied_and_its_connection_is_not_reused(head: bytes, body: bytes) -> None:
    closed = trio.Event()

    async def sloppy(peer: Peer) -> None:
        await peer.head()
        await peer.send(head + body)
        assert not await peer.head(), "the connection was reused"
        closed.set()

    async with proxy_world() as world:
        await world.serve_by(after_warming_up(sloppy))
        client = await warm(world)
        await client.send(GET)
        response = await client.answer()
        assert response.startswith(b"HTTP/1.1 200 OK\r\n")
        assert b"\r\nX: a b\r\n" in response
        assert response.endswith(b"\r\n\r\n" + body)
        assert b"Connection: close" not in response
        await closed.wait()


async def test_post_is_not_retried_when_its_pooled_connection_dies() -> None:
    async def dying(peer: Peer) -> None:
        await peer.head()
        await peer.stream.aclose()

    async with proxy_world() as world:
        upstream = await world.serve_by(after_warming_up(dying))
        client = await warm(world)
        await client.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello")
        assert (await client.head()).startswith(b"HTTP/1.1 502 ")
        assert upstream.received.count(b"POST") == 1


@pytest.mark.parametrize("rest", [b"Content-Length: 0\r\n\r\n", b"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"])
async def test_post_avoids_a_connection_that_the_server_may_be_closing(rest, monkeypatch) -> None:
    async def closing_at_the_second_request(peer: Peer) -> None:
        await peer.head()
        await peer.send(OK)
        while (head := await peer.head()) and b"HTTP" not in head:
            pass
        await peer.stream.aclose()

    monkeypatch.setattr("node.proxy.transport.upstream_pool.SAFE_IDLE_S", 0.0)
    async with proxy_world() as world:
        upstream = await world.serve_by(closing_at_the_second_request)
        client = await world.client()
        for request in (GET, b"POST / HTTP/1.1\r\nHost: a\r\n" + rest):
            await client.send(request)
            assert (await client.answer()).startswith(b"HTTP/1.1 200 ")
        assert upstream.received.count(b"POST") == 1


async def test_bytes_after_a_response_are_discarded() -> None:
    async def talkative(peer: Peer) -> None:
        if await peer.head():
            await peer.send(OK + b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\npoison")

    async with proxy_world() as world:
        await world.serve_by(after_warming_up(talkative))
        client = await warm(world)
        for _ in range(3):
            await client.send(GET)
            assert b"poison" not in await client.answer()


async def test_truncated_response_resets_the_client() -> None:
    async def broken(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nonly this")
        await peer.stream.aclose()

    async with proxy_world() as world:
        await world.serve_by(after_warming_up(broken))
        client = await warm(world)
        await client.send(GET)
        with pytest.raises(trio.BrokenResourceError):
            await client.rest()
        assert world.proxy.stats().broken == 1


async def test_timeout_and_drain_apply_to_fast_path_requests(monkeypatch) -> None:
    monkeypatch.setattr("node.proxy.request_metrics.STALLED_S", 0.01)

    async def silent(peer: Peer) -> None:
        await peer.head()
        await trio.sleep_forever()

    async with proxy_world(ProxyLimits(response_timeout_s=0.1)) as world:
        await world.serve_by(after_warming_up(silent))
        client = await warm(world)
        await client.send(GET)
        assert (await client.head()).startswith(b"HTTP/1.1 504 ")
        assert sum(one.stalled for one in world.proxy.services().values()) == 1
    async with proxy_world() as world:
        upstream = await world.serve_by(after_warming_up(silent))
        client = await warm(world)
        await client.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx")
        await until(lambda: b"POST" in upstream.received)
        world.route()
        assert await world.proxy.drain(upstream.name, 0.05) == 1
        assert (await client.head()).startswith(b"HTTP/1.1 502 ")
        assert world.proxy.stats().in_flight == 0


async def test_client_reset_while_waiting_frees_the_target(monkeypatch) -> None:
    monkeypatch.setattr("node.proxy.request_metrics.STALLED_S", 0)
    gone = trio.Event()

    async def silent(peer: Peer) -> None:
        await peer.head()
        try:
            await peer.rest()
        finally:
            gone.set()

    async with proxy_world() as world:
        await world.serve_by(after_warming_up(silent))
        client = await warm(world)
        await client.send(GET)
        await until(lambda: world.proxy.stats().in_flight == 1)
        client.reset()
        await gone.wait()
        assert world.proxy.stats().in_flight == 0
        assert sum(one.stalled for one in world.proxy.services().values()) == 1


async def test_plain_and_odd_requests_may_be_pipelined_in_any_order() -> None:
    async def echo_path(peer: Peer) -> None:
        while head := await peer.head():
            path = head.split(b" ")[1]
            await peer.exactly(length_of(head))
            await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(path), path))

    odd = b"GET /%d HTTP/1.1\r\nHost: a\r\nTE: trailers\r\n\r\n"
    plain = b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n"
    post = b"POST /%d HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc"
    async with proxy_world() as world:
        await world.serve_by(echo_path)
        client = await world.client()
        kinds = (plain, plain, odd, post, plain, odd, odd, post, post, plain)
        await client.send(b"".join(kind % number for number, kind in enumerate(kinds)) + CLOSING_GET)
        answers = await client.rest()
        positions = [answers.index(b"\r\n\r\n/%d" % number) for number in range(len(kinds))]
        assert positions == sorted(positions)
        assert answers.endswith(b"\r\n\r\n/")
        assert world.proxy.stats().requests == len(kinds) + 1


async def test_any_hundred_requests_are_split_exactly_by_weight() -> None:
    """Whichever way each goes: new connections, kept ones, and tables that are swapped meanwhile."""
    async with proxy_world() as world:
        old, new = await world.upstream(name="old"), await world.upstream(name="new")
        targets = (
            msgspec.structs.replace(old.target, revision=SpecRevision(1)),
            msgspec.structs.replace(new.target, revision=SpecRevision(2)),
        )
        clients = [await world.client() for _ in range(4)]
        taken: list[int] = []
        for number in range(130):
            if number % 7 == 0:
                world.route(*targets, weights={SpecRevision(1): 93, SpecRevision(2): 7})
            before = new.received.count(b"GET")
            client = clients[number % 4]
            await client.send(GET if number % 3 else GET.replace(b"\r\n\r\n", b"\r\nTE: trailers\r\n\r\n"))
            assert (await client.answer()).endswith(b"ok")
            taken.append(new.received.count(b"GET") - before)
        assert all(sum(taken[start : start + 100]) == 7 for start in range(31)), taken


async def test_replica_that_was_never_connected_to_gets_its_share() -> None:
    """Drawn in the lane and once more outside of it, it had one chance in 30 x 30, not in 30."""
    async with proxy_world() as world:
        replicas = [await world.upstream(name=f"copy{number}") for number in range(30)]
        world.route(*(one.target for one in replicas))
        client = await world.client()
        for _ in range(500):
            await client.send(GET)
            assert (await client.answer()).endswith(b"ok")
        assert [one.target.allocation for one in replicas if not one.received] == []


async def test_half_closed_client_gets_a_response_and_is_then_closed() -> None:
    async with proxy_world() as world:
        await world.serve_by()
        client = await warm(world)
        await client.send(GET)
        await client.stream.send_eof()
        with trio.fail_after(5):
            assert (await client.rest()).endswith(b"ok")
        await until(lambda: world.proxy.stats().connections == 0)


async def test_replica_that_closes_each_connection_is_served_on_the_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    async def once(peer: Peer) -> None:
        if b"/die" not in await peer.head():
            await peer.send(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")

    async with proxy_world() as world:
        upstream = await world.serve_by(once)
        for _ in range(3):
            assert (await world.ask(CLOSING_GET)).endswith(b"ok")
            monkeypatch.setattr("node.proxy.server.ClientConnection", None)  # a request that leaves the fast path fails
        monkeypatch.undo()
        assert (await world.ask(CLOSING_GET.replace(b"GET /", b"GET /die"))).startswith(b"HTTP/1.1 502 ")
        assert upstream.received.count(b"/die") == 1, "only a kept connection may die for no reason"


async def test_each_client_behind_a_load_balancer_is_checked_by_its_own_address(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with proxy_world(trusted_networks=("127.0.0.0/8",)) as world:
        upstream = await world.upstream()
        world.route(upstream.target, rules=RouteRules(deny=("6.6.6.6",), security_headers=True))
        balancer = await warm(world)
        monkeypatch.setattr("node.proxy.server.ClientConnection", None)
        for said, status, is_secure in (
            (b"X-Forwarded-For: 9.9.9.9\r\nX-Forwarded-Proto: https", b"200", True),
            (b"X-Forwarded-For: 9.9.9.9, 6.6.6.6", b"403", False),
            (b"X-Forwarded-For: 6.6.6.6\r\nForwarded: for=9.9.9.9", b"403", False),
            (b'Forwarded: for=9.9.9.9;x=", for=6.6.6.6', b"403", False),
            (b"X-Forwarded-For: 6.6.6.6, 9.9.9.8, 127.0.0.7", b"200", False),
            (b'Forwarded: for="[2001:db8::1]:80";proto=https;host=b.org', b"200", True),
        ):
            await balancer.send(GET[:-2] + said + b"\r\n\r\n")
            answer = await balancer.answer()
            assert (answer.split()[1], b"Strict-Transport" in answer) == (status, is_secure), said
        assert b"\r\nForwarded: for=9.9.9.8;proto=http;" in upstream.received
        assert b'\r\nForwarded: for="[2001:db8::1]";proto=https;host="b.org"\r\n' in upstream.received
        assert b"\r\nX-Forwarded-For: 2001:db8::1, 127.0.0.1\r\n" in upstream.received
