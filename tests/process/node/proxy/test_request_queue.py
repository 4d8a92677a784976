"""Requests for a service that has no ready replica at the moment wait for one, within bounds."""

import pytest
import trio
import trio.testing

from node.proxy.routing.outlier_detection import STREAK
from orca.model.spec.route_rules import AskSpec, RouteRules
from tests.process.node.proxy.test_server import CLOSING_GET, GET, refused_target
from tests.support.node.proxy.proxy_world import OK, Peer, proxy_world, until


async def test_request_waits_for_the_first_replica_that_becomes_ready() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(queue_timeout_s=20.0)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        world.route(queue_timeout_s=20.0)
        world.route(upstream.target, queue_timeout_s=20.0)
        assert (await client.rest()).endswith(b"ok")
        stats = world.proxy.stats()
        assert (stats.waiting, stats.waited, stats.responses[2]) == (0, 1, 1)


async def test_body_of_a_waiting_request_arrives_whole() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(queue_timeout_s=20.0)
        client = await world.client()
        await client.send(b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 6\r\n\r\nabc")
        await until(lambda: world.proxy.stats().waiting == 1)
        world.route(upstream.target, queue_timeout_s=20.0)
        await client.send(b"def")
        assert (await client.rest()).endswith(b"ok")
        assert upstream.received.endswith(b"\r\n\r\nabcdef")


async def test_queue_wait_is_limited_by_the_service_timeout() -> None:
    async with proxy_world() as world:
        world.route(queue_timeout_s=0.05)
        answer = await world.ask(CLOSING_GET)
        assert answer.startswith(b"HTTP/1.1 503 ")
        assert b"\r\nRetry-After: 1\r\n" in answer
        assert world.proxy.stats().waiting == 0
        assert [(one.failed, sum(one.answers)) for one in world.proxy.services().values()] == [(1, 0)]


async def test_requests_over_the_queue_limit_are_rejected_immediately() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(queue_timeout_s=20.0, queue_max=1)
        first = await world.client()
        await first.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        assert list(world.proxy.queues().values()) == [1.0], "all of its room is taken"
        assert (await world.ask(CLOSING_GET)).startswith(b"HTTP/1.1 503 ")
        world.route(upstream.target, queue_timeout_s=20.0, queue_max=1)
        assert (await first.rest()).endswith(b"ok")


async def test_route_that_is_removed_meanwhile_ends_the_wait() -> None:
    async with proxy_world() as world:
        world.route(queue_timeout_s=20.0)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        world.route(routes=())
        assert (await client.rest()).startswith(b"HTTP/1.1 404 ")


async def test_disconnected_client_frees_its_queue_slot() -> None:
    async with proxy_world() as world:
        world.route(queue_timeout_s=20.0)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        client.reset()
        await until(lambda: world.proxy.stats().waiting == 0)


async def test_request_whose_only_replica_has_just_died_waits_for_the_next_one() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(refused_target(), queue_timeout_s=20.0)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        world.route(queue_timeout_s=20.0)
        await trio.testing.wait_all_tasks_blocked()
        world.route(upstream.target, queue_timeout_s=20.0)
        assert (await client.rest()).endswith(b"ok")


async def test_refused_connections_return_502_well_before_the_queue_timeout() -> None:
    async with proxy_world() as world:
        world.route(refused_target(), queue_timeout_s=20.0)
        with trio.fail_after(5):
            assert (await world.ask(CLOSING_GET)).startswith(b"HTTP/1.1 502 ")


async def test_requests_over_the_replica_concurrency_limit_are_queued() -> None:
    answered: list[bytes] = []
    most = under_way = 0
    may_answer = trio.Event()

    async def work(peer: Peer) -> None:
        nonlocal most, under_way
        while head := await peer.head():
            under_way += 1
            most = max(most, under_way)
            await may_answer.wait()
            await trio.sleep(0.01)
            answered.append(head.split(b" ")[1])
            under_way -= 1
            await peer.send(OK)

    async with proxy_world() as world:
        upstream = await world.upstream(work)
        world.route(upstream.target, queue_timeout_s=20.0, copy_max=2)
        clients = [await world.client() for _ in range(12)]
        for number, client in enumerate(clients):
            await client.send(GET.replace(b"GET /", b"GET /%d" % number))
            await until(lambda sent=number: world.proxy.stats().requests > sent)  # type: ignore[misc]
        await until(lambda: under_way >= 2)
        assert world.proxy.stats().waiting == 10
        may_answer.set()
        for client in clients:
            assert (await client.answer()).startswith(b"HTTP/1.1 200 ")
        assert most == 2
        assert len(answered) == 12
        world.route(upstream.target, queue_timeout_s=0.0, copy_max=2)
        may_answer = trio.Event()
        for client in clients[:3]:
            await client.send(GET)
        await until(lambda: under_way >= 2 and world.proxy.stats().responses[5] == 1)
        may_answer.set()
        statuses = sorted([(await client.answer()).split(b" ")[1] for client in clients[:3]])
        assert statuses == [b"200", b"200", b"503"]


async def test_failing_service_opens_the_breaker_and_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    status, heard = 500, list[bool]()

    async def work(peer: Peer) -> None:
        while await peer.head():
            await peer.send(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)

    monkeypatch.setattr("node.proxy.routing.outlier_detection.EJECT_S", 0.3)
    async with proxy_world() as world:
        world.proxy.set_breaker_callback(lambda _service, is_open: heard.append(is_open))
        upstream = await world.upstream(work)
        world.route(upstream.target, queue_timeout_s=20.0, has_breaker=True)
        client = await world.client()
        for _ in range(STREAK):
            await client.send(GET)
            assert (await client.answer()).startswith(b"HTTP/1.1 500 ")
        await client.send(GET)
        refused = await client.answer()
        assert refused.startswith(b"HTTP/1.1 503 ")
        assert b"\r\nRetry-After: 1\r\n" in refused
        assert upstream.received.count(b"GET") == STREAK
        status = 200
        answer = refused
        while answer.startswith(b"HTTP/1.1 503 "):
            await trio.sleep(0.02)
            await client.send(GET)
            answer = await client.answer()
        assert answer.startswith(b"HTTP/1.1 200 ")
        assert heard == [True, False]
        assert world.proxy.stats().shut_out >= 1


async def test_requests_that_waited_for_an_update_also_wait_for_the_news_of_its_replicas() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(queue_timeout_s=300.0, is_shut=True)
        clients = [await world.client() for _ in range(3)]
        for client in clients:
            await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 3)
        assert not world.proxy.queues(), "neither alerts nor the autoscaler should see this queue"

        world.route(queue_timeout_s=20.0, queue_max=1)
        await until(lambda: world.proxy.stats().waited == 6)
        world.route(upstream.target, queue_timeout_s=20.0, queue_max=1, copy_max=1)
        for client in clients:
            assert (await client.rest()).endswith(b"ok")


async def test_request_that_waited_for_an_update_must_meet_the_rules_of_the_new_release() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        world.route(queue_timeout_s=300.0, is_shut=True, rules=RouteRules(client_max=5))
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)

        world.route(upstream.target, rules=RouteRules(deny=("127.0.0.0/8",)))
        assert (await client.rest()).startswith(b"HTTP/1.1 403 ")


async def test_auth_service_is_asked_only_after_the_update() -> None:
    async with proxy_world() as world:
        upstream = await world.upstream()
        auth = await world.upstream()
        rules = RouteRules(ask=AskSpec(url=f"http://127.0.0.1:{auth.port}/"))
        world.route(queue_timeout_s=300.0, is_shut=True, rules=rules)
        client = await world.client()
        await client.send(CLOSING_GET)
        await until(lambda: world.proxy.stats().waiting == 1)
        assert not auth.received

        world.route(upstream.target, rules=rules)
        assert (await client.rest()).endswith(b"ok")
        assert auth.received
