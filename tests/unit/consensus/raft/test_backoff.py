"""Elections that fail again and again lengthen the election timeout, and an ordinary failover does not."""

import pytest
import trio

from consensus.raft.messages import PreVoteReply
from tests.unit.consensus.driver_group import group
from tests.unit.consensus.raft.machine_harness import B, Bench, T, append, heartbeat


def campaign(bench):
    """Win a pre-vote, and return how long the candidate waits for votes."""
    bench.time_out()
    term = bench.machine.term
    bench.hear(B, PreVoteReply(term=term, epoch=0, for_term=term, is_granted=True))
    return bench.machine.deadline() - bench.now


def test_timeout_doubles_from_the_third_election_up_to_a_limit_and_is_reset_by_a_commit():
    bench = Bench()
    for factor in (1, 1, 2, 4, 8, 8):
        assert factor * T <= campaign(bench) <= 2 * factor * T
    bench.hear(B, append(7, (0, 0), 7, commit=1))
    bench.hear(B, heartbeat(7, commit=1))
    assert bench.machine.deadline() - bench.now <= 2 * T


def test_node_that_reaches_nobody_does_not_back_off():
    bench = Bench()
    for _ in range(10):
        bench.time_out()
    assert bench.machine.deadline() - bench.now <= 2 * T


@pytest.mark.parametrize("delay_s", [1.0, 2.0])
async def test_group_whose_round_trips_outlast_the_timeout_elects_a_leader_that_commits(autojump_clock, delay_s):
    async with group() as (made, _):
        carry = made.carry

        async def carry_later(*arguments):
            await trio.sleep(delay_s)
            carry(*arguments)

        made.carry = lambda *arguments: made.nursery.start_soon(carry_later, *arguments)
        (await made.leader()).crash()
        await trio.sleep(90)
        leader = await made.leader()
        assert not (await leader.admit("slow")).error
