"""The fast path and the slow path hold the same responses, and neither sends a byte before its confirmation."""

import random
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from node.proxy.serving.fast_parser import PlainReader
from orca.model.failover.settings import HELD_METHODS
from orca.model.spec.route_rules import AskSpec, RouteRules
from tests.process.node.ingress.test_gate_permits import needs_pool, owner  # noqa: F401 - a fixture
from tests.process.node.proxy.test_output_hold import (
    CHUNKED,
    HOLD,
    READ_HOLD,
    Standby,
    check_held,
    has_nothing,
    request,
    serve,
)
from tests.process.node.proxy.test_workers import crewed_world, wait_until_applied, wait_until_both_listen
from tests.support.node import gates
from tests.support.node.proxy.proxy_world import OK, length_of, proxy_world, simple, until

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
FRESH = b"Cache-Control: max-age=60\r\n"
MIB = 2**20


@pytest.fixture(params=["fast path", "slow path"])
def world_with(request, monkeypatch):
    """Return a function that opens a world with a held route, all of whose requests take one path."""

    @asynccontextmanager
    async def open_world(handler=simple, **fields):
        async def serve_connection(peer):
            if len(upstream.connections) > 1:
                await handler(peer)
            else:
                await peer.head()
                await peer.send(b"HTTP/1.1 204 X\r\nConnection: close\r\n\r\n")

        async with proxy_world() as world:
            # The fast path connects only to a replica that the slow path has reached.
            upstream = await world.serve_by(serve_connection)
            await world.ask(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            world.route(upstream.target, **{"hold": HOLD, **fields})
            if request.param == "fast path":
                monkeypatch.setattr("node.proxy.server.ClientConnection", None)
            else:
                monkeypatch.setattr(PlainReader, "read_request", lambda _self, _head: None)
            yield world, upstream

    return open_world


def responding(status=b"200", fields=b""):
    async def respond(peer):
        while head := await peer.head():
            await peer.exactly(length_of(head))
            await peer.send(b"HTTP/1.1 %b X\r\n%bContent-Length: 0\r\n\r\n" % (status, fields))

    return respond


def streaming(head):
    """Return an app that sends `head` and then each piece from a channel, and that channel."""
    send_piece, pieces = trio.open_memory_channel(0)

    async def stream(peer):
        await peer.head()
        await peer.send(head)
        async for piece in pieces:
            await peer.send(piece)

    return stream, send_piece


async def status_without_standby(world, asked):
    client = await world.client()
    await client.send(asked)
    return (await client.head())[9:12]


@pytest.mark.parametrize("method", [b"GET", b"OPTIONS", b"POST", b"DELETE"])
async def test_response_waits_for_its_confirmation(world_with, method):
    async with world_with() as (world, _):
        await check_held(world, request(method), READ_HOLD if method in {b"GET", b"OPTIONS"} else HOLD)


@pytest.mark.parametrize("method", [b"GET", b"HEAD", b"POST"])
async def test_every_status_waits(world_with, method):
    statuses = [b"200", b"302", b"304", b"400", b"404", b"500", b"503"]

    async def respond(peer):
        while await peer.head():
            await peer.send(b"HTTP/1.1 %b X\r\nContent-Length: 0\r\n\r\n" % statuses.pop())

    async with world_with(respond) as (world, _):
        while statuses:
            assert await status_without_standby(world, request(method)) == b"504"


@pytest.mark.parametrize(
    ("asked", "fields", "rules", "status"),
    [
        (GET, FRESH, None, b"200"),
        (GET, FRESH + b"Set-Cookie: session=1\r\n", None, b"504"),
        (GET, FRESH + b"Content-Type: text/event-stream\r\n", None, b"504"),
        (request(b"GET", b"Authorization: Bearer 1\r\n"), FRESH, None, b"504"),
        (request(b"POST"), FRESH, None, b"504"),
        (GET, FRESH, (*HELD_METHODS, "GET"), b"504"),
        (GET, b"", HELD_METHODS, b"504"),
        (GET, b"", ("POST",), b"200"),
        (request(b"POST"), b"", ("POST",), b"504"),
        (request(b"POST"), b"", (), b"200"),
    ],
)
async def test_only_a_cacheable_read_or_a_setting_lets_a_response_pass(world_with, asked, fields, rules, status):
    async with world_with(responding(fields=fields), rules=RouteRules(hold=rules)) as (world, _):
        assert await status_without_standby(world, asked) == status


async def test_each_event_waits_and_a_failure_resets_the_stream(world_with):
    stream, events = streaming(CHUNKED)
    async with world_with(stream) as (world, _):
        standby = Standby(world)
        client = await world.client()
        await client.send(GET)
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        await client.head()

        await events.send(b"3\r\none\r\n")
        await standby.asked(2)
        await events.send(b"3\r\ntwo\r\n")  # after that confirmation has begun
        await trio.sleep(0.03)
        assert has_nothing(client)
        standby.answer(True)
        assert await client.until(b"one") == b"3\r\none"

        await standby.asked(3)
        assert has_nothing(client)
        standby.answer(False)
        with pytest.raises(trio.BrokenResourceError):
            await client.rest()
        assert (client.buffer.strip(), standby.holds) == (b"", [READ_HOLD] * 3)


@pytest.mark.parametrize("is_chunked", [False, True], ids=["with a length", "chunked"])
async def test_no_byte_of_a_large_body_overtakes_its_confirmation(world_with, is_chunked):
    rng = random.Random(1)
    pieces = [rng.randbytes(rng.randrange(1, MIB // 2)).replace(b"#", b".") + b"#" for _ in range(40)]
    body = b"".join(pieces)
    begun = confirmed = 0

    async def send_pieces(peer):
        nonlocal begun
        await peer.head()
        await peer.send(CHUNKED if is_chunked else b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body))
        for piece in pieces:
            begun += 1
            await peer.send(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
            await trio.sleep(rng.random() / 200)
        await peer.send(b"0\r\n\r\n" if is_chunked else b"")
        await peer.rest()

    async def confirm(_hold):
        nonlocal confirmed
        covered = begun
        await trio.sleep(rng.random() / 50)
        confirmed = max(confirmed, covered)

    async with world_with(send_pieces) as (world, _):
        world.proxy.confirm_writes = confirm
        client = await world.client()
        await client.send(GET)
        await client.head()
        while client.buffer.count(b"#") < len(pieces):
            assert await client.more()
            assert client.buffer.count(b"#") <= confirmed
        assert is_chunked or client.buffer == body


async def test_head_and_body_that_arrive_apart_share_a_confirmation(world_with, monkeypatch):
    monkeypatch.setattr("node.proxy.output_hold.READ_AHEAD_S", 60)
    monkeypatch.setattr("node.proxy.holding.confirmations.READ_AHEAD_S", 60)
    stream, pieces = streaming(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
    async with world_with(stream) as (world, _):
        standby = Standby(world)
        standby.answer(True)
        client = await world.client()
        await client.send(request())
        await trio.sleep(0.03)
        await pieces.send(b"ok")
        assert (await client.answer()).endswith(b"ok")
        assert standby.holds == [HOLD]


async def test_truncated_response_of_which_nothing_was_sent_becomes_an_error(world_with, monkeypatch):
    async def truncate(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nsaved")

    monkeypatch.setattr("node.proxy.output_hold.READ_AHEAD_S", 60)
    monkeypatch.setattr("node.proxy.holding.confirmations.READ_AHEAD_S", 60)
    async with world_with(truncate) as (world, _):
        assert await status_without_standby(world, request()) == b"502"


async def test_permit_is_checked_after_each_piece_was_read(world_with):
    stream, events = streaming(CHUNKED)
    has_written = False
    async with world_with(stream) as (world, _):
        world.proxy.set_local_confirmer(lambda _hold: not has_written)
        standby = Standby(world)
        client = await world.client()
        await client.send(GET)
        await events.send(b"3\r\none\r\n")
        await client.until(b"one")
        assert standby.holds == []

        has_written = True
        await events.send(b"3\r\ntwo\r\n")
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        await client.until(b"two")


async def test_drain_ends_the_wait_with_an_error(world_with):
    async with world_with() as (world, upstream):
        standby = Standby(world)
        client = await world.client()
        await client.send(GET)
        await standby.asked(1)
        assert await world.proxy.drain(upstream.name, 0.01) == 1
        standby.answer(True)
        answer = await client.rest()
        assert answer.startswith(b"HTTP/1.1 504 ")
        assert answer.count(b"HTTP/1.1 ") == 1


async def test_client_that_leaves_does_not_break_the_connection_that_its_response_came_on(world_with):
    async with world_with() as (world, upstream):
        standby = Standby(world)
        clients = [await world.client() for _ in range(2)]
        for count, client in enumerate(clients, 1):
            await client.send(GET)
            await standby.asked(count)
        clients[0].reset()
        await trio.sleep(0.03)
        standby.answer(True)
        standby.answer(True)
        assert (await clients[1].answer()).endswith(b"ok")

        standby.answer(True)
        await clients[1].send(GET)
        assert (await clients[1].answer()).endswith(b"ok")
        await until(lambda: world.proxy.stats().in_flight == 0)
        assert len(upstream.connections) == 2, "one besides that of the set-up"


async def test_stream_from_before_failover_is_reset(world_with):
    stream, events = streaming(CHUNKED)
    async with world_with(stream, hold=None) as (world, upstream):
        client = await world.client()
        await client.send(GET)
        await events.send(b"3\r\none\r\n")
        await client.until(b"one")

        world.route(upstream.target, hold=HOLD)
        await events.send(b"3\r\ntwo\r\n")
        with pytest.raises(trio.BrokenResourceError):
            await client.rest()
        assert b"two" not in client.buffer


@pytest.mark.parametrize("begins_on_the_fast_path", [False, True])
@pytest.mark.parametrize(("method", "status"), [(b"GET", b"200"), (b"DELETE", b"504")])
async def test_only_a_read_is_sent_again_if_the_owner_changes_while_it_waits(begins_on_the_fast_path, method, status):
    async with proxy_world() as world:
        upstream = await world.serve_by()
        client = await world.client()
        if begins_on_the_fast_path:
            await client.send(request())
            await client.answer()
        world.route(upstream.target, hold=HOLD)
        standby = Standby(world)
        await client.send(request(method))
        await standby.asked(1)

        world.route(upstream.target, hold=replace(HOLD, epoch=2))
        standby.answer(False)
        standby.answer(True)
        assert (await client.answer())[9:12] == status
        epochs = [hold.epoch for hold in standby.holds]
        assert epochs == ([1, 2] if method == b"GET" else [1])
        assert upstream.received.count(method + b" /") == len(epochs)


async def test_responses_that_arrive_together_share_one_check():
    clients_count = 8
    may_respond = trio.Event()
    checks = []

    async def respond_together(peer):
        while await peer.head():
            await may_respond.wait()
            peer.stream.socket._sock.send(OK)  # without a checkpoint, at which the proxy could run

    async with proxy_world() as world:
        upstream = await serve(world, respond_together)
        world.proxy.set_local_confirmer(lambda hold: not checks.append(hold))
        clients = [await world.client() for _ in range(clients_count)]
        for _ in range(2):  # the second time on the fast path
            may_respond = trio.Event()
            checks.clear()
            wanted = upstream.received.count(b"GET") + clients_count
            for client in clients:
                await client.send(GET)
            await until(lambda wanted=wanted: upstream.received.count(b"GET") == wanted)
            may_respond.set()
            for client in clients:
                assert (await client.answer()).endswith(b"ok")
        assert checks == [READ_HOLD]


async def test_interim_response_waits():
    stream, pieces = streaming(b"HTTP/1.1 103 Early Hints\r\nLink: </order/7>\r\n\r\n")
    async with proxy_world() as world:
        await serve(world, stream)
        standby = Standby(world)
        client = await world.client()
        await client.send(GET)
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.head()).startswith(b"HTTP/1.1 103 ")

        await pieces.send(OK)
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(False)
        assert (await client.head()).startswith(b"HTTP/1.1 504 ")


async def test_denial_of_an_auth_service_waits():
    async with proxy_world() as world:
        auth = await world.upstream(responding(b"302", b"Set-Cookie: session=1\r\n"), "auth")
        await serve(world, rules=RouteRules(ask=AskSpec(url=f"http://127.0.0.1:{auth.port}/")))
        standby = Standby(world)
        client = await world.client()
        await client.send(GET)
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.head()).startswith(b"HTTP/1.1 302 ")


async def test_read_is_retried_on_another_replica():
    async def vanish_once(peer):
        while await peer.head() and requests.pop():
            await peer.send(OK)

    requests = [True, False]
    async with proxy_world() as world:
        upstreams = [await world.upstream(vanish_once, name) for name in ("a", "b")]
        world.route(*(upstream.target for upstream in upstreams), hold=HOLD)
        Standby(world).answer(True)
        assert await status_without_standby(world, GET) == b"200"
        assert requests == []


@needs_pool
@pytest.mark.parametrize("change", ["a write", "a revocation"])
async def test_worker_uses_its_permit_until(tmp_path, owner, change):  # noqa: F811 - the fixture
    read_hold = replace(gates.HOLD, is_read=True)
    asked = []

    async def confirm(hold):
        asked.append(hold)
        assert owner.grants.confirms(hold)

    async with crewed_world(tmp_path) as world:
        upstream = await world.upstream()
        world.route(upstream.target, hold=gates.HOLD)
        world.proxy.confirm_writes = confirm
        world.proxy.set_permit_issuer(owner.grants.issue)
        await wait_until_both_listen()
        await wait_until_applied(world)
        owner.acknowledge()

        # On a busy machine a check can be late, and the worker then asks.
        client = await world.client()
        responses = 0
        while responses <= len(asked):
            await client.send(GET)
            assert (await client.answer()).endswith(b"ok")
            responses += 1
        assert set(asked) == {read_hold}

        if change == "a write":
            owner.file.write_bytes(b"unsynced")
        else:
            owner.grants.revoke_all()
        standby = Standby(world)
        await client.send(GET)
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(False)
        assert (await client.answer()).startswith(b"HTTP/1.1 504 ")
