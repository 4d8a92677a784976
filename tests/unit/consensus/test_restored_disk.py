"""A node whose disk went back in time recovers by itself, and never acts on promises that it has forgotten."""

import random

import pytest
import trio
from msgspec.structs import replace

from consensus.log_store_interface import Entry, HardState, LoadedLog
from consensus.raft import AddLearner, MessageReceived, Promote, RaftConfig, RaftMachine, SendMessage, Tick
from consensus.raft.events import Restarted
from consensus.raft.messages import Heartbeat, LogReport, PreVote, PreVoteReply, RequestVote, VoteReply
from tests.unit.consensus.driver_group import group, until

LONG_S = 60


async def roles(made, peers):
    leader = await made.leader()
    await leader.admit("early")
    await until(lambda: all(peer.names == {"early"} for peer in peers), "all have the first write")
    await trio.sleep(1)
    return leader, *(peer for peer in peers if peer is not leader)


def leaders(*peers):
    return [peer.node for peer in peers if peer.driver.is_leader]


@pytest.mark.parametrize("entries_kept", [2000, 2])
@pytest.mark.parametrize("is_leader", [False, True])
async def test_restored_voter_catches_up_before_it_starts_workloads(autojump_clock, is_leader, entries_kept):
    async with group(log_entries_kept=entries_kept) as (made, peers):
        leader, follower, _ = await roles(made, peers)
        victim = leader if is_leader else follower
        disk = victim.store.load()
        for name in "abc":
            await leader.admit(name)
        await trio.sleep(1)
        victim.restore(disk)
        victim.restart()
        await until(lambda: victim.names_at_start is not None, "the node starts")
        assert victim.names_at_start == {"early", "a", "b", "c"}
        await until(lambda: not any(peer.driver.raft.rolled_back() for peer in peers), "the node has recovered")

        # It counts again: the group survives the loss of another voter.
        other = next(peer for peer in peers if peer is not victim)
        other.crash()
        await trio.sleep(5)
        assert not (await victim.admit("d")).error


async def test_restored_voter_does_not_elect_a_node_that_lacks_what_it_acknowledged(autojump_clock):
    async with group() as (made, peers):
        leader, victim, lagging = await roles(made, peers)
        disk = victim.store.load()
        made.isolate(lagging)
        await leader.admit("acknowledged")
        victim.restore(disk)
        made.isolate(leader)
        victim.restart()
        await trio.sleep(RaftConfig().restart_wait_s - 0.5)
        assert leaders(victim, lagging) == []
        made.heal()
        await until(lambda: all("acknowledged" in peer.names for peer in peers), "all have the write")


async def test_restored_voter_waits_for_the_only_voter_that_may_have_its_entries(autojump_clock):
    async with group() as (made, peers):
        leader, victim, observer = await roles(made, peers)
        disk = victim.store.load()
        await leader.admit("later")
        await trio.sleep(1)
        victim.restore(disk)
        observer.crash()
        victim.restart()
        await trio.sleep(LONG_S)
        assert leaders(victim, leader) == []
        assert leader.driver.raft.rolled_back() == [victim.node]
        observer.restart()
        await until(lambda: "later" in victim.names, "it catches up")


async def test_two_restored_voters_follow_the_third(autojump_clock):
    async with group() as (made, peers):
        leader, second, third = await roles(made, peers)
        disks = leader.store.load(), second.store.load()
        await leader.admit("later")
        await until(lambda: "later" in third.names, "the third has the write")
        for peer, disk in zip((leader, second), disks, strict=True):
            peer.restore(disk)
            peer.restart()
        await until(lambda: all("later" in peer.names for peer in peers), "all have the write")


async def test_majority_restarts_while_a_voter_is_dead(autojump_clock):
    async with group() as (made, peers):
        _, second, third = await roles(made, peers)
        for peer in peers:
            peer.crash()
        second.restart()
        third.restart()
        await made.leader()
        assert not (await second.admit("later")).error


async def test_node_without_peers_starts_from_its_disk_but_asks_before_it_votes(autojump_clock):
    async with group() as (made, peers):
        _, victim, _ = await roles(made, peers)
        made.isolate(victim)
        victim.restore(victim.store.load())
        victim.restart()
        await trio.sleep(LONG_S)
        assert victim.names_at_start == {"early"}
        assert victim.driver.raft.is_recovering


@pytest.mark.parametrize("is_released", [False, True])
async def test_founder_restored_to_before_the_group_grew_discards_what_it_decided_alone(autojump_clock, is_released):
    async with group(1) as (made, (founder,)):
        await trio.sleep(1)
        disk = founder.store.load()
        others = [made.add(name, frozenset()) for name in ("w", "x")]
        for peer in others:
            await founder.driver.change_membership(AddLearner(node=peer.node))
            await trio.sleep(1)
            await founder.driver.change_membership(Promote(node=peer.node))
        await founder.admit("real")
        made.isolate(founder)
        founder.restore(disk)
        founder.restart()
        await trio.sleep(5)
        await founder.admit("diverged")
        made.released = {peer.node for peer in others if is_released}
        for peer in (founder, *others):
            peer.keep_one_history()
        made.heal()
        await until(lambda: founder.outranked_by, "it is outranked")
        if not is_released:  # the group has forced a new quorum, which voter selection would grow again
            leader = await made.leader()
            await leader.driver.change_membership(AddLearner(node=founder.node))
        await until(lambda: founder.names == {"real"}, "it has the group's state")
        assert [peer.names for peer in others] == [{"real"}, {"real"}]
        assert founder.lost.entries


def machine_of_three():
    loaded = LoadedLog(hard_state=HardState(term=1), entries=(Entry(term=1, index=1, payload=b""),))
    return RaftMachine("a", frozenset("abc"), loaded, RaftConfig(), random.Random(1))


def sent(machine, sender, message):
    effects = machine.step(MessageReceived(sender=sender, message=message), 0.1)
    return [effect.message for effect in effects if isinstance(effect, SendMessage)]


async def test_restarted_voter_abstains_in_the_terms_that_its_peers_have_reached(autojump_clock):
    machine = machine_of_three()
    query = next(effect.message.restart for effect in machine.step(Restarted(), 0.0) if isinstance(effect, SendMessage))
    report = LogReport(
        query_id=query.query_id,
        last_index=0,
        last_term=0,
        commit_index=0,
        voters=(),
        is_leader=False,
        has_forgotten=False,
    )
    request = RequestVote(term=5, epoch=0, last_index=1, last_term=1)
    assert not any(isinstance(message, VoteReply) for message in sent(machine, "b", request))
    for peer in "bc":
        sent(machine, peer, PreVoteReply(term=5, epoch=0, for_term=0, is_granted=False, report=report))
    assert sent(machine, "b", request) == [VoteReply(term=5, epoch=0, is_granted=False)]
    assert sent(machine, "b", replace(request, term=6)) == [VoteReply(term=6, epoch=0, is_granted=True)]


async def test_node_that_resumes_from_a_memory_snapshot_notices_it_at_the_next_heartbeat(autojump_clock):
    machine = machine_of_three()
    machine.step(Tick(), 0.0)
    messages = sent(machine, "b", Heartbeat(term=2, epoch=0, commit_index=9, round=1))
    assert {type(message) for message in messages} == {PreVote}
    assert machine.rolled_back() == ["a"]
    assert machine.commit_index == 0
