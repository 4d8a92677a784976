"""Loopback socket pairs whose handshake is delayed or never completes."""

import socket

import pytest
import trio
import trio.testing

from node.proxy.transport import socket_pairs


@pytest.fixture
def delayed(monkeypatch):
    """The connections that were begun; each is made only when the test calls it."""
    begun, connect = [], socket.socket.connect_ex
    monkeypatch.setattr(socket_pairs, "HANDSHAKE_S", 0.2)
    monkeypatch.setattr(socket.socket, "connect", lambda *arguments: begun.append(lambda: connect(*arguments)))
    return begun


async def test_delayed_handshake_leaves_the_event_loop_running(delayed):
    async def complete():
        await trio.testing.wait_all_tasks_blocked()
        delayed[0]()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(complete)
        ours, theirs = await socket_pairs.open_connection_pair()
    async with ours, theirs:
        await ours.send_all(b"x")
        assert await theirs.receive_some() == b"x"


async def test_lost_handshake_times_out(delayed):
    with pytest.raises(TimeoutError):
        await socket_pairs.open_connection_pair()
    with pytest.raises(TimeoutError):
        socket_pairs.connection_pair()
