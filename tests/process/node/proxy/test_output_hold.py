"""No path through the proxy lets a held response out before the writes before it are confirmed."""

import gzip
import math
import socket
from contextlib import closing

import h2.config
import h2.connection
import h2.events
import pytest
import trio
from msgspec.structs import replace

from node.proxy.routing.route_table import Preview
from node.runtime.wasm.http_server import Limits
from orca.errors import NotAvailableError
from orca.model.failover.settings import HELD_METHODS, WriteHold
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import RouteSpec
from tests.process.node.proxy import test_mesh_tunnels as mesh
from tests.process.node.proxy.test_http2 import speak
from tests.process.node.proxy.test_wasm_direct_calls import NOWHERE, inside_world
from tests.process.node.proxy.test_workers import crewed_world, wait_until_applied, wait_until_both_listen
from tests.support.certificates import TestAuthority
from tests.support.node.mesh.credentials import TrustedCluster
from tests.support.node.proxy.proxy_world import OK, proxy_world, simple, until

HOLD = WriteHold(project="default", group="g1", epoch=1, timeout_s=30.0)
READ_HOLD = replace(HOLD, is_read=True)
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
STREAMS = {
    "length": (b"1.1", b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nfirst", b"!", b"!"),
    "chunked": (b"1.1", CHUNKED + b"5\r\nfirst\r\n", b"0\r\n\r\n", b"\r\n0\r\n\r\n"),
    "close": (b"1.0", b"HTTP/1.1 200 OK\r\n\r\nfirst", b"", b""),
}
"""The client's version, what the app sends before and after a pause, and what the client gets after `first`."""


class Standby:
    """Answers each confirmation when the test says so."""

    def __init__(self, world):
        self.holds = []
        self._send, self._verdicts = trio.open_memory_channel(math.inf)
        world.proxy.confirm_writes = self._confirm

    async def _confirm(self, hold):
        self.holds.append(hold)
        if not await self._verdicts.receive():
            raise NotAvailableError("node-7 is down")

    def answer(self, is_stored):
        self._send.send_nowait(is_stored)

    async def asked(self, count):
        """Wait for that many calls, and long enough that a response which was let out would have arrived."""
        await until(lambda: len(self.holds) == count)
        await trio.sleep(0.03)


def request(method=b"POST", more=b"", version=b"1.1", body=b""):
    return b"%b / HTTP/%b\r\nHost: a\r\n%bContent-Length: %d\r\n\r\n%b" % (method, version, more, len(body), body)


def has_nothing(client):
    with socket.socket(fileno=socket.dup(client.stream.socket.fileno())) as bare:
        try:
            bare.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return not client.buffer.strip()
    return False


async def serve(world, handler=simple, **fields):
    upstream = await world.upstream(handler)
    world.route(upstream.target, hold=HOLD, **fields)
    return upstream


async def check_held(world, asked=None, hold=HOLD):
    """The same request fails and then succeeds on one connection, each time only after its single confirmation."""
    standby, client = Standby(world), await world.client()
    for count, is_stored in enumerate((False, True), 1):
        await client.send(asked or request())
        await standby.asked(count)
        assert has_nothing(client)
        standby.answer(is_stored)
        answer = await client.answer()
        assert answer.startswith(b"HTTP/1.1 200 " if is_stored else b"HTTP/1.1 504 ")
    assert standby.holds == [hold, hold]


@pytest.mark.parametrize("method", [*HELD_METHODS, "MOVE", "MKCOL", "MKCALENDAR", "UNKNOWN"])
async def test_modifying_request_is_held(method):
    async with proxy_world() as world:
        await serve(world)
        await check_held(world, request(method.encode()))


async def test_large_upload_is_held():
    async with proxy_world() as world:
        await serve(world)
        await check_held(world, request(body=b"x" * 500_000))


async def test_confirmation_begins_after_the_response_under_the_hold_that_chose_the_target():
    may_answer = trio.Event()

    async def late(peer):
        await peer.head()
        await may_answer.wait()
        await peer.send(OK)

    async with proxy_world() as world:
        upstream, standby, client = await serve(world, late), Standby(world), await world.client()
        await client.send(request())
        await until(lambda: bool(upstream.received))
        world.route(upstream.target, hold=replace(HOLD, epoch=2))
        await standby.asked(0)
        assert standby.holds == []
        may_answer.set()
        await standby.asked(1)
        assert standby.holds == [HOLD]


async def test_queued_request_takes_the_hold_of_the_table_that_gives_it_a_target():
    async with proxy_world() as world:
        world.route(hold=replace(HOLD, epoch=0), queue_timeout_s=20.0)
        standby, client = Standby(world), await world.client()
        await client.send(request())
        await until(lambda: world.proxy.stats().waiting == 1)
        await serve(world)
        await standby.asked(1)
        assert standby.holds == [HOLD]


async def test_proxy_without_a_confirmer_explains_and_blames_no_replica():
    async with proxy_world() as world:
        await serve(world, pages={"504": "Try again"})
        for _ in range(10):
            answer = await world.ask(request(more=b"Connection: close\r\n"))
            assert answer.startswith(b"HTTP/1.1 504 ")
            assert b"may or may not have taken effect" in answer
            assert b"Retry-After" not in answer
            assert b"default" not in answer
        assert (world.proxy.ejected(), world.proxy.stats().upstream_errors) == ((), 0)


async def test_list_with_the_common_methods_also_holds_the_others():
    async with proxy_world() as world:
        await serve(world, rules=RouteRules(hold=(*HELD_METHODS, "GET")))
        await check_held(world, request(b"MOVE"))


async def test_route_chooses_its_methods():
    routes = [RouteSpec(), RouteSpec(methods=("PUT",), rules=RouteRules(hold=()))]
    async with proxy_world() as world:
        await serve(world, routes=routes, rules=RouteRules(hold=("GET", "PUT")))
        for method in (b"POST", b"PUT"):
            assert (await world.ask(request(method, b"Connection: close\r\n"))).endswith(b"ok")
        await check_held(world, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")


@pytest.mark.parametrize(
    "fields",
    [
        {"routes": [RouteSpec(methods=("POST",))]},
        {"routes": [RouteSpec(headers={"x-beta": ""})]},
        {"preview": Preview("x-beta", 0)},
    ],
)
async def test_fork_and_preview_are_held(fields):
    async with proxy_world() as world:
        await serve(world, **fields)
        await check_held(world, request(more=b"X-Beta: 1\r\n"))


async def test_success_before_the_upload_is_held():
    async def early(peer):
        await peer.head()
        await peer.send(OK)

    async with proxy_world() as world:
        await serve(world, early)
        answer = await world.ask(b"PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 504 ")


@pytest.mark.parametrize("start", [b"GET / HTTP/1.1", b"POST / HTTP/1.1\r\nContent-Length: 0"])
async def test_upgrade_is_held(start):
    async def switch(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")

    async with proxy_world() as world:
        await serve(world, switch)
        client = await world.client()
        await client.send(start + b"\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        assert (await client.head()).startswith(b"HTTP/1.1 504 ")


async def test_output_after_an_upgrade_is_held_while_the_body_is_still_on_its_way():
    async def switch(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n")
        await peer.send((await peer.exactly(2)).upper())
        await trio.sleep_forever()

    async with proxy_world() as world:
        await serve(world, switch)
        standby, client = Standby(world), await world.client()
        await client.send(
            b"POST / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\nContent-Length: 4\r\n\r\n"
        )
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.head()).startswith(b"HTTP/1.1 101 ")

        await client.send(b"ok")
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(True)
        assert await client.exactly(2) == b"OK"


@pytest.mark.parametrize("is_stored", [True, False])
@pytest.mark.parametrize("framing", STREAMS)
async def test_stream_flows_but_its_end_is_confirmed_again(framing, is_stored):
    version, first, last, expected = STREAMS[framing]
    may_end = trio.Event()

    async def stream(peer):
        await peer.head()
        await peer.send(first)
        await may_end.wait()
        await peer.send(last)

    async with proxy_world() as world:
        await serve(world, stream)
        standby, client = Standby(world), await world.client()
        await client.send(request(more=b"Connection: close\r\n", version=version))
        await standby.asked(1)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.until(b"first")).startswith(b"HTTP/1.1 200 ")
        assert len(standby.holds) == 1
        may_end.set()
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(is_stored)
        if is_stored:
            assert await client.rest() == expected
        else:
            with pytest.raises(trio.BrokenResourceError):
                await client.rest()
        assert world.proxy.stats().upstream_errors == 0


async def test_compressed_response_is_confirmed_once():
    async def text(peer):
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5000\r\n\r\n" + b"x" * 5000)

    async with proxy_world() as world:
        await serve(world, text, rules=RouteRules(compress=True))
        standby = Standby(world)
        standby.answer(True)
        answer = await world.ask(request(more=b"Accept-Encoding: gzip\r\nConnection: close\r\n"))
        size, _, rest = answer.partition(b"\r\n\r\n")[2].partition(b"\r\n")
        assert (gzip.decompress(rest[: int(size, 16)]), standby.holds) == (b"x" * 5000, [HOLD])


@pytest.mark.parametrize("method", [b"PUT", b"DELETE"])
async def test_request_that_may_have_been_sent_is_not_replayed(method):
    async def vanish(peer):
        while (await peer.head()).startswith(b"GET"):
            await peer.send(OK)

    async with proxy_world() as world:
        upstreams = [await world.upstream(vanish, name) for name in ("a", "b")]
        world.route(*(one.target for one in upstreams), hold=HOLD)
        world.proxy.set_local_confirmer(lambda hold: hold.is_read)
        for _ in range(20):  # which leaves pooled connections, and a budget for retries
            await world.ask(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        answer = await world.ask(method + b" / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 502 ")
        assert sum(one.received.count(method + b" /") for one in upstreams) == 1


async def test_drain_waits_for_a_held_response_and_never_releases_it():
    async with proxy_world() as world:
        upstream, standby, client = await serve(world), Standby(world), await world.client()
        await client.send(request())
        await standby.asked(1)
        assert await world.proxy.drain(upstream.name, 0.01) == 1
        assert (await client.answer()).startswith(b"HTTP/1.1 504 ")
        assert world.proxy.stats().upstream_errors == 0


async def test_http2_client_is_held_and_an_unconfirmed_stream_is_reset():
    may_end = trio.Event()

    async def stream(peer):
        await peer.head()
        await peer.send(CHUNKED + b"5\r\nfirst\r\n")
        await may_end.wait()
        await peer.send(b"0\r\n\r\n")

    async with proxy_world() as world:
        await serve(world, stream)
        standby, client = Standby(world), await speak(world, TestAuthority())
        for method in ("GET", "POST"):
            standby.answer(False)
            assert (await client.answer(await client.ask(method=method)))[0] == "504"
        standby.answer(True)
        standby.answer(False)
        number = await client.ask(method="POST")
        while client.bodies[number] != b"first":
            await client.hear()
        may_end.set()
        while number not in client.over:
            await client.hear()
        assert client.over[number], "the stream must end with an error"


async def test_h2c_upstream_is_held():
    async def speak_h2c(peer):
        frames = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        frames.initiate_connection()
        async for received in peer.stream:
            for event in frames.receive_data(received):
                if isinstance(event, h2.events.StreamEnded):
                    frames.send_headers(event.stream_id, [(":status", "200")], end_stream=True)
            await peer.send(frames.data_to_send())

    async with proxy_world() as world:
        upstream = await world.upstream(speak_h2c)
        world.route(replace(upstream.target, speaks_http2=True), hold=HOLD)
        await check_held(world)


async def test_replica_behind_a_mesh_tunnel_is_held(monkeypatch):
    async with proxy_world() as world:
        upstream = await world.upstream()
        monkeypatch.setattr(mesh.Instance, "serve", upstream.serve)
        with closing(TrustedCluster()) as cluster:
            async with mesh.two_nodes(cluster) as (remote, _):
                world.proxy.set_remote_dialer(remote.dial)
                world.route(mesh.target(), hold=HOLD)
                await check_held(world)


@pytest.mark.parametrize(("asked", "hold"), [(request(body=b"a"), HOLD), (request(b"GET"), READ_HOLD)])
async def test_direct_call_of_a_wasm_replica_is_held(asked, hold):
    async with inside_world(Limits()) as (world, speaker, _):
        world.route(NOWHERE, hold=HOLD)
        await check_held(world, asked, hold)
        assert len(speaker.requests) == 2


@pytest.mark.parametrize("copy_max", [0, 5], ids=["in a worker", "passed to the node"])
async def test_worker_processes_hold(tmp_path, copy_max):
    async with crewed_world(tmp_path) as world:
        await serve(world, copy_max=copy_max)
        await wait_until_both_listen()
        await wait_until_applied(world)
        await check_held(world)
        await check_held(world, request(b"GET"), READ_HOLD)
