"""One connection per node pair: simultaneous dials, restarts and shutdown."""

from collections.abc import Callable

import pytest
import trio

from node.mesh.stream_purpose import Purpose
from orca.errors import NodeUnreachableError
from tests.process.node.mesh.party import A, B, Party, two
from tests.support.node.mesh.credentials import TrustedCluster


async def until(is_so: Callable[[], bool]) -> None:
    with trio.fail_after(30):
        while not is_so():  # noqa: ASYNC110 - what is asked has no event
            await trio.sleep(0.01)


def connections(party: Party) -> list[bool]:
    """For each connection of `party`: whether it dialled it."""
    return [one.is_dialler for one in party.mesh._connections]


async def talk(party: Party, other: Party, pieces: int) -> None:
    """Send and get back, piece by piece."""
    async with party.mesh.connect_stream(other.node, Purpose.TUNNEL, subject=b"me") as stream:
        for number in range(pieces):
            sent = b"%d" % number * 1000
            await stream.send_all(sent)
            got = b""
            while len(got) < len(sent):
                got += await stream.receive_some()
            assert got == sent
        await stream.send_eof()
        assert await stream.receive_some() == b""


async def test_simultaneous_dial_loses_nothing_and_keeps_the_lower_ids_connection(
    cluster: TrustedCluster,
) -> None:
    async with two(cluster) as (a, b, _nursery):
        with trio.fail_after(20):
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(talk, a, b, 30)
                    nursery.start_soon(talk, b, a, 30)
        await until(lambda: connections(a) == [True] and connections(b) == [False])
        await talk(b, a, 3)
        assert connections(b) == [False], "the connection that is kept serves both directions"
        assert a.subjects == [b"me"] * 6


async def test_streams_share_one_connection(cluster: TrustedCluster) -> None:
    async with two(cluster) as (a, b, _nursery):
        async with trio.open_nursery() as nursery:
            for _ in range(50):
                nursery.start_soon(talk, a, b, 2)
        assert connections(a) == [True]
        (status,) = a.mesh.peers()
        assert (status.node, status.is_connected, status.is_dialler) == (B, True, True)
        assert status.sent_bytes > 50 * 2000


async def test_stopping_node_notifies_its_peers_immediately(cluster: TrustedCluster) -> None:
    async with trio.open_nursery() as nursery:
        a, b = (Party(node, {}, cluster.credentials(node)) for node in (A, B))
        await a.start(nursery)
        scope = await b.start(nursery)
        a.places[B] = b.places[B]
        async with a.mesh.connect_stream(B, Purpose.TUNNEL) as stream:
            await stream.send_all(b"hello")
            assert await stream.receive_some() == b"hello"
            scope.cancel()
            with trio.fail_after(2), pytest.raises(trio.BrokenResourceError, match="shutting down"):
                await stream.receive_some()
        nursery.cancel_scope.cancel()


async def test_restarted_peer_replaces_its_previous_incarnation(cluster: TrustedCluster) -> None:
    """Its old connection looks fine to the other for a while: nobody has told it that the process is gone."""
    async with two(cluster) as (a, b, nursery):
        await talk(a, b, 1)
        again = Party(B, a.places, cluster.credentials(B))
        await again.start(nursery)
        await talk(again, a, 1)
        await until(lambda: connections(a) == [False])
        assert connections(b) == []


async def test_large_unread_body_does_not_block_other_streams(
    cluster: TrustedCluster,
) -> None:
    async with two(cluster) as (a, b, _nursery), a.mesh.connect_stream(B, Purpose.TUNNEL) as stream:
        with trio.move_on_after(0.3):
            await stream.send_all(bytes(16 * 2**20))  # echoed into nobody's hands
        a.mesh.send(B, b"vote")
        a.mesh.flush()
        await b.wait_for(1)
        await talk(a, b, 3)


async def test_forgotten_peer_gets_no_more_messages(cluster: TrustedCluster) -> None:
    async with two(cluster) as (a, b, _nursery):
        a.mesh.send(B, b"one")
        a.mesh.flush()
        await b.wait_for(1)
        a.mesh.forget(B)
        a.mesh.send(B, b"two")  # the next send reconnects
        a.mesh.flush()
        await b.wait_for(2)
        assert [message for _, message in b.received] == [b"one", b"two"]


async def test_stopped_mesh_reaches_no_peer(cluster: TrustedCluster) -> None:
    party = Party(A, {}, cluster.credentials(A))
    party.mesh.send(B, b"lost")
    party.mesh.flush()
    with pytest.raises(NodeUnreachableError, match="not running"):
        async with party.mesh.connect(B, Purpose.CONTENT):
            pass


async def test_dial_fails_cleanly_at_every_step_of_a_shutdown(cluster, nursery):
    """The proxy outlives the mesh, and may still ask an owner to confirm a write."""
    # Trio varies the order of the tasks within a step, so each step is tried several times.
    for steps in [*range(6)] * 8:
        party = Party(A, {}, cluster.credentials(A))
        scope = await party.start(nursery)
        scope.cancel()
        for _ in range(steps):
            await trio.lowlevel.checkpoint()

        for _attempt in range(2):
            with pytest.raises(NodeUnreachableError, match=r"not running|unknown"):
                async with party.mesh.connect(B, Purpose.CONTENT):
                    pass
