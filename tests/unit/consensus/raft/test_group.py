"""Properties of whole groups that need many runs, or a long log."""

import msgspec

from consensus.raft import LeaderChanged, PeerState, ProposedMany, RaftConfig, SendMessage
from consensus.raft.messages import AppendEntries, InstallSnapshot
from orca.model.ids import NodeId
from tests.unit.consensus.raft.group import Group


def test_after_the_death_of_a_leader_the_next_write_is_committed_within_two_seconds() -> None:
    """The sum in the docstring of `RaftConfig`; the times of disks and networks come on top, about 0.1 s."""
    waited = []
    for seed in range(200):
        group = Group(3, seed=seed, config=RaftConfig())
        group.run(5 + seed % 7 / 10)
        group.kill(group.leader)
        killed_at = group.now
        while not any(member.machine.is_leader for member in group.up()):
            group.run(0.01)
        proposal = group.propose(group.leader)
        group.settle()
        assert proposal in group.acknowledged
        waited.append(group.now - killed_at)
    waited.sort()
    assert waited[190] < 1.7, f"p95 is {waited[190]:.2f} s"
    assert waited[100] < 1.2, f"p50 is {waited[100]:.2f} s"


def test_no_election_while_the_leader_is_healthy() -> None:
    group = Group(5, config=RaftConfig())
    group.run(3)
    elections = len(group.safety.leaders)
    group.run(600)
    assert len(group.safety.leaders) == elections


def test_follower_far_behind_catches_up_from_the_log_in_memory() -> None:
    group = Group(3, config=RaftConfig(uncommitted_entries_max=10**6))
    group.run(3)
    leader = group.leader
    away = next(node for node in group.members if node != leader)
    group.kill(away)
    for number in range(100):
        propose_many(group, leader, number, 1000)
        group.settle()
    group.restart(away)
    before = len(group.journal)
    began_at = group.now
    while group[away].last_index < group[leader].last_index:
        group.run(0.05)
    assert group.now - began_at < 2
    appends = [
        e for _, e in group.journal[before:] if isinstance(e, SendMessage) and isinstance(e.message, AppendEntries)
    ]
    assert len(appends) < 400
    assert group[away].applied_index == group[leader].commit_index


def propose_many(group: Group, leader: str, start: int, count: int) -> None:
    proposals = []
    for number in range(count):
        proposals.append(group.new_proposal(b"%d:%d" % (start, number)))
    group.step(leader, ProposedMany(proposals=tuple(proposals)))


def test_dead_follower_keeps_leader_buffers_within_their_windows() -> None:
    config = RaftConfig(inflight_appends_max=4, trailing_entries_max=100)
    group = Group(3, config=config)
    group.run(3)
    leader = group.leader
    away = next(node for node in group.members if node != leader)
    group.kill(away)
    for number in range(200):
        propose_many(group, leader, number, 50)
        group.settle()
        if group[leader].tail_entries > 500:
            group.compact(leader)
        progress = group[leader]._peers.progress[NodeId(away)]
        assert progress.inflight_appends <= 4
    assert len(group[leader]._state.log._tail) <= 700
    group.restart(away)
    group.run(2)
    assert group[away].applied_index == group[leader].applied_index
    assert any(isinstance(e, SendMessage) and isinstance(e.message, InstallSnapshot) for _, e in group.journal)


def test_follower_a_little_behind_a_snapshot_gets_entries_and_no_snapshot() -> None:
    group = Group(3, config=RaftConfig())
    group.run(3)
    leader = group.leader
    away = next(node for node in group.members if node != leader)
    group.kill(away)
    group.propose(leader)
    group.settle()
    group.compact(leader)
    group.restart(away)
    group.run(2)
    assert group[away].applied_index == group[leader].applied_index
    assert not any(isinstance(e, SendMessage) and isinstance(e.message, InstallSnapshot) for _, e in group.journal)


def test_snapshot_transfer_finishes_despite_constant_compaction() -> None:
    group = Group(3, config=msgspec.structs.replace(RaftConfig(), snapshot_chunk_bytes=16, trailing_entries_max=1))
    group.run(3)
    leader = group.leader
    away = next(node for node in group.members if node != leader)
    group.kill(away)
    for _ in range(20):
        group.propose(leader)
    group.settle()
    group.compact(leader)
    group.restart(away)
    group.run(0.3)
    for _ in range(60):
        for _ in range(min(4, len(group.post))):
            group.deliver()
        group.propose(leader)
        group.settle()
        group.compact(leader)
    group.run(1)
    progress = {one.node: one for one in group[leader].progress()}
    assert progress[NodeId(away)].state is PeerState.REPLICATE
    assert group[away].applied_index == group[leader].applied_index


def test_leader_is_announced_once_per_term() -> None:
    group = Group(3)
    group.run(20)
    said = [(node, e.term) for node, e in group.journal if isinstance(e, LeaderChanged) and e.leader is not None]
    assert len(said) == len(set(said))
