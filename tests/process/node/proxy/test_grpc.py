"""gRPC through the proxy: a real client and a real server, which speaks HTTP/2 without TLS and nothing else."""

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

import grpc
import h2.config
import h2.connection
import h2.events
import msgspec
import pytest
import trio

from tests.process.node.proxy.tls_world import show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import Peer, World, proxy_world

BIG = b"x" * 3_000_000


def _handlers() -> grpc.GenericRpcHandler:
    def echo(request: bytes, context: grpc.ServicerContext) -> bytes:
        context.set_trailing_metadata((("said", "at the end"),))
        return request

    def refuse(request: bytes, context: grpc.ServicerContext) -> bytes:
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"not {request.decode()}")
        return b""

    def count(request: bytes, _: grpc.ServicerContext) -> Iterator[bytes]:
        yield from (b"%d" % number for number in range(int(request)))

    def answer_each(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
        for one in requests:
            yield one.upper()

    return grpc.method_handlers_generic_handler(
        "test.Echo",
        {
            "Echo": grpc.unary_unary_rpc_method_handler(echo),
            "Refuse": grpc.unary_unary_rpc_method_handler(refuse),
            "Count": grpc.unary_stream_rpc_method_handler(count),
            "Talk": grpc.stream_stream_rpc_method_handler(answer_each),
        },
    )


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """Of a server."""
    server = grpc.server(ThreadPoolExecutor(8))
    server.add_generic_rpc_handlers((_handlers(),))
    made = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield made
    server.stop(0).wait()


async def call(world: World, port: int, ask: Callable[[grpc.Channel], Any]) -> Any:
    """What `ask` gives with a channel through the proxy."""
    authority = TestAuthority()
    show(world, authority, "a.example")
    upstream = await world.upstream()
    world.route(msgspec.structs.replace(upstream.target, host_port=port, speaks_http2=True))
    options = [("grpc.ssl_target_name_override", "a.example")]

    def run() -> Any:
        credentials = grpc.ssl_channel_credentials(authority.pem)
        with contextlib.closing(grpc.secure_channel(f"127.0.0.1:{world.tls_port}", credentials, options)) as channel:
            return ask(channel)

    return await trio.to_thread.run_sync(run)


async def test_grpc_responses_include_trailers(port: int) -> None:
    def ask(channel: grpc.Channel) -> list[Any]:
        echo = channel.unary_unary("/test.Echo/Echo")
        found = []
        for request in (b"hello", b"", BIG):
            answer, said = echo.with_call(request, timeout=20)
            found.append((answer == request, dict(said.trailing_metadata())["said"]))
        return found

    async with proxy_world() as world:
        assert await call(world, port, ask) == [(True, "at the end")] * 3


async def test_grpc_error_keeps_its_code_and_message(port: int) -> None:
    def ask(channel: grpc.Channel) -> Any:
        with pytest.raises(grpc.RpcError) as refused:
            channel.unary_unary("/test.Echo/Refuse")(b"now", timeout=20)
        return refused.value

    async with proxy_world() as world:
        error = await call(world, port, ask)
        assert (error.code(), error.details()) == (grpc.StatusCode.FAILED_PRECONDITION, "not now")


async def test_streams_are_bidirectional(port: int) -> None:
    def ask(channel: grpc.Channel) -> tuple[list[bytes], list[bytes]]:
        counted = list(channel.unary_stream("/test.Echo/Count")(b"300", timeout=20))
        heard: list[bytes] = []
        turns: SimpleQueue[bytes] = SimpleQueue()

        def speak() -> Iterator[bytes]:
            for word in (b"one", b"two", b"three"):
                yield word
                assert turns.get(timeout=20) == word.upper(), "the next word waits for the answer to this one"

        for answer in channel.stream_stream("/test.Echo/Talk")(speak(), timeout=20):
            heard.append(answer)
            turns.put(answer)
        return counted, heard

    async with proxy_world() as world:
        counted, heard = await call(world, port, ask)
        assert counted == [b"%d" % number for number in range(300)]
        assert heard == [b"ONE", b"TWO", b"THREE"]


async def test_replica_that_is_gone_is_unavailable(port: int) -> None:
    def ask(channel: grpc.Channel) -> Any:
        with pytest.raises(grpc.RpcError) as refused:
            channel.unary_unary("/test.Echo/Echo")(b"x", timeout=20)
        return refused.value.code()

    async with proxy_world() as world:
        assert await call(world, 1, ask) is grpc.StatusCode.UNAVAILABLE


async def test_replica_that_drops_a_call_fails_only_that_call() -> None:
    """Where it says nothing but a reset, the proxy answers for it, and the next call is served."""

    async def drop(peer: Peer) -> None:
        frames = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        frames.initiate_connection()
        await peer.send(frames.data_to_send())
        while await peer.more():
            events = frames.receive_data(peer.buffer)
            peer.buffer = b""
            for event in events:
                if isinstance(event, h2.events.RequestReceived):
                    frames.reset_stream(event.stream_id or 0, 2)
            await peer.send(frames.data_to_send())

    async with proxy_world() as world:
        upstream = await world.upstream(drop)
        world.route(msgspec.structs.replace(upstream.target, speaks_http2=True))
        for _ in range(2):
            assert b" 502 " in await world.ask(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
