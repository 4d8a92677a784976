"""Drivers whose event loop has lately been busy wait longer for a silent leader. Others do not."""

import pytest
import trio

from consensus.raft import RaftConfig
from consensus.recent_stalls import MEMORY_S
from tests.unit.consensus.driver_group import group

ELECTION_S = 2 * RaftConfig().election_timeout_s + 0.05


async def stall(clock, duration_s, *, rest_s=2.0):
    """Block the event loop that all drivers share, then let them recover."""
    await trio.sleep(1)
    clock.jump(duration_s)
    await trio.sleep(rest_s)


async def test_followers_that_stalled_earlier_keep_a_leader_that_falls_silent(autojump_clock):
    async with group(7) as (made, peers):
        leader = await made.leader()
        term = leader.driver.raft.term
        await stall(autojump_clock, 0.7)

        made.isolate(leader)
        await trio.sleep(2)
        made.heal()
        await trio.sleep(5)

        assert leader.driver.is_leader
        assert {peer.driver.raft.term for peer in peers} == {term}


@pytest.mark.parametrize(
    ("stall_s", "rest_s", "limit_s"),
    [
        pytest.param(0.15, 2, ELECTION_S, id="brief"),
        pytest.param(0.7, MEMORY_S, ELECTION_S, id="forgotten"),
        pytest.param(8, 2, 6.5, id="suspended"),
    ],
)
async def test_dead_leader_is_noticed_after_a_stall(autojump_clock, stall_s, rest_s, limit_s):
    async with group() as (made, peers):
        await stall(autojump_clock, stall_s, rest_s=rest_s)
        leader = await made.leader()

        leader.crash()
        await trio.sleep(limit_s)

        assert all(peer.driver.leader != leader.node for peer in peers if peer is not leader)


async def test_heartbeat_that_falls_due_while_the_commit_index_is_saved_precedes_the_plan(autojump_clock, monkeypatch):
    async with group() as (made, _peers):
        leader = await made.leader()
        await leader.admit("x")
        write = leader.store.write
        plan = leader.driver._plan
        overdue = []

        def write_slowly(batch):
            autojump_clock.jump(0.4)
            write(batch)

        def watch_plan():
            overdue.append(leader.driver.raft.deadline() < trio.current_time())
            return plan()

        monkeypatch.setattr(leader.store, "write", write_slowly)
        monkeypatch.setattr(leader.driver, "_plan", watch_plan)
        await trio.sleep(2)

        assert set(overdue) == {False}
