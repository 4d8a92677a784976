"""The state feed on a virtual clock: a non-voter gets the complete log from any source."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from consensus.feed import Current, Follow, decode_feed, encode_feed
from consensus.feed.cursor import BATCH_ENTRIES
from consensus.feed.log_source import LEADER_SILENCE_S
from consensus.raft import AddLearner
from consensus.state.commands import AdmitNode, PutServices, SpecEntry
from consensus.state.commands.base import SCHEMA
from node.cluster.replication.state_feed import SILENCE_S, STALE_S, Connect, StateFeed
from node.cluster.replication.state_staleness import Freshness
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from orca.errors import NodeUnreachableError, OrcaError, PeerProtocolError
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import WallMs
from simulations.control_plane import facts_of
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.driver_group import Clock, Group, Peer, group, until

_InMemory = trio.StapledStream[trio.testing.MemorySendStream, trio.testing.MemoryReceiveStream]


class Feeds:
    """The feed of each node of a group; connections are streams in memory, and a node can be cut off from all."""

    def __init__(self, made: Group) -> None:
        self.made = made
        self.feeds: dict[NodeId, StateFeed] = {}
        self.sources: list[NodeId] = []
        self.away: set[NodeId] = set()
        self.mute: set[NodeId] = set()
        self.connected: list[tuple[NodeId, NodeId]] = []
        self.open: list[_InMemory] = []

    def add(self, peer: Peer) -> StateFeed:
        def others() -> list[NodeId]:
            return [node for node in self.sources if node != peer.node and node not in self.away]

        clock = Clock()
        feed = StateFeed(
            peer.driver,
            self._connector(peer.node),
            clock,
            Freshness(clock.now()),
            others=others,
            regrouped=peer.regrouped,
        )
        self.feeds[peer.node] = feed
        return feed

    def _connector(self, reader: NodeId) -> Connect:
        @asynccontextmanager
        async def connect(to: NodeId, purpose: Purpose) -> AsyncIterator[FrameStream]:
            assert purpose is Purpose.INTENT
            if to in self.away:
                raise NodeUnreachableError(f"{to} is away")
            self.connected.append((reader, to))
            here, there = trio.testing.memory_stream_pair()
            self.made.nursery.start_soon(self._serve, reader, to, FrameStream(there))
            self.open.append(here)
            try:
                yield FrameStream(here)
            finally:
                here.send_stream.close()
                here.receive_stream.close()

        return connect

    async def _serve(self, reader: NodeId, to: NodeId, frames: FrameStream) -> None:
        """It ends when the reader hangs up."""
        if to in self.mute:
            return
        with suppress(NodeUnreachableError):
            await self.feeds[to].serve(reader, frames)


@asynccontextmanager
async def followed(**settings: int) -> AsyncIterator[tuple[Feeds, Peer, Peer]]:
    """Three voters, and a node without a vote that follows them: the feeds, the leader, the follower."""
    async with group(**settings) as (made, peers):
        feeds = Feeds(made)
        for peer in peers:
            feeds.add(peer)
        feeds.sources = [peer.node for peer in peers]
        outsider = made.add("w", frozenset())
        made.nursery.start_soon(feeds.add(outsider).follow)
        yield feeds, await made.leader(), outsider


async def test_nonvoter_gets_existing_and_new_entries(autojump_clock: object) -> None:
    async with followed() as (feeds, leader, outsider):
        await leader.admit("early")
        await until(lambda: outsider.names == {"early"}, "the follower has what was there")
        for number in range(50):
            await leader.admit(f"x{number}")
        await until(lambda: outsider.names == leader.names, "the follower has what came")
        assert outsider.applied_names[0] == "early"
        assert len(outsider.applied_names) == 51, "each command was applied once"
        assert outsider.driver.leader == leader.node
        assert len(feeds.connected) == 1


async def restart_voter(feeds, voter):
    voter.restart()
    feeds.add(voter)
    await until(lambda: voter.driver.is_leader, "it leads")


@pytest.mark.medium
@pytest.mark.parametrize("is_same_term", [False, True])
@pytest.mark.parametrize("new_writes", [0, 3, 6])
@pytest.mark.parametrize("is_released", [False, True])
async def test_follower_of_a_restored_sole_voter_archives_its_log_and_follows(
    autojump_clock, monkeypatch, is_same_term, new_writes, is_released
):
    if is_released:  # such a source does not read the follower's outline
        monkeypatch.setattr(StateFeed, "_report_other_history", lambda *_: False)
    async with group(1) as (made, (voter,)):
        feeds, follower = Feeds(made), made.add("w", frozenset())
        for number in range(BATCH_ENTRIES):  # so that the log is replayed in more than one batch
            await voter.admit(f"first{number}")
        await voter.admit("early")
        disk = voter.store.load()
        feeds.add(voter)
        if is_same_term:
            voter.crash()
            await restart_voter(feeds, voter)
        for number in range(3):
            await voter.admit(f"lost{number}")
        feeds.sources = [voter.node]
        made.nursery.start_soon(feeds.add(follower).follow)
        await until(lambda: follower.names == voter.names, "the follower has every write")

        feeds.away.add(voter.node)
        feeds.open[-1].receive_stream.put_eof()
        made.isolate(voter)
        voter.restore(disk)
        await restart_voter(feeds, voter)
        for number in range(new_writes):
            await voter.admit(f"new{number}")
        voter.keep_one_history()
        seen = []
        follower.restored = lambda: seen.append(follower.names)
        feeds.away.clear()
        made.heal()
        await until(lambda: follower.names == voter.names, "both have the same state")
        assert seen == [voter.names], "it never acts on an early state"
        assert b"lost2" in follower.lost.entries[-1].payload
        await voter.admit("later")
        await until(lambda: "later" in follower.names, "it keeps following")


async def test_follower_of_a_group_keeps_its_log_when_a_restored_founder_contradicts_it(autojump_clock):
    async with followed() as (feeds, leader, outsider):
        await leader.admit("real")
        await until(lambda: outsider.names == {"real"}, "the follower has it")
        founder = feeds.made.add("f", frozenset({NodeId("f")}))
        feeds.add(founder)
        await until(lambda: founder.driver.is_leader, "it leads alone")
        feeds.sources = [founder.node]
        feeds.open[-1].receive_stream.put_eof()
        await trio.sleep(30)
        assert (outsider.node, founder.node) in feeds.connected
        assert (outsider.names, outsider.outranked_by) == ({"real"}, [])


async def test_follower_reports_its_staleness(autojump_clock: object) -> None:
    async with followed() as (feeds, leader, outsider):
        feed = feeds.feeds[outsider.node]
        await leader.admit("x")
        await until(lambda: outsider.names == {"x"}, "the follower has it")
        await trio.sleep(3)
        assert feed.age_s() < 2.5, "a source says each second that nothing is new"
        assert feed.fed_age_s() < 2.5
        feeds.away.update(feeds.sources)
        feeds.open[-1].receive_stream.put_eof()
        age_s = feed.age_s()
        await trio.sleep(20)
        assert feed.age_s() == pytest.approx(age_s + 20, abs=0.1)
        assert feed.fed_age_s() == math.inf, "it follows nobody"


async def test_dead_source_is_replaced_without_missing_entries(autojump_clock: object) -> None:
    async with group() as (made, peers):
        feeds = Feeds(made)
        for peer in peers:
            feeds.add(peer)
        leader = await made.leader()
        source = next(peer for peer in peers if peer is not leader)
        feeds.sources = [source.node]
        outsider = made.add("w", frozenset())
        made.nursery.start_soon(feeds.add(outsider).follow)
        await leader.admit("before")
        await until(lambda: outsider.names == {"before"}, "the follower has it")
        source.crash()
        feeds.open[-1].receive_stream.put_eof()
        feeds.sources = [leader.node]
        await leader.admit("after")
        await until(lambda: outsider.names == {"before", "after"}, "the follower has all of it")
        assert outsider.applied_names == ["before", "after"], "each once"
        assert feeds.connected == [(outsider.node, source.node), (outsider.node, leader.node)]


async def test_silent_source_is_dropped_after_a_timeout(autojump_clock: object) -> None:
    async with group() as (made, peers):
        feeds = Feeds(made)
        for peer in peers:
            feeds.add(peer)
        silent = peers[0].node
        feeds.mute, feeds.sources = {silent}, [silent]
        outsider = made.add("w", frozenset())
        began = trio.current_time()
        made.nursery.start_soon(feeds.add(outsider).follow)
        await until(lambda: feeds.connected == [(outsider.node, silent)], "it asked")
        await (await made.leader()).admit("x")
        feeds.sources = [peers[1].node]
        await until(lambda: outsider.names == {"x"}, "it asked another")
        assert SILENCE_S <= trio.current_time() - began < SILENCE_S + 3


async def test_lagging_source_is_replaced(autojump_clock: object) -> None:
    async with followed() as (feeds, leader, outsider):
        await leader.admit("x")
        await until(lambda: outsider.names == {"x"}, "the follower has it")
        source = feeds.feeds[outsider.node].source
        assert source is not None
        feeds.made.isolate(feeds.made.peers[source])  # readers still reach it
        rest = [node for node in feeds.sources if node != source]
        await until(lambda: any(feeds.made.peers[node].driver.is_leader for node in rest), "another leads")
        new = next(feeds.made.peers[node] for node in rest if feeds.made.peers[node].driver.is_leader)
        await new.admit("y")
        with trio.fail_after(4 * STALE_S):
            await until(lambda: outsider.names == {"x", "y"}, "it went to one that knows more")


async def test_node_far_behind_begins_with_the_snapshot(autojump_clock: object) -> None:
    async with group(log_entries_kept=10) as (made, peers):
        leader = await made.leader()
        for number in range(3):
            names = [f"x{number}" for number in range(number * 500, number * 500 + 500)]
            ends = await leader.driver.propose_all(
                [AdmitNode(node=NodeId(f"n-{name}"), name=name, at_ms=WallMs(0)) for name in names]
            )
            assert not any(isinstance(end, OrcaError) for end in ends)
        await until(lambda: leader.driver.raft.snapshot_index > 1000, "the log was compacted, in memory too")
        feeds = Feeds(made)
        for peer in peers:
            feeds.add(peer)
        feeds.sources = [leader.node]
        outsider = made.add("w", frozenset())
        made.nursery.start_soon(feeds.add(outsider).follow)
        await until(lambda: outsider.names == leader.names, "the follower has all")
        assert outsider.restores >= 1


async def test_node_fed_by_the_leader_follows_no_source_until_the_leader_is_lost(autojump_clock: object) -> None:
    async with group() as (made, peers):
        feeds = Feeds(made)
        for peer in peers:
            feeds.add(peer)
        feeds.sources = [peer.node for peer in peers]
        leader = await made.leader()
        learner = made.add("w", frozenset())
        await leader.driver.change_membership(AddLearner(node=learner.node))
        await until(lambda: learner.node in learner.driver.raft.membership.members, "the leader feeds it")
        feed = feeds.add(learner)
        made.nursery.start_soon(feed.follow)
        await trio.sleep(10)
        assert feeds.connected == []
        assert feed.fed_age_s() == math.inf
        made.isolate(learner)
        await trio.sleep(LEADER_SILENCE_S + 3)
        await leader.admit("x")
        await until(lambda: learner.names == {"x"}, "it has it from somebody")
        assert feeds.connected


async def test_request_for_another_stream_type_is_rejected(autojump_clock: object) -> None:
    async with group() as (made, peers):
        feed = Feeds(made).add(peers[0])
        here, there = trio.testing.memory_stream_pair()
        word = Current(epoch=0, commit_index=LogIndex(0), age_ms=0, term=Term(0), leader=None)
        await FrameStream(here).send((encode_feed(word),))
        with pytest.raises(PeerProtocolError, match="follow request"):
            await feed.serve(NodeId("n-x"), FrameStream(there))


async def test_stalled_reader_does_not_hold_its_source_forever(autojump_clock: object) -> None:
    async with group() as (made, peers):
        leader = await made.leader()
        for number in range(300):
            await leader.admit(f"x{number}" + "long" * 50)
        feed = Feeds(made).add(leader)
        here, there = trio.testing.lockstep_stream_pair()  # it takes what is read, and nothing before
        async with trio.open_nursery() as nursery:
            follow = Follow(epoch=leader.driver.raft.epoch, after=LogIndex(0), term=Term(0))
            nursery.start_soon(FrameStream(here).send, (encode_feed(follow),))
            began = trio.current_time()
            with pytest.raises(NodeUnreachableError, match="stopped reading"):
                await feed.serve(NodeId("n-x"), FrameStream(there))
            assert trio.current_time() - began == pytest.approx(SILENCE_S, abs=0.5)
        assert peers
        assert decode_feed(encode_feed(follow)) == follow


async def fill_disk(feeds, leader, full):
    """Return a voter that still has space."""
    if full.driver.raft.is_voter:
        feeds.made.nursery.start_soon(feeds.feeds[full.node].follow)
    await leader.admit("before")
    await trio.sleep(1)
    full.store.bytes_max = 0
    with suppress(OrcaError):
        await leader.admit("unsaved")
    await trio.sleep(5)
    return await feeds.made.leader()


@pytest.mark.parametrize("log_entries_kept", [2000, 10])
@pytest.mark.parametrize("role", ["leader", "follower", "non-voter"])
async def test_node_with_a_full_disk_follows_in_memory_and_stores_it_later(autojump_clock, role, log_entries_kept):
    async with followed(log_entries_kept=log_entries_kept) as (feeds, leader, outsider):
        follower = next(one for one in feeds.made.peers.values() if one is not leader)
        full = {"leader": leader, "follower": follower, "non-voter": outsider}[role]
        leader = await fill_disk(feeds, leader, full)
        stored = full.store.load()
        for number in range(50):
            await leader.admit(f"x{number}")
        await full.driver.read_barrier()
        await full.admit("forwarded")
        assert full.names == leader.names
        await trio.sleep(60)
        assert (full.store.load(), len(full.refusals)) == (stored, 1)
        assert all(
            one.match_index <= stored.last_index for one in leader.driver.raft.progress() if one.node == full.node
        )

        full.store.bytes_max = None
        await trio.sleep(10)
        assert not full.driver.outage
        assert full.store.load().commit_index == leader.driver.applied_index
        await full.admit("after")
        assert len(full.applied_names) == len(set(full.applied_names))
        await trio.sleep(1)
        full.crash()
        feeds.made.isolate(full)
        full.restart()
        await until(lambda: full.names == leader.names, "its disk has everything")


async def place_replica(leader, peer, name):
    """Deploy a service that only `peer` can run, and return its allocation as soon as `peer` knows that."""
    if peer.node not in leader.driver.state.nodes:
        leader.group.observed.nodes[peer.node] = facts_of(peer.node)
        await leader.driver.propose(AdmitNode(node=peer.node, name="host", at_ms=0))
        for node in list(leader.driver.state.nodes.values()):
            await leader.driver.propose(AdmitNode(node=node.id, name=node.name, at_ms=0, schema=SCHEMA))
    await until(lambda: leader.driver.state.schema == SCHEMA, "the leader has raised the schema")
    spec = make_spec(name)
    entries = (SpecEntry(spec=spec, template="1"),)
    await leader.driver.propose(PutServices(request_id=name, at_ms=0, actor="test", entries=entries))
    with trio.fail_after(60):
        while not peer.driver.state.allocation_table.of_service(spec.id):
            await peer.decided.wait(peer.decided.count)
    (allocation,) = peer.driver.state.allocation_table.of_service(spec.id)
    return allocation


@pytest.mark.parametrize("role", ["leader", "follower", "non-voter"])
async def test_restart_keeps_the_state_from_which_a_stored_replica_was_planned(autojump_clock, role):
    async with followed() as (feeds, leader, outsider):
        follower = next(one for one in feeds.made.peers.values() if one is not leader)
        peer = {"leader": leader, "follower": follower, "non-voter": outsider}[role]
        await place_replica(leader, peer, "web")

        peer.crash()
        feeds.made.isolate(peer)
        peer.restart()
        await until(lambda: peer.names_at_start is not None, "it starts without a leader")
        assert "default/web" in peer.driver.state.services


async def test_replica_that_arrives_while_the_disk_is_full_is_unstored_until_there_is_space(autojump_clock):
    async with followed() as (feeds, leader, full):
        await place_replica(leader, full, "early")
        leader = await fill_disk(feeds, leader, full)
        late = await place_replica(leader, full, "late")
        assert full.driver.unstored_allocations == {late}

        full.store.bytes_max = None
        await until(lambda: not full.driver.outage, "its disk has everything")
        assert not full.driver.unstored_allocations


@pytest.mark.parametrize("loses_leader", [True, False])
async def test_voter_with_a_full_disk_completes_no_quorum_until_it_has_space(autojump_clock, loses_leader):
    async with followed() as (feeds, leader, _):
        full, other, _ = (one for one in feeds.made.peers.values() if one is not leader)
        await fill_disk(feeds, leader, full)
        dead, survivor = (leader, other) if loses_leader else (other, leader)
        dead.crash()
        for peer in (survivor, full) * 10:
            with pytest.raises(OrcaError):
                await peer.admit("unsafe")
            await trio.sleep(0.5)
        assert not survivor.driver.is_leader
        assert "unsafe" not in full.names | survivor.names
        full.store.bytes_max = None
        await (await feeds.made.leader()).admit("safe")
