"""In-process Wasm modules are called directly, without a connection, unless the call would have to wait."""

import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from node.proxy.routing.route_table import Target
from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.guest_threads import Call, Outcome, Pool, Ticker
from node.runtime.wasm.http_server import Limits, Listener
from node.runtime.wasm.wagi import Request, Response, parse_response
from orca.model.ids import AllocationId
from orca.model.spec.route_rules import RouteRules
from tests.support.node.proxy.proxy_world import World, proxy_world, until

REPLICA = AllocationId("alloc-a")
NOWHERE = Target(allocation=REPLICA, port=80, host="127.0.0.1", host_port=1)
"""Nothing listens there, so a response proves that the call was made in-process."""


class Speaker:
    """A handler that does what the path says."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.calls: list[Call] = []
        self.may_answer = threading.Event()

    def run(self, request: Request, call: Call, sink: Sink) -> Outcome:
        self.requests.append(request)
        self.calls.append(call)
        word = request.target.decode().rpartition("/")[2]
        match word:
            case "trap":
                return Outcome(exit_code=134, is_trap=True, detail="it trapped")
            case "quiet":
                while not (self.may_answer.is_set() or call.must_stop()):
                    self.may_answer.wait(0.01)
                sink.write(b"content-type: text/plain\n\nat last")
            case "none":
                sink.write(b"status: 204\n\n")
            case "late" | "never":
                sink.write(b"content-type: text/plain\n\nfirst ")
                sink.flush()
                while word == "never" and not call.must_stop():
                    sink.write(b".")
                    call.sleep(0.01)
                call.sleep(0.1)
                sink.write(b"last")
            case _:
                length = int(word) if word.isdecimal() else 0
                sink.write(b"content-type: text/plain\n\n" + request.body)
                for _ in range(length // 1000):
                    sink.write(b"x" * 1000)
        return Outcome(exit_code=0)

    def read_head(self, sink: Sink, output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
        return parse_response(output, is_whole=is_whole)


@asynccontextmanager
async def inside_world(limits: Limits) -> AsyncIterator[tuple[World, Speaker, Listener]]:
    speaker = Speaker()
    listener = Listener(speaker, Pool("test-inside", 4), Ticker(lambda: None), lambda _text: None, limits)
    async with proxy_world() as world:
        world.nursery.start_soon(listener.serve)
        world.proxy.set_in_process_replicas({REPLICA: listener})
        await until(lambda: listener.has_capacity)
        yield world, speaker, listener
        await until(lambda: not listener.in_flight)
        assert listener.has_capacity


def asks(path: str, body: bytes = b"") -> bytes:
    line = b"Content-Length: %d\r\n" % len(body) if body else b""
    return b"%b /%b HTTP/1.1\r\nHost: a\r\n%b\r\n%b" % (b"POST" if body else b"GET", path.encode(), line, body)


async def test_short_responses_use_a_direct_call_and_others_a_connection() -> None:
    async with inside_world(Limits()) as (world, speaker, _):
        world.route(NOWHERE, rules=RouteRules(response_headers={"X-Ours": "yes"}))
        client = await world.client()
        for _ in range(3):
            await client.send(asks("a", b"hello"))
            answer = await client.answer()
            assert answer.startswith(b"HTTP/1.1 200 ")
            assert b"\r\nX-Ours: yes\r\n" in answer
            assert answer.endswith(b"\r\n\r\nhello")
        assert speaker.requests[0].method == "POST"
        assert (b"x-forwarded-for", b"127.0.0.1") in speaker.requests[0].headers
        await client.send(asks("none"))
        assert (await client.head()).startswith(b"HTTP/1.1 204 ")
        for length in (60_000, 100_000, 3_000_000):
            await client.send(asks(str(length)))
            head = await client.head()
            if b"ontent-Length: " in head or b"ontent-length: " in head:
                assert await client.exactly(length) == b"x" * length
            else:
                assert len((await client.until(b"0\r\n\r\n")).replace(b"x", b"")) < 10_000, "chunks"
        await client.send(asks("late"))
        await client.until(b"first ")
        assert b"last" in await client.until(b"0\r\n\r\n")
        await client.send(asks("trap"))
        assert (await client.head()).startswith(b"HTTP/1.1 500 ")


async def test_disconnected_or_drained_client_frees_the_run() -> None:
    async with inside_world(Limits(runs_max=1)) as (world, speaker, listener):
        world.route(NOWHERE)
        client = await world.client()
        await client.send(asks("never"))
        await client.until(b"first ")
        assert not listener.has_capacity
        client.reset()
        await until(lambda: listener.has_capacity)
        again = await world.client()
        await again.send(asks("never"))
        await again.until(b"first ")
        world.route()
        with trio.fail_after(4.0):  # less than the time that others have to end once they are cut off
            assert await world.proxy.drain(REPLICA, 0.1) == 1
        await until(lambda: listener.has_capacity)
        assert all(call.reason is not None for call in speaker.calls)


async def test_timed_out_client_gets_an_error_and_may_retry() -> None:
    async with inside_world(Limits()) as (world, speaker, _):
        world.route(NOWHERE, rules=RouteRules(timeout_s=1.5))
        client = await world.client()
        await client.send(asks("quiet"))
        assert (await client.answer()).startswith(b"HTTP/1.1 504 ")
        speaker.may_answer.set()
        world.route(NOWHERE)
        await client.send(asks("quiet"))
        assert (await client.answer()).endswith(b"at last")
