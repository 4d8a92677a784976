"""Requests, fan-out and chunked transfers, over streams in memory."""

from contextlib import asynccontextmanager

import msgspec
import pytest
import trio
from trio.testing import lockstep_stream_pair, memory_stream_pair

from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_all, ask_any
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, ErrorBody, NodeUnreachableError, NotAvailableError, PeerProtocolError

TIMEOUT_S = 5.0


class Greeting(msgspec.Struct, omit_defaults=True):
    text: str = ""
    error: ErrorBody | None = None


async def greet(peer, request):
    if request == "refuse":
        raise ConflictError("not now", hint="try later")
    if request == "hang":
        await trio.sleep_forever()
    return Greeting(f"{request}, {peer}")


class MemoryMesh:
    """Serves each stream with `handler`."""

    node = "own"

    def __init__(self, nursery):
        self.nursery = nursery
        self.handler = None
        self.dialed = []

    @asynccontextmanager
    async def connect(self, node, _purpose):
        near, far = memory_stream_pair()
        self.dialed.append(node)
        self.nursery.start_soon(self.handler, self.node, FrameStream(far))
        yield FrameStream(near)


def make_rpc(mesh, refusal=None):
    read_request = reader(msgspec.msgpack.Decoder(str), "request")
    read_response = reader(msgspec.msgpack.Decoder(Greeting), "greeting")
    return Rpc(mesh, Purpose.DOCTOR, greet, read_request, read_response, timeout_s=TIMEOUT_S, refusal=refusal)


@pytest.fixture
def rpc(nursery):
    mesh = MemoryMesh(nursery)
    rpc = make_rpc(mesh, lambda error: Greeting(error=error))
    mesh.handler = rpc.serve
    return rpc


async def test_only_requests_to_other_nodes_use_the_mesh(rpc):
    greeting = Greeting("hello, own")
    assert await rpc.call_all(("own", "other"), "hello") == {"own": greeting, "other": greeting}
    assert rpc.mesh.dialed == ["other"]


@pytest.mark.parametrize("node", ["own", "other"])
async def test_refusal_is_raised_with_its_class_and_hint(rpc, node):
    with pytest.raises(ConflictError, match="not now") as raised:
        await rpc.call(node, "refuse")
    assert raised.value.hint == "try later"


@pytest.mark.parametrize("node", ["own", "other"])
async def test_silent_node_is_unreachable_at_the_deadline(rpc, node, autojump_clock):
    with pytest.raises(NodeUnreachableError, match=f"{node} did not respond within 5 s"):
        await rpc.call(node, "hang")
    assert trio.current_time() == TIMEOUT_S


@pytest.mark.parametrize(("request_value", "error"), [("refuse", ConflictError), (7, PeerProtocolError)])
async def test_server_without_a_refusal_leaves_errors_to_the_mesh(request_value, error):
    near, far = map(FrameStream, memory_stream_pair())
    await near.send((msgspec.msgpack.encode(request_value),))
    with pytest.raises(error):
        await make_rpc(None).serve("other", far)


async def test_server_does_not_wait_forever_for_a_request(autojump_clock):
    _, far = memory_stream_pair()
    await make_rpc(None).serve("other", FrameStream(far))
    assert trio.current_time() == TIMEOUT_S


async def respond(node):
    if node.startswith("failing"):
        raise ConflictError("no")
    await trio.sleep({"fast": 1, "slow": 2, "dead": 100}[node])
    return node.upper()


async def test_failing_and_silent_nodes_are_absent_from_the_responses(autojump_clock):
    assert await ask_all(("failing", "dead", "slow", "fast"), respond, TIMEOUT_S) == {"fast": "FAST", "slow": "SLOW"}
    assert trio.current_time() == TIMEOUT_S


async def test_wanted_response_ends_the_wait_for_the_others(autojump_clock):
    responses = await ask_all(("dead", "slow", "fast"), respond, TIMEOUT_S, until=lambda response: response == "SLOW")
    assert (responses, trio.current_time()) == ({"fast": "FAST", "slow": "SLOW"}, 2)


async def test_any_node_that_succeeds_serves_the_request(autojump_clock):
    assert await ask_any(("failing-1", "fast", "failing-2"), respond, "; ".join) == ("fast", "FAST")


async def test_every_reason_is_reported_if_no_node_succeeds():
    with pytest.raises(NotAvailableError, match=r"^failing-1: no; failing-2: no$"):
        await ask_any(("failing-1", "failing-2"), respond, lambda reasons: "; ".join(sorted(reasons)))


async def test_transfer_may_outlast_the_deadline_of_one_chunk(autojump_clock, nursery):
    sender, receiver = (ChunkStream(FrameStream(end), "other", TIMEOUT_S) for end in memory_stream_pair())

    async def send():
        for chunk in (b"a", b"b", b""):
            await trio.sleep(TIMEOUT_S - 1)
            await sender.send(chunk)

    nursery.start_soon(send)
    assert [chunk async for chunk in receiver.chunks()] == [b"a", b"b"]


async def test_stalled_transfer_fails_in_either_direction(autojump_clock):
    near, _far = lockstep_stream_pair()
    stream = ChunkStream(FrameStream(near), "other", TIMEOUT_S)
    with pytest.raises(NodeUnreachableError, match="other stalled"):
        await stream.receive()
    with pytest.raises(NodeUnreachableError, match="other stopped reading"):
        await stream.send(b"a")
