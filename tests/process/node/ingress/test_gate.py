"""The gate's processes with real sockets: what they release, and what they survive."""

import re
import socket
import threading
from functools import partial

import psutil
import pytest
import trio
from msgspec.structs import replace

from node.ingress.gate import launcher, processes
from node.ingress.gate.links import LinkRequest, open_link
from node.ingress.gate.messages import Adopt, Destination, Join, Peer, Service
from node.network.address_set import AddressSet
from node.proxy.transport.buffered_socket import bare_socket
from node.proxy.transport.socket_pairs import open_connection_pair
from node.proxy.upload_window import WINDOW_BYTES_MIN
from tests.process.node.proxy.test_output_hold import has_nothing
from tests.process.node.proxy.test_tcp_passthrough import reach
from tests.support.apps import port_server
from tests.support.apps.port_clients import observe
from tests.support.node.gates import HOLD, KEY, LOCAL, running_daemon, table_for, table_through
from tests.support.node.proxy import proxy_world as sockets
from tests.support.node.proxy.proxy_world import proxy_world, until
from tests.support.ports import free_port


async def echo(peer):
    while piece := await peer.exactly(3):
        await peer.send(piece)


async def assert_echoes(client):
    await client.send(b"abc")
    assert await client.exactly(3) == b"abc"


async def assert_reset(client):
    with pytest.raises(trio.BrokenResourceError):
        await client.rest()
    assert client.buffer == b""


def only_gate(directory):
    (path,) = map(str, directory.glob("*.sock"))
    (gate,) = (process for process in psutil.process_iter(["cmdline"]) if path in (process.info["cmdline"] or ()))
    return gate


@pytest.fixture
async def world():
    async with proxy_world(time_max_s=60) as running:
        yield running


@pytest.fixture
async def app(world):
    return await world.upstream(echo)


async def test_clients_see_the_same_through_one_gate_or_two_as_without(tmp_path):
    async def seen_at(port):
        return await trio.to_thread.run_sync(observe, partial(socket.create_connection, ("127.0.0.1", port), 30))

    with port_server.Server("127.0.0.1", 0) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = server.server_address[1]
        async with (
            running_daemon(tmp_path / "owner", table_for(port), delay_s=0.03) as owner,
            running_daemon(tmp_path / "other", table_through(port, owner.gate_port)) as other,
        ):
            expected = await seen_at(port)
            assert await seen_at(owner.port) == expected
            assert await seen_at(other.port) == expected
            assert other.holds == []

            with trio.fail_after(30):
                await until(lambda: not any(load.services for load in owner.processes.loads + other.processes.loads))
        server.shutdown()


@pytest.mark.parametrize("way", ["local", "a node without a gate", "a blocked link"])
async def test_each_piece_and_the_end_wait_for_their_own_confirmation(tmp_path, world, app, way):
    key = KEY if way == "a blocked link" else b""
    table = table_for(app.port) if way == "local" else table_through(app.port, free_port(), key)
    async with running_daemon(tmp_path, table) as daemon:
        client = await reach(world, daemon.port)
        for count, piece in enumerate((b"one", b"two"), 1):
            await client.send(piece)
            await daemon.asked(count)
        await client.stream.send_eof()
        await daemon.asked(3)

        for piece in (b"one", b"two"):
            assert has_nothing(client)
            daemon.answer(True)
            assert await client.exactly(3) == piece
            await daemon.asked(3)
        assert has_nothing(client)

        daemon.answer(False)
        await assert_reset(client)
        assert daemon.holds == [HOLD] * 3


async def test_reply_that_is_reset_while_it_waits_arrives_whole_after_its_confirmation(tmp_path, world):
    reply = port_server.content(400_000)

    async def reply_and_reset(peer):
        await peer.exactly(3)
        await peer.send(reply)
        await trio.sleep(0.3)
        peer.reset()

    app = await world.upstream(reply_and_reset)
    async with running_daemon(tmp_path, table_for(app.port), delay_s=0.5) as daemon:
        client = await reach(world, daemon.port)
        await client.send(b"get")
        await until(lambda: daemon.holds)
        await trio.sleep(1.5)
        assert await client.exactly(len(reply)) == reply
        await assert_reset(client)


async def test_upload_pauses_for_the_standby(tmp_path, world):
    app = await world.upstream(sockets.Peer.rest)
    async with running_daemon(tmp_path, table_for(app.port)) as daemon:
        client = await reach(world, daemon.port)
        await client.send(bytes(WINDOW_BYTES_MIN + 1000))
        await until(lambda: len(app.received) >= WINDOW_BYTES_MIN)
        await daemon.asked(1)
        assert len(app.received) == WINDOW_BYTES_MIN

        daemon.answer(True)
        await until(lambda: len(app.received) == WINDOW_BYTES_MIN + 1000)


async def test_output_waits_through_a_restart_and_the_old_gate_finishes_after_an_upgrade(
    tmp_path, world, app, monkeypatch
):
    async with running_daemon(tmp_path, table_for(app.port)) as daemon:
        port = daemon.port
        earlier = await reach(world, port)
        await earlier.send(b"one")
        await daemon.asked(1)

        await daemon.stop()
        meanwhile = await reach(world, port)
        await meanwhile.send(b"two")
        await until(lambda: app.received == b"onetwo")
        await daemon.asked(1)
        assert [has_nothing(earlier), has_nothing(meanwhile)] == [True, True]

        daemon.delay_s = 0
        monkeypatch.setattr(processes, "current_build", lambda: "next")
        await daemon.start(table_for(app.port))
        assert [await earlier.exactly(3), await meanwhile.exactly(3)] == [b"one", b"two"]
        await until(lambda: daemon.gate_count() == 2)

        for client in (earlier, meanwhile):
            await assert_echoes(client)
            await client.stream.aclose()
        await until(lambda: daemon.gate_count() == 1)
        await assert_echoes(await reach(world, port))


async def test_output_fails_if_no_daemon_returns_within_the_timeout(tmp_path, world, app):
    async with running_daemon(tmp_path, table_for(app.port, hold=replace(HOLD, timeout_s=0.1))) as daemon:
        client = await reach(world, daemon.port)
        await client.send(b"one")
        await daemon.asked(1)
        await daemon.stop()
        await assert_reset(client)


async def test_crash_resets_the_clients_and_another_gate_takes_the_port(tmp_path, world, app):
    async with running_daemon(tmp_path, table_for(app.port), delay_s=0) as daemon:
        client = await reach(world, daemon.port)
        await assert_echoes(client)

        only_gate(tmp_path).kill()
        await assert_reset(client)
        await assert_echoes(await reach(world, daemon.port))


async def test_hung_gate_gets_a_successor_and_keeps_its_connections_if_it_recovers(tmp_path, world, app, monkeypatch):
    monkeypatch.setattr(processes, "IDLE_CHECKS", 1)
    monkeypatch.setattr(processes, "SILENT_CHECKS_TO_REPLACE", 2)
    async with running_daemon(tmp_path, table_for(app.port), delay_s=0) as daemon:
        client = await reach(world, daemon.port)
        await assert_echoes(client)
        failures = []
        daemon.processes.on_failure.subscribe(failures.append)

        gate = only_gate(tmp_path)
        gate.suspend()
        try:
            await assert_echoes(await reach(world, daemon.port))
        finally:
            gate.resume()
        assert failures[:2] == ["the gate does not respond", ""]
        await assert_echoes(client)


async def test_banned_client_never_reaches_the_app(tmp_path, world, app):
    banned = {7000: (AddressSet((socket.inet_aton("127.0.0.1"), socket.inet_aton("127.0.0.2"))),)}
    async with running_daemon(tmp_path, table_for(app.port, banned=banned), delay_s=0) as daemon:
        await assert_reset(await reach(world, daemon.port))
        async with await trio.open_tcp_stream("127.0.0.1", daemon.port, local_address="127.0.0.2") as neighbour:
            await assert_echoes(sockets.Peer(neighbour))
        assert len(app.connections) == 1


async def test_crowded_gate_gets_a_successor(tmp_path, world, app, monkeypatch):
    monkeypatch.setattr(launcher, "CONNECTIONS_MAX", 40)
    async with running_daemon(tmp_path, table_for(app.port), delay_s=0) as daemon:
        clients = [await reach(world, daemon.port) for _ in range(50)]
        for client in clients:
            await assert_echoes(client)
        assert daemon.gate_count() == 2


async def test_new_table_resets_unheld_connections_and_those_to_a_lost_node(tmp_path, world, app):
    async with running_daemon(tmp_path, table_for(app.port, hold=None), delay_s=0) as daemon:
        unheld = await reach(world, daemon.port)
        await assert_echoes(unheld)
        assert daemon.holds == []

        await daemon.apply(table_through(app.port, 0, b""))
        await assert_reset(unheld)
        remote = await reach(world, daemon.port)
        await assert_echoes(remote)

        await daemon.apply(table_for(app.port))
        await assert_reset(remote)


async def test_connection_stays_with_the_ownership_under_which_it_reached_its_replica(tmp_path, world, app):
    table = table_for(app.port)
    waiting = replace(table, services={"shop/app": Service(hold=replace(HOLD, epoch=0), wait_s=30)})
    async with running_daemon(tmp_path, waiting, delay_s=0) as daemon:
        client = await reach(world, daemon.port)
        await until(lambda: any(load.services for load in daemon.processes.loads))
        await daemon.apply(table)
        await assert_echoes(client)

        await daemon.apply(table_for(app.port, replace(LOCAL, allocation="a2"), replace(HOLD, timeout_s=1)))
        await assert_echoes(client)
        await daemon.apply(table_for(app.port, LOCAL, replace(HOLD, epoch=2)))
        await assert_reset(client)
        assert daemon.holds == [HOLD, HOLD]


async def test_both_ends_of_an_idle_link_probe_sooner_than_those_of_other_connections(tmp_path, world, app):
    """That is how a gate learns of a reset that the tunnel has dropped."""
    async with (
        running_daemon(tmp_path / "owner", table_for(app.port), delay_s=0) as owner,
        running_daemon(tmp_path / "other", table_through(app.port, owner.gate_port)) as other,
    ):
        await assert_echoes(await reach(world, other.port))

        async def timers(selector):
            listing = await trio.run_process(["ss", "-tnoH", "state", "established", selector], capture_stdout=True)
            return re.findall(r"keepalive,\d+(min|sec)", listing.stdout.decode())

        await trio.sleep(0.3)  # until the last bytes are acknowledged, the timers are those for resending them
        assert await timers(f"sport = :{owner.gate_port} or dport = :{owner.gate_port}") == ["sec", "sec"]
        assert await timers(f"sport = :{other.port}") == ["min"]


async def test_link_needs_the_key_a_known_replica_and_the_hold_that_its_sender_expects(tmp_path, app):
    destination = Destination(service="shop/app", port=app.port, allocation="a1")
    good = LinkRequest(key=KEY, destination=destination, client="127.0.0.1")
    changes = [
        {"key": b""},
        {"key": b"x" * len(KEY)},
        {"destination": replace(destination, allocation="a2")},
        {"needs_hold": True},
    ]
    async with running_daemon(tmp_path, table_for(app.port, hold=None)) as daemon:
        peer = Peer(host="127.0.0.1", port=daemon.gate_port)
        for change in changes:
            with pytest.raises(ConnectionError):
                await open_link(peer, replace(good, **change))
        assert app.connections == []

        async with await open_link(peer, good) as link:
            await assert_echoes(sockets.Peer(link))


async def test_clients_that_the_proxy_passes_on_are_held(tmp_path, app):
    destination = Destination(service="shop/app", port=app.port)
    replica = await trio.open_tcp_stream("127.0.0.1", app.port)
    await replica.send_all(b"one")
    passed = [
        (Adopt(destination=destination, client="127.0.0.1", received=b"one"), []),
        (Join(destination=destination, node=None, hold=HOLD), [bare_socket(replica)]),
    ]
    async with running_daemon(tmp_path, table_for(app.port)) as daemon:
        for count, (message, more) in enumerate(passed, 1):
            ours, theirs = await open_connection_pair()
            client = sockets.Peer(ours)
            await daemon.processes.pass_on(message, bare_socket(theirs), *more)
            await daemon.asked(count)
            assert has_nothing(client)

            daemon.answer(True)
            assert await client.exactly(3) == b"one"
            client.reset()
