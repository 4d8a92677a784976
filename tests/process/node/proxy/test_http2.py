"""HTTP/2 in front of the proxy, by the library h2 as a client, and by curl."""

import contextlib
import shutil
import ssl
from collections import defaultdict
from pathlib import Path
from typing import Any

import h2.config
import h2.connection
import h2.events
import pytest
import trio

from node.proxy.errors import BadHeadError
from node.proxy.http1.header_parser import Field
from node.proxy.http2.connection import CONNECTION_WINDOW_BYTES
from node.proxy.http2.frame_limiter import FRAMES_MAX, FRAMES_PER_S, frame_limiter
from node.proxy.http2.header_translation import request_bytes
from node.proxy.http2.wide_windows import EXTRA_BYTES
from node.proxy.limits import ProxyLimits
from tests.process.node.proxy.tls_world import TlsPeer, connect, show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import Peer, World, length_of, proxy_world, simple, until

MEGABYTE = bytes(range(256)) * 4096
HEAD = ((b":method", b"GET"), (b":scheme", b"https"), (b":authority", b"a.example"), (b":path", b"/"))


@pytest.fixture(scope="module")
def authority() -> TestAuthority:
    return TestAuthority()


def secure(authority: TestAuthority) -> ssl.SSLContext:
    context = authority.client_context()
    context.set_alpn_protocols(["h2", "http/1.1"])
    return context


class Client:
    """A client with one connection; keeps what each stream got."""

    def __init__(self, peer: TlsPeer) -> None:
        self.peer = peer
        self.frames = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True, header_encoding="utf-8"))
        self.heads: dict[int, dict[str, str]] = {}
        self.bodies: dict[int, bytearray] = defaultdict(bytearray)
        self.over: dict[int, int | None] = {}
        """How each stream ended: None well, else by which error."""
        self.reads_bodies = True
        self.goodbye: int | None = None

    async def ask(self, path: str = "/", *more: tuple[str, str], body: bytes | None = None, method: str = "") -> int:
        number: int = self.frames.get_next_available_stream_id()
        request_method = method or ("GET" if body is None else "POST")
        head = [(":method", request_method), (":scheme", "https"), (":authority", "a.example"), (":path", path), *more]
        self.frames.send_headers(number, head, end_stream=body is None)
        if body is None:
            await self.say()
        else:  # the first frame of it goes out with the head
            await self.upload(number, body)
        return number

    async def upload(self, number: int, body: bytes) -> None:
        while body:
            room = min(self.frames.local_flow_control_window(number), self.frames.max_outbound_frame_size)
            if not room:
                await self.hear()
                continue
            self.frames.send_data(number, body[:room])
            body = body[room:]
            await self.say()
        self.frames.end_stream(number)
        await self.say()

    async def say(self) -> None:
        await self.peer.send(self.frames.data_to_send())

    async def hear(self) -> None:
        received = await self.peer.tls.receive_some(65536)
        assert received, "the connection ended"
        for event in self.frames.receive_data(received):
            match event:
                case h2.events.ResponseReceived(stream_id=int(number), headers=headers):
                    self.heads[number] = {str(name): str(value) for name, value in headers or []}
                case h2.events.DataReceived(stream_id=int(number), data=data, flow_controlled_length=length):
                    self.bodies[number] += data or b""
                    if self.reads_bodies:
                        self.frames.acknowledge_received_data(length or 0, number)
                case h2.events.StreamEnded(stream_id=int(number)):
                    self.over[number] = None
                case h2.events.StreamReset(stream_id=int(number), error_code=code):
                    self.over.setdefault(number, int(code or 0))
                case h2.events.ConnectionTerminated(error_code=code):
                    self.goodbye = int(code or 0)
        await self.say()

    async def answer(self, number: int) -> tuple[str, bytes]:
        while number not in self.over:
            await self.hear()
        assert self.over[number] is None, f"stream {number} was reset: {self.over[number]}"
        return self.heads[number][":status"], bytes(self.bodies[number])


async def speak(world: World, authority: TestAuthority) -> Client:
    show(world, authority, "a.example")
    peer = await connect(world, secure(authority))
    assert peer.tls.selected_alpn_protocol() == "h2"
    client = Client(peer)
    client.frames.initiate_connection()
    await client.say()
    return client


async def test_requests_are_served_and_the_replica_gets_the_client_address(authority: TestAuthority) -> None:
    async with proxy_world() as world:
        upstream = await world.serve_by()
        client = await speak(world, authority)
        for _ in range(3):
            number = await client.ask("/a?b=c", ("cookie", "x=1"), ("cookie", "y=2"))
            assert await client.answer(number) == ("200", b"ok")
        assert upstream.received.count(b"GET /a?b=c HTTP/1.1\r\nHost: a.example\r\n") == 3
        assert upstream.received.count(b"cookie: x=1; y=2\r\n") == 3
        assert upstream.received.count(b"X-Forwarded-Proto: https\r\n") == 3
        assert upstream.received.count(b"X-Forwarded-For: 127.0.0.1\r\n") == 3
        assert world.proxy.stats().requests == 3


@pytest.mark.parametrize(("free_bytes", "is_wide"), [(EXTRA_BYTES, True), (EXTRA_BYTES - 1, False)])
async def test_upload_gets_a_wide_window_from_the_budget_and_returns_it(authority, free_bytes, is_wide) -> None:
    async def swallow(peer: Peer) -> None:
        await peer.head()
        await peer.until(b"0\r\n\r\n")
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    async with proxy_world() as world:
        await world.serve_by(swallow)
        budget = world.proxy._traffic.window_budget
        budget.free_bytes = free_bytes
        client = await speak(world, authority)
        assert await client.answer(await client.ask(body=b"x" * 1_000_000)) == ("200", b"ok")
        assert (client.frames.outbound_flow_control_window > CONNECTION_WINDOW_BYTES) == is_wide
        assert budget.free_bytes == free_bytes - EXTRA_BYTES * is_wide

        await client.peer.tls.aclose()
        await until(lambda: budget.free_bytes == free_bytes)


async def test_request_line_is_repaired_as_in_http_1(authority: TestAuthority) -> None:
    async with proxy_world() as world:
        upstream = await world.serve_by()
        client = await speak(world, authority)
        assert await client.answer(await client.ask("/?q=café", method="patch")) == ("200", b"ok")
        assert b"PATCH /?q=caf%C3%A9 HTTP/1.1\r\n" in upstream.received


async def test_slow_response_blocks_no_other_stream(authority: TestAuthority) -> None:
    released = trio.Event()

    async def handler(peer: Peer) -> None:
        while head := await peer.head():
            if b"/slow" in head:
                await released.wait()
            name = head.split()[1]
            await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(name), name))

    async with proxy_world() as world:
        await world.serve_by(handler)
        client = await speak(world, authority)
        slow = await client.ask("/slow")
        others = [await client.ask(f"/{number}") for number in range(50)]
        assert [await client.answer(one) for one in others] == [("200", b"/%d" % one) for one in range(50)]
        assert slow not in client.over
        released.set()
        assert await client.answer(slow) == ("200", b"/slow")


@pytest.mark.parametrize("says_length", [True, False])
@pytest.mark.parametrize("body", [b"short enough to come with its head", MEGABYTE], ids=len)
async def test_bodies_go_both_ways(authority: TestAuthority, body: bytes, says_length: bool) -> None:
    async def echo(peer: Peer) -> None:
        head = await peer.head()
        if length_of(head):
            body = await peer.exactly(length_of(head))
        else:
            assert b"transfer-encoding: chunked" in head.lower()
            body = b""
            while size := int((await peer.until(b"\r\n")).strip() or b"0", 16):
                body += await peer.exactly(size)
                await peer.exactly(2)
        await peer.send(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body)
        peer.stream.socket.shutdown(1)

    async with proxy_world() as world:
        await world.serve_by(echo)
        client = await speak(world, authority)
        more = (("content-length", str(len(body))),) if says_length else ()
        status, echoed = await client.answer(await client.ask("/", *more, body=body))
        assert (status, echoed == body) == ("200", True)


async def test_unread_response_backpressures_only_its_replica(authority: TestAuthority) -> None:
    sent = 0

    async def handler(peer: Peer) -> None:
        nonlocal sent
        while head := await peer.head():
            if b"/long" not in head:
                await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
                continue
            await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (100 * len(MEGABYTE)))
            for _ in range(100):
                await peer.send(MEGABYTE)
                sent += 1

    async with proxy_world() as world:
        await world.serve_by(handler)
        client = await speak(world, authority)
        client.reads_bodies = False
        long = await client.ask("/long")
        while len(client.bodies[long]) < 65_535:  # the whole of its window
            await client.hear()
        client.frames.increment_flow_control_window(100_000)  # there is room on the connection, not in the stream
        assert await client.answer(await client.ask("/short")) == ("200", b"ok")
        assert sent < 20, "backpressure must reach the replica"
        assert len(client.bodies[long]) == 65_535


async def test_cancelled_request_is_cancelled_at_its_replica(authority: TestAuthority) -> None:
    gone = trio.Event()

    async def handler(peer: Peer) -> None:
        if b"/hang" in await peer.head():
            with contextlib.suppress(trio.BrokenResourceError):
                assert not await peer.more()
            gone.set()
        else:
            await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    async with proxy_world() as world:
        upstream = await world.serve_by(handler)
        client = await speak(world, authority)
        number = await client.ask("/hang")
        await until(lambda: b"/hang" in upstream.received)
        client.frames.reset_stream(number, 8)
        await client.say()
        await gone.wait()
        assert await client.answer(await client.ask("/other")) == ("200", b"ok")


async def test_truncated_response_is_reset_and_never_ended_cleanly(authority: TestAuthority) -> None:
    async def handler(peer: Peer) -> None:
        await peer.head()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf")
        peer.reset()

    async with proxy_world() as world:
        await world.serve_by(handler)
        client = await speak(world, authority)
        number = await client.ask()
        while number not in client.over:
            await client.hear()
        assert client.over[number] == 2
        assert bytes(client.bodies[number]) in (b"", b"half")


@pytest.mark.parametrize("body", [None, b"with a body"])
async def test_late_response_for_a_cancelled_stream_affects_no_other(
    authority: TestAuthority, body: bytes | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client's reset is heard, and the answer is there, before its task could be told."""
    left: set[int] = set()
    send = h2.connection.H2Connection.send_headers

    def race(frames: h2.connection.H2Connection, number: int, *args: Any, **settings: Any) -> None:
        if not frames.config.client_side and number == 1 and number not in left:
            left.add(number)
            frames.reset_stream(number)
        send(frames, number, *args, **settings)

    monkeypatch.setattr(h2.connection.H2Connection, "send_headers", race)
    async with proxy_world() as world:
        await world.serve_by()
        client = await speak(world, authority)
        await client.ask(body=body)
        assert await client.answer(await client.ask("/other")) == ("200", b"ok")
        assert left == {1}


async def test_proxy_pages_and_bodyless_responses_arrive(authority: TestAuthority) -> None:
    async with proxy_world() as world:
        client = await speak(world, authority)
        status, page = await client.answer(await client.ask())
        assert (status, page.splitlines()[0]) == ("404", b"404 Not Found")
        await world.serve_by(simple)
        number = await client.ask(method="HEAD")
        assert await client.answer(number) == ("200", b"")
        assert client.heads[number]["content-length"] == "2"


async def test_reset_flood_closes_the_connection(authority: TestAuthority, monkeypatch: pytest.MonkeyPatch) -> None:
    """Requests that are begun and dropped cost a server far more than the client (CVE-2023-44487)."""
    burst = 200
    monkeypatch.setattr("node.proxy.http2.frame_limiter.FRAMES_MAX", burst)
    monkeypatch.setattr("node.proxy.http2.frame_limiter.FRAMES_PER_S", 0.0)  # a slow host would stay within the refill
    async with proxy_world(ProxyLimits(linger_timeout_s=0.2)) as world:
        upstream = await world.serve_by()
        client = await speak(world, authority)
        with contextlib.suppress(trio.BrokenResourceError):
            for _ in range(burst * 2):
                number = client.frames.get_next_available_stream_id()
                client.frames.send_headers(number, HEAD, end_stream=True)
                client.frames.reset_stream(number, 8)
                await client.say()
        await until(lambda: world.proxy.stats().connections == 0)
        assert upstream.received.count(b"GET") <= burst + 20
        again = await speak(world, authority)
        assert await again.answer(await again.ask()) == ("200", b"ok")


NOISE = (b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n", b"\x00" * 100, b"PRI * HTTP/2.0\r\n\r\n")


@pytest.mark.parametrize("noise", NOISE)
async def test_invalid_http2_closes_the_connection(authority: TestAuthority, noise: bytes) -> None:
    async with proxy_world(ProxyLimits(linger_timeout_s=0.1)) as world:
        show(world, authority, "a.example")
        peer = await connect(world, secure(authority))
        await peer.send(noise)
        if noise.startswith(b"PRI"):
            await peer.tls.aclose()
        else:
            await peer.rest()
        await until(lambda: world.proxy.stats().connections == 0)


async def test_idle_connection_is_ended(authority: TestAuthority) -> None:
    async with proxy_world(ProxyLimits(idle_timeout_s=0.2, linger_timeout_s=0.1)) as world:
        await world.serve_by()
        client = await speak(world, authority)
        assert await client.answer(await client.ask()) == ("200", b"ok")
        while client.goodbye is None:
            await client.hear()
        assert client.goodbye == 0
        await until(lambda: world.proxy.stats().connections == 0)


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is missing (apt install curl)")
async def test_curl_works_over_http2(authority: TestAuthority, tmp_path: Path) -> None:
    async with proxy_world() as world:
        await world.serve_by()
        show(world, authority, "a.example")
        (tmp_path / "ca.pem").write_bytes(authority.pem)
        where = ("--cacert", str(tmp_path / "ca.pem"), "--connect-to", f"a.example:443:127.0.0.1:{world.tls_port}")
        done = await trio.run_process(
            ["curl", "-sS", "--http2", *where, "-w", "%{http_version} %{response_code}", "https://a.example/"],
            capture_stdout=True,
        )
        assert done.stdout == b"ok2 200"


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is missing (apt install curl)")
async def test_stopping_proxy_sends_goaway_and_finishes_requests(authority: TestAuthority, tmp_path: Path) -> None:
    may_answer = trio.Event()

    async def late(peer: Peer) -> None:
        await peer.head()
        await may_answer.wait()
        await peer.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    async with proxy_world() as world:
        upstream = await world.serve_by(late)
        show(world, authority, "a.example")
        (tmp_path / "ca.pem").write_bytes(authority.pem)
        where = ("--cacert", str(tmp_path / "ca.pem"), "--connect-to", f"a.example:443:127.0.0.1:{world.tls_port}")
        asked = ["curl", "-svS", "--http2", *where, "-w", "%{response_code}", "https://a.example/"]

        async def end() -> None:
            await until(lambda: bool(upstream.received))
            async with trio.open_nursery() as both:
                both.start_soon(world.proxy.shut_down, 20.0, lambda _: None)
                await trio.sleep(0.1)
                may_answer.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(end)
            with trio.fail_after(10):
                done = await trio.run_process(asked, capture_stdout=True, capture_stderr=True)
        assert done.stdout == b"ok200"
        assert b"GOAWAY" in done.stderr or b"Closing connection" in done.stderr


def test_request_becomes_one_head() -> None:
    fields = (*HEAD, (b"accept", b"*/*"))
    assert request_bytes(fields, has_body=False) == b"GET / HTTP/1.1\r\nhost: a.example\r\naccept: */*\r\n\r\n"
    waiting = request_bytes((*HEAD, (b"te", b"trailers")), has_body=False)
    assert waiting.endswith(b"\r\nte: trailers\r\nconnection: te\r\n\r\n")
    long = request_bytes((*HEAD, (b"content-length", b"5")), has_body=True)
    assert long.endswith(b"\r\ncontent-length: 5\r\n\r\n")
    assert request_bytes(HEAD, has_body=True).endswith(b"\r\ntransfer-encoding: chunked\r\n\r\n")


INJECTED = b"x\r\nGET /admin HTTP/1.1\r\nhost: b"


@pytest.mark.parametrize(
    "fields",
    [
        (*HEAD, (b"a", INJECTED)),
        (*HEAD, (b"a: b\r\nc", b"d")),
        (*HEAD, (b"a", b"b\x00")),
        (*HEAD[:3], (b":path", b"/ HTTP/1.1\r\nhost: b\r\n\r\n")),
        (*HEAD[:3], (b":path", b"/a b")),
        (*HEAD[:3], (b":path", b"")),
        (*HEAD[:3], (b":path", b"http://b.example/")),
        ((b":method", b"GET / HTTP/1.1\r\nx: y"), *HEAD[1:]),
        ((b":method", b""), *HEAD[1:]),
        (*HEAD[:2], (b":authority", b"a\r\nb: c"), HEAD[3]),
        (*HEAD[:2], HEAD[3]),
        (*HEAD, (b"host", b"b.example")),
        (*HEAD, (b"transfer-encoding", b"chunked")),
        (*HEAD, (b"connection", b"upgrade")),
        (*HEAD, (b"content-length", b"1"), (b"content-length", b"2")),
        (*HEAD, (b"Upper", b"case")),
        (*HEAD, (b"a", b"b"), (b":path", b"/late")),
        (*HEAD, (b":path", b"/twice")),
        (*HEAD, (b":protocol", b"websocket")),
    ],
)
def test_ambiguous_request_is_never_converted_to_a_head(fields: tuple[Field, ...]) -> None:
    with pytest.raises(BadHeadError):
        request_bytes(fields, has_body=False)


def test_frame_allowance_refills_over_time() -> None:
    allowance = frame_limiter(0.0)
    assert [allowance.take(0.0) for _ in range(FRAMES_MAX + 1)] == [True] * FRAMES_MAX + [False]
    assert allowance.take(1 / FRAMES_PER_S)
    assert not allowance.take(1 / FRAMES_PER_S)
