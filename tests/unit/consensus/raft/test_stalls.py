"""A node does not blame its peers for a silence that its own stall explains."""

from consensus.raft import Role, Tick
from consensus.raft.events import Stalled
from tests.unit.consensus.raft.machine_harness import B, Bench, heartbeat, sent


def stall(bench, seconds):
    bench.now += seconds
    bench.step(Stalled(duration_s=seconds))
    return bench.step(Tick())


def test_stalled_leader_sends_heartbeats_and_steps_down_if_nobody_responds():
    bench = Bench()
    bench.lead()
    assert sent(stall(bench, 2))
    assert bench.machine.is_in_doubt
    for _ in range(3):
        bench.time_out()
    assert not bench.machine.is_leader


def test_stalls_do_not_keep_a_leader_without_a_quorum():
    bench = Bench()
    bench.lead()
    for _ in range(3):
        stall(bench, 4)
    assert not bench.machine.is_leader


def test_stalled_follower_listens_once_more_before_it_campaigns():
    bench = Bench()
    bench.hear(B, heartbeat(1))
    assert not sent(stall(bench, 2))
    bench.time_out()
    assert bench.machine.role is Role.PRE_CANDIDATE
