"""Graceful proxy shutdown resets no client, and new connections are still served."""

import socket

import trio

from tests.support.node.proxy.proxy_world import OK, Peer, World, proxy_world, until

GET = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


async def end(world: World, kept: list[socket.socket], patience_s: float = 20.0) -> None:
    await world.proxy.shut_down(patience_s, lambda one: kept.append(one.dup()))


async def test_connected_clients_get_a_last_response_and_new_ones_wait_in_the_backlog() -> None:
    may_answer = trio.Event()

    async def late(peer: Peer) -> None:
        while await peer.head():
            await may_answer.wait()
            await peer.send(OK)

    kept: list[socket.socket] = []
    async with proxy_world() as world, trio.open_nursery() as nursery:
        upstream = await world.serve_by(late)
        busy, idle = await world.client(), await world.client()
        await busy.send(GET)
        await until(lambda: bool(upstream.received))
        nursery.start_soon(end, world, kept)
        await trio.sleep(0.05)
        meanwhile = await world.client()
        await meanwhile.send(GET)
        await until(lambda: upstream.received.count(b"GET /") == 2)
        assert not kept, "the first request is under way, so others are accepted"
        may_answer.set()
        for client in (busy, meanwhile):
            answer = await client.rest()
            assert b"Connection: close" in answer
            assert answer.endswith(b"ok")
        assert await idle.rest() == b"", "closed, not reset"
        await until(lambda: len(kept) == 2)
        later = await world.client()
        await later.send(GET)
        (listening,) = (one for one in kept if one.getsockname()[1] == world.port)
        accepted, _ = listening.accept()
        with accepted:
            assert accepted.recv(1000) == GET, "it has waited for the next listener"
        for one in kept:
            one.close()


async def test_lingering_client_delays_shutdown_only_until_the_timeout() -> None:
    async def never(peer: Peer) -> None:
        await peer.head()
        await trio.sleep_forever()

    kept: list[socket.socket] = []
    async with proxy_world() as world:
        upstream = await world.serve_by(never)
        client = await world.client()
        await client.send(GET)
        await until(lambda: bool(upstream.received))
        with trio.fail_after(5):
            await end(world, kept, patience_s=0.1)
        assert len(kept) == 2
        for one in kept:
            one.close()


async def test_last_accepted_client_is_served_even_if_it_has_sent_nothing_yet() -> None:
    async with proxy_world() as world:
        await world.serve_by()
        client = await world.client()
        await until(lambda: world.proxy.stats().connections == 1)
        world.nursery.start_soon(world.proxy.stop_accepting, lambda _listening: None)
        await trio.sleep(0.05)
        await client.send(GET)
        assert (await client.answer()).endswith(b"ok")
