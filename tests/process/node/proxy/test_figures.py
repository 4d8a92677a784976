"""On every path through the proxy, the figures that Orca shows agree with a client's own measurement.

A slow request takes at least `DELAY_S`, and at most what the client measures, however slow the machine is.
"""

import json
from contextlib import asynccontextmanager, closing
from functools import partial
from time import perf_counter
from types import SimpleNamespace

import pytest
import trio

from node.monitoring.prometheus import exposition
from node.monitoring.timeseries.request_rates import TrafficMetrics
from node.proxy import request_metrics
from node.proxy.access_log import open_access_log
from node.runtime.wasm.http_server import Limits
from orca.model.spec.route_rules import RouteRules
from tests.process.node.proxy import test_mesh_tunnels as mesh
from tests.process.node.proxy.test_http2 import speak
from tests.process.node.proxy.test_output_hold import HOLD
from tests.process.node.proxy.test_wasm_direct_calls import NOWHERE, inside_world
from tests.process.node.proxy.test_workers import crewed_world, wait_until_applied, wait_until_both_listen
from tests.support.certificates import TestAuthority
from tests.support.node.mesh.credentials import TrustedCluster
from tests.support.node.proxy.proxy_world import Peer, proxy_world, until

pytestmark = pytest.mark.long

WEB = "default/web"
DELAY_S = 0.3
FAST, SLOW, FAILING = "/a", "/quiet", "/trap"
"""The paths that the Wasm handler of `inside_world` knows."""
KEEP_ALIVE = b"HTTP/1.1 %d X\r\nContent-Length: 2\r\n\r\nok"


async def app(peer, response=KEEP_ALIVE, delay_s=DELAY_S):
    while head := await peer.head():
        await trio.sleep(delay_s if SLOW.encode() in head else 0)
        await peer.send(response % (500 if FAILING.encode() in head else 200))
        if response != KEEP_ALIVE:
            return


async def get(world, path, start=b"GET", more=b""):
    client = await world.client()
    await client.send(b"%b %b HTTP/1.1\r\nHost: a\r\nConnection: close\r\n%b\r\n" % (start, path.encode(), more))
    return int((await client.rest()).split()[1])


@asynccontextmanager
async def logged_world(directory):
    async with proxy_world(access_log=open_access_log("json", directory, shows_queries=False)) as world:
        yield world


@asynccontextmanager
async def direct(directory, response=KEEP_ALIVE, more=b""):
    async with logged_world(directory) as world:
        await world.serve_by(partial(app, response=response))
        yield world, partial(get, world, more=more)


@asynccontextmanager
async def http2(directory):
    async with direct(directory) as (world, _):
        client = await speak(world, await trio.to_thread.run_sync(TestAuthority))

        async def ask(path):
            return int((await client.answer(await client.ask(path)))[0])

        yield world, ask


@asynccontextmanager
async def workers(directory):
    async with crewed_world(directory, access_log="json") as world:
        await world.serve_by(app)
        await wait_until_both_listen()
        await wait_until_applied(world)
        yield world, partial(get, world)


@asynccontextmanager
async def tunnel(directory):
    with closing(TrustedCluster()) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setattr(mesh.Instance, "serve", lambda _, stream: app(Peer(stream)))
        async with logged_world(directory) as world, mesh.two_nodes(cluster) as (remote, _):
            world.proxy.set_remote_dialer(remote.dial)
            world.route(mesh.target())
            yield world, partial(get, world)


@asynccontextmanager
async def wasm(directory):
    async with inside_world(Limits()) as (world, speaker, _):
        log = world.proxy._traffic.access_log = open_access_log("json", directory, shows_queries=False)

        async def release():
            await until(lambda: len(speaker.requests) == 2)
            await trio.sleep(DELAY_S)
            speaker.may_answer.set()

        world.nursery.start_soon(log.run)
        world.nursery.start_soon(release)
        world.route(NOWHERE)
        yield world, partial(get, world)


@asynccontextmanager
async def queued(directory):
    async with logged_world(directory) as world:
        upstream = await world.serve_by(partial(app, delay_s=0))

        async def come_back():
            await until(lambda: world.proxy.stats().waiting == 1)
            await trio.sleep(DELAY_S)
            world.route(upstream.target)

        async def ask(path):
            if path == SLOW:
                world.route(queue_timeout_s=20.0)
                world.nursery.start_soon(come_back)
            return await get(world, path)

        yield world, ask


@asynccontextmanager
async def retried(directory):
    dropped = []

    async def drop_once(peer):
        while head := await peer.head():
            if SLOW.encode() in head and not dropped:
                dropped.append(await trio.sleep(DELAY_S))
                return
            await peer.send(KEEP_ALIVE % (500 if FAILING.encode() in head else 200))

    async with logged_world(directory) as world:
        await world.serve_by(drop_once)
        yield world, partial(get, world)
        assert world.proxy.stats().retries == 1


@asynccontextmanager
async def held(directory):
    async with logged_world(directory) as world:
        world.route((await world.upstream(partial(app, delay_s=0))).target, hold=HOLD)

        async def ask(path):
            async def confirm(_hold):
                await trio.sleep(DELAY_S if path == SLOW else 0)

            world.proxy.confirm_writes = confirm
            return await get(world, path, b"POST", b"Content-Length: 0\r\n")

        yield world, ask


@asynccontextmanager
async def timed_out(directory):
    async with logged_world(directory) as world:
        upstream = await world.upstream(partial(app, delay_s=60))

        async def ask(path):
            world.route(upstream.target, rules=RouteRules(timeout_s=DELAY_S if path == SLOW else 20.0))
            return await get(world, path)

        yield world, ask


PATHS = {
    "fast path": direct,
    "slow path": partial(direct, more=b"Expect: 100-continue\r\n"),
    "HTTP/1.0 app": partial(direct, response=b"HTTP/1.0 %d X\r\nContent-Length: 2\r\n\r\nok"),
    "close-delimited": partial(direct, response=b"HTTP/1.1 %d X\r\n\r\nok"),
    "HTTP/2": http2,
    "workers": workers,
    "mesh tunnel": tunnel,
    "Wasm direct call": wasm,
    "queued": queued,
    "retried": retried,
    "held": held,
    "timed out": timed_out,
}


def shown(world, figure):
    """Return the value of the time series, which `orca stats`, `orca top`, the dashboard and alerts read."""
    return TrafficMetrics().step(world.proxy.services(), 0, (), lambda _: True).shown[figure][WEB]


def scraped(world, name, **labels):
    families = exposition._proxy(SimpleNamespace(proxy=world.proxy.stats(), traffic=world.proxy.services()))
    samples = (one for family in families for one in family.samples)
    return sum(one.value for one in samples if one.name == name and labels.items() <= one.labels.items())


async def logged(directory, count):
    log = trio.Path(directory, "access.log")
    await log.touch()
    while (text := await log.read_text()).count("\n") < count:  # noqa: ASYNC110 - a thread or process writes it
        await trio.sleep(0.05)
    return {line["path"]: line for line in map(json.loads, text.splitlines())}


@pytest.mark.parametrize("name", PATHS)
async def test_figures_agree_with_the_client(name, tmp_path):
    async with PATHS[name](tmp_path) as (world, ask):
        statuses, seconds = {}, {}
        for path in (FAST, SLOW, FAILING):
            began = perf_counter()
            statuses[path] = await ask(path)
            seconds[path] = perf_counter() - began
        assert list(statuses.values()) == [200, 504 if name == "timed out" else 200, 500]
        errors = sum(one >= 500 for one in statuses.values())
        await until(lambda: scraped(world, "orca_service_answers_total") >= 3)

        assert 0.9 * DELAY_S <= shown(world, "latency_p95_s") <= 1.1 * max(seconds.values())
        assert shown(world, "error_share") == errors / 3
        failing = {path: 1 for path, status in statuses.items() if status >= 500}
        assert world.proxy.services()[WEB].failing_paths == failing

        assert scraped(world, "orca_service_answers_total", code="5xx") == errors
        assert scraped(world, "orca_proxy_responses_total", code="5xx") == errors
        assert scraped(world, "orca_proxy_requests_total") == scraped(world, "orca_service_answer_seconds_count") == 3
        assert scraped(world, "orca_service_answer_seconds_bucket", le="0.25") < 3
        assert 0.9 * DELAY_S <= scraped(world, "orca_service_answer_seconds_sum") <= 1.1 * sum(seconds.values())

        lines = await logged(tmp_path, 3)
        assert {path: line["status"] for path, line in lines.items()} == statuses
        assert 0.9 * DELAY_S <= lines[SLOW]["duration_ms"] / 1000 <= 1.1 * seconds[SLOW]


@pytest.mark.parametrize("more", [b"", b"Expect: 100-continue\r\n"], ids=["fast path", "slow path"])
async def test_client_that_gives_up_counts_with_the_time_that_it_waited(more, monkeypatch):
    monkeypatch.setattr(request_metrics, "STALLED_S", DELAY_S / 2)
    async with proxy_world() as world:
        upstream, client = await world.serve_by(partial(app, delay_s=60)), await world.client()
        began = perf_counter()
        await client.send(b"GET %b HTTP/1.1\r\nHost: a\r\n%b\r\n" % (SLOW.encode(), more))
        await until(lambda: bool(upstream.received))
        await trio.sleep(DELAY_S)
        client.reset()
        await until(lambda: not world.proxy.stats().in_flight)
        assert 0.9 * DELAY_S <= shown(world, "latency_p95_s") <= 1.1 * (perf_counter() - began)
        assert shown(world, "error_share") == 0
