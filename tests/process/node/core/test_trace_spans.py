"""Request tracing: sampling, `traceparent` and spans."""

import random
import socket

import pytest

from node.core.monitoring.trace_spans import SPANS_MAX, TraceParent, Tracer, read_traceparent
from node.monitoring.otlp.sdk_adapter import Collector
from tests.process.node.monitoring.otlp.collector import attributes, collecting
from tests.support.node.proxy.proxy_world import TrioClock, proxy_world

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
ASKED = f"00-{TRACE}-{SPAN}-01".encode()
"""The example of W3C Trace Context §3.2."""


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"00",
        ASKED.upper(),
        ASKED + b"-more",
        ASKED.replace(b"00-", b"ff-", 1),
        ASKED.replace(TRACE.encode(), b"0" * 32),
        ASKED.replace(SPAN.encode(), b"0" * 16),
    ],
)
def test_invalid_traceparent_is_ignored(text: bytes) -> None:
    assert read_traceparent(text) is None


def test_traceparent_of_a_later_version_is_parsed() -> None:
    assert read_traceparent(ASKED) == TraceParent(int(TRACE, 16), int(SPAN, 16), is_recorded=True)
    assert read_traceparent(ASKED.replace(b"00-", b"01-", 1) + b"-more") is not None
    unrecorded = read_traceparent(ASKED[:-1] + b"0")
    assert unrecorded is not None
    assert not unrecorded.is_recorded


def tracer(share: float = 0.0) -> Tracer:
    return Tracer(TrioClock(), random.Random(7), share)


async def test_target_sees_the_proxy_as_the_parent_of_a_traced_request() -> None:
    async with proxy_world() as world:
        following = tracer()
        world.proxy.set_tracer(following)
        upstream = await world.serve_by()
        client = await world.client()
        await client.send(b"GET /a?key=1 HTTP/1.1\r\nHost: x\r\nTraceparent: %b\r\n\r\n" % ASKED)
        assert b"200 OK" in await client.answer()
        await client.send(b"GET /b HTTP/1.1\r\nHost: x\r\n\r\n")
        assert b"200 OK" in await client.answer()
        await client.send(b"GET /c HTTP/1.1\r\nHost: x\r\ntraceparent: %b0\r\n\r\n" % ASKED[:-1])
        assert b"200 OK" in await client.answer()
    (span,) = following.take()
    assert (f"{span.trace:032x}", f"{span.parent:016x}") == (TRACE, SPAN)
    assert span.attributes["url.path"] == "/a", "a query may hold secrets"
    assert (span.name, span.attributes["http.response.status_code"]) == ("GET web", 200)
    first, second, third = upstream.received.lower().split(b"\r\n\r\n")[:3]
    assert b"traceparent: 00-%b-%016x-01" % (TRACE.encode(), span.id) in first
    assert b"traceparent" not in second
    assert b"traceparent: %b0" % ASKED[:-1] in third, "whose trace nobody records passes as it came"


async def test_untraced_requests_are_sampled_and_excess_spans_are_dropped() -> None:
    async with proxy_world() as world:
        following = tracer(share=1.0)
        world.proxy.set_tracer(following)
        await world.serve_by()
        client = await world.client()
        for _ in range(3):
            await client.send(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            await client.answer()
    spans = following.take()
    assert [span.parent for span in spans] == [0, 0, 0]
    assert len({span.trace for span in spans}) == 3
    for _ in range(SPANS_MAX + 2):
        following.add(spans[0])
    assert (len(following.take()), following.dropped) == (SPANS_MAX, 2)


def test_collector_gets_spans_and_an_outage_loses_only_spans() -> None:
    made = tracer()
    span = made.root_span("deploy web", 1_000, 2_500, {"orca.service": "default/web"}, is_error=True)
    with collecting() as far:
        assert Collector(far.url, {}, "n1", "n-1", timeout_s=5).send_spans([span])
    got = far.spans["deploy web"]
    assert (got.start_time_unix_nano, got.end_time_unix_nano) == (1_000_000_000, 2_500_000_000)
    assert attributes(got) == {"orca.service": "default/web"}
    assert got.status.code == 2
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    assert not Collector(f"http://127.0.0.1:{port}", {}, "n1", "n-1", timeout_s=0.2).send_spans([span])
