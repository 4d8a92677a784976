"""HTTP and TCP probes against real sockets."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from node.core.clock.real_clock import SystemClock
from node.runtime.docker.network import listening_sockets
from node.workloads.health.host_header import HostHeaders
from node.workloads.health.machine import BecameReady, BecameUnready, PortWait
from node.workloads.health.probe_runner import AcceptCheck, CheckResult, HealthDriver, run_check
from node.workloads.health.probe_selection import ProbeSet
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import HttpCheck, TcpCheck
from tests.unit.node.workloads.health.test_probe_runner import ask

Handler = Callable[[trio.SocketStream], Awaitable[None]]


@asynccontextmanager
async def workload(handler: Handler) -> AsyncIterator[Endpoint]:
    """A workload on loopback whose port 8080 is answered by `handler`."""
    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, handler, listeners)
        port = listeners[0].socket.getsockname()[1]
        yield Endpoint(port=8080, host="127.0.0.1", host_port=port)
        nursery.cancel_scope.cancel()


def answering(payload: bytes, seen: list[bytes] | None = None) -> Handler:
    async def handler(stream: trio.SocketStream) -> None:
        request = b""
        while b"\r\n\r\n" not in request:
            received = await stream.receive_some()
            if not received:
                return
            request += received
        if seen is not None:
            seen.append(request)
        await stream.send_all(payload)
        await stream.aclose()

    return handler


@pytest.mark.parametrize(
    ("answer", "ok", "detail"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", True, "HTTP 200"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", True, "HTTP 204"),
        (b"HTTP/1.0 301 Moved\r\nLocation: /elsewhere\r\n\r\n", True, "HTTP 301"),
        (b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n\r\nendless body", True, "HTTP 200"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", False, "HTTP 400"),
        (b"HTTP/1.1 503 Service Unavailable\r\n\r\n", False, "HTTP 503"),
        (b"SSH-2.0-OpenSSH\r\n\r\n", False, "invalid HTTP response"),
        (b"HTTP/1.1 200", False, "invalid HTTP response"),
        (b"", False, "closed the connection"),
        (b"HTTP/1.1 200 OK\r\nX: " + b"x" * 200_000, False, "invalid HTTP response"),
    ],
)
async def test_http_probe_passes_only_for_200_to_399(answer: bytes, ok: bool, detail: str) -> None:
    async with workload(answering(answer)) as endpoint:
        result = await ask(HttpCheck(path="/healthz"), endpoint)
    assert result.ok is ok, result
    assert detail in result.detail


async def test_http_probe_sends_the_configured_host_and_path() -> None:
    seen: list[bytes] = []
    async with workload(answering(b"HTTP/1.1 200 OK\r\n\r\n", seen)) as endpoint:
        await ask(HttpCheck(path="/ready?deep=1", host="shop.example"), endpoint)
        await ask(HttpCheck(path="/"), endpoint)
    assert seen[0].startswith(b"GET /ready?deep=1 HTTP/1.1\r\nHost: shop.example\r\n")
    assert b"Host: localhost\r\n" in seen[1]


async def test_unresponsive_workload_fails_at_the_timeout(autojump_clock: MockClock) -> None:
    async def mute(stream: trio.SocketStream) -> None:
        await trio.sleep_forever()

    async with workload(mute) as endpoint:
        autojump_clock.autojump_threshold = 0.05
        result = await ask(HttpCheck(path="/"), endpoint, timeout_s=30.0)
    assert result == CheckResult(ok=False, detail="GET :8080/ did not respond within 30 s")


async def test_tcp_probe_passes_when_the_port_accepts() -> None:
    async with workload(answering(b"")) as endpoint:
        assert (await ask(TcpCheck(), endpoint)).ok
        other = Endpoint(port=9090, host="127.0.0.1", host_port=endpoint.host_port)
        assert (await ask(TcpCheck(port=9090), endpoint, other)).ok
    refused = await ask(TcpCheck(), endpoint)
    assert not refused.ok
    assert "port 8080" in refused.detail


async def test_accept_check_passes_only_if_the_program_takes_the_connection() -> None:
    async with workload(answering(b"")) as endpoint:
        assert (await ask(AcceptCheck(), endpoint)).ok

    async def exit_without_accepting():
        await trio.lowlevel.wait_readable(listener.socket)
        await listener.aclose()

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(exit_without_accepting)
        endpoint = Endpoint(port=8080, host="127.0.0.1", host_port=listener.socket.getsockname()[1])
        assert not (await ask(AcceptCheck(), endpoint)).ok


async def test_program_that_loads_for_longer_than_the_accept_wait_is_not_ready_until_it_accepts(monkeypatch):
    monkeypatch.setattr(listening_sockets, "LISTENERS_MAX", 100_000)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port, cgroup = listener.socket.getsockname()[1], await trio.Path("/proc/self/cgroup").read_text()
    send, transitions = trio.open_memory_channel(100)

    async def listeners():
        return listening_sockets.read_listeners(os.getpid(), cgroup)

    async def hold_silently(_stream):
        await trio.sleep_forever()

    driver = HealthDriver(SystemClock())
    async with trio.open_nursery() as nursery:
        await nursery.start(driver.run)
        driver.start(
            "a",
            ProbeSet(port_wait=PortWait(ports=(port,), accept_wait_s=1e-9)),
            endpoints=lambda: [Endpoint(port=port, host="127.0.0.1", host_port=port)],
            main_port=port,
            exec_=None,
            publish=lambda _, transition: send.send_nowait(transition),
            listeners=listeners,
        )
        assert await transitions.receive() == BecameUnready(
            reason=f"port {port} is open, but the program accepts no connections"
        )
        nursery.start_soon(trio.serve_listeners, hold_silently, [listener])
        assert await transitions.receive() == BecameReady()
        nursery.cancel_scope.cancel()


async def test_invalid_path_is_a_probe_failure_and_not_an_exception() -> None:
    async with workload(answering(b"")) as endpoint:
        result = await ask(HttpCheck(path="/a b\r\nX: y"), endpoint)
    assert not result.ok
    assert "not a valid request" in result.detail


@asynccontextmanager
async def virtual_hosts(statuses):
    """Yield a function that probes a server with a status for each name, and returns the result and the names sent."""
    hosts, seen = HostHeaders(["a.test", "b.test"]), []

    async def handler(stream):
        seen.append((await stream.receive_some()).decode().partition("Host: ")[2].split()[0])
        if status := statuses.get(seen[-1]):
            await stream.send_all(f"HTTP/1.1 {status} X\r\n\r\n".encode())

    async def probe(host=None):
        seen.clear()
        check = HttpCheck(path="/", host=host)
        return await run_check(check, endpoints=[endpoint], main_port=8080, timeout_s=30, exec_=None, hosts=hosts), seen

    async with workload(handler) as endpoint:
        yield probe


@pytest.mark.parametrize("rejection", [400, 403, 404, 421, None])
async def test_probe_that_is_rejected_as_localhost_finds_the_domain_and_keeps_it(rejection):
    async with virtual_hosts({"localhost": rejection, "a.test": rejection, "b.test": 200}) as probe:
        for expected in (["localhost", "a.test", "b.test"], ["b.test"]):
            result, sent = await probe()
            assert (result.ok, sent) == (True, expected)


async def test_domain_does_not_hide_a_failure_under_localhost():
    statuses = {"a.test": 301}
    async with virtual_hosts(statuses) as probe:
        for status in (503, 200, 404):
            statuses["localhost"] = status
            result, sent = await probe()
            assert (result.ok, sent) == (status == 200, ["localhost"])


async def test_probe_that_is_rejected_under_every_name_points_to_the_setting():
    async with virtual_hosts(dict.fromkeys(["localhost", "a.test", "b.test", "own.test"], 400)) as probe:
        assert "localhost or a.test or b.test; set health.host" in (await probe())[0].detail
        assert (await probe("own.test"))[1] == ["own.test"]
