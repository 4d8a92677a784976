"""Logs of two histories are told apart by their outlines, and logs of one history never are."""

import random

import pytest
from msgspec.structs import replace

from consensus.log_store_interface import Entry, HardState, LoadedLog, Snapshot, SnapshotMeta
from consensus.raft import MessageReceived, RaftConfig, RaftMachine, SnapshotTaken, Tick, collect_write
from consensus.raft.effects import Contradicted
from consensus.raft.events import OutlineLearned
from consensus.raft.log_outline import LANDMARKS_MAX
from consensus.raft.messages import AppendReply, Heartbeat, RequestVote, decode_message, encode_message
from tests.unit.consensus.raft.machine_harness import A, B, Bench, C, sent


def log_of(text, commit=None):
    """Each word is an entry: a digit for its term, and then its payload."""
    entries = [Entry(term=int(word[0]), index=at, payload=word[1:].encode()) for at, word in enumerate(text.split(), 1)]
    commit_index = len(entries) if commit is None else commit
    return LoadedLog(hard_state=HardState(term=entries[-1].term), entries=tuple(entries), commit_index=commit_index)


def machine_of(loaded):
    machine = RaftMachine(A, frozenset((A, B, C)), loaded, RaftConfig(), random.Random(1))
    machine.step(Tick(), 0.0)
    return machine


def outline_of(text, commit=None, *, is_compacted=False):
    loaded = log_of(text, commit)
    machine = machine_of(loaded)
    if is_compacted:
        _, write, _ = collect_write(machine.step(SnapshotTaken(upto=machine.commit_index, payload=b""), 0.0))
        rest = loaded.entries[machine.commit_index :]
        machine = machine_of(LoadedLog(hard_state=loaded.hard_state, snapshot=write.snapshot, entries=rest))
    return machine.outline


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize(
    ("first", "second", "commit", "is_contradiction"),
    [
        ("1 1a 2 2b", "1 1a 2 2c", None, True),
        ("1 1a 2 2b 2x 2x 2x 2x 3 3y", "1 1a 2 2c 2x 2x 2x", None, True),
        ("1 1a 2 2b", "1 1a 3 3b", None, True),
        ("1 1a 1b 1c 1d 1e 1f", "1 1a 1b 1c 1d 2", None, True),
        ("1 1a 2 2b", "1 1a 2 2c", 2, True),
        ("1 1a 1b 3", "1 1a 2 3", 2, True),
        ("1 1a 2 2b", "1 1a 3 3c", 2, False),
        ("1 1a 2 2b 2c 2d 2e 2f 3", "1 1a 2 2b", None, False),
    ],
)
def test_only_logs_that_break_a_rule_of_raft_contradict_each_other(
    first, second, commit, is_contradiction, is_compacted
):
    own = outline_of(first, is_compacted=is_compacted)
    other = outline_of(second, commit, is_compacted=is_compacted)
    assert own.contradicts(other) is other.contradicts(own) is is_contradiction


def test_log_that_an_earlier_release_has_compacted_contradicts_nothing_before_that():
    whole = log_of("1 1a 2 2b 2c 2d 2e 2f 2g")
    machine = machine_of(whole)
    machine.step(SnapshotTaken(upto=6, payload=b""), 0.0)
    meta = SnapshotMeta(last_index=6, last_term=2)
    snapshot = Snapshot(meta=meta, payload=b"")
    released = machine_of(LoadedLog(hard_state=whole.hard_state, snapshot=snapshot, entries=whole.entries[6:])).outline
    assert not released.contradicts(machine.outline)
    assert released.can_lead(machine.outline)
    assert machine.outline.can_lead(released)


def test_outline_stays_small():
    entries = tuple(Entry(term=at, index=at, payload=b"x") for at in range(1, 2000))
    outline = machine_of(LoadedLog(hard_state=HardState(term=2000), entries=entries)).outline
    assert len(outline.landmarks) == LANDMARKS_MAX
    message = Heartbeat(term=2000, epoch=0, commit_index=0, outline=outline)
    assert decode_message(encode_message(message)) == message
    assert len(encode_message(message)) < 8000


@pytest.mark.parametrize("other", ["1 1a 2 2c 2d", "1 1a 3", "1 3"])
def test_node_neither_follows_nor_elects_a_log_that_lacks_its_commits(other):
    machine = machine_of(log_of("1 1a 2 2b"))
    outline = outline_of(other, commit=1)
    heartbeat = Heartbeat(term=3, epoch=0, commit_index=0, round=1, outline=outline)
    (effect,) = machine.step(MessageReceived(sender=B, message=heartbeat), 0.1)
    assert effect.message.outline == machine.outline
    assert machine.leader is None

    request = RequestVote(term=4, epoch=0, last_index=outline.last_index, last_term=outline.last_term, outline=outline)
    (reply,) = sent(machine.step(MessageReceived(sender=B, message=request), 0.2))
    assert not reply.is_granted


def test_leader_sends_its_outline_until_the_peer_has_acknowledged_an_entry():
    bench = Bench(1)
    bench.lead()
    bench.stored(B, 2)
    assert {effect.to: effect.message.outline for effect in bench.time_out()} == {B: None, C: bench.machine.outline}


def test_leader_is_not_contradicted_by_a_follower_that_has_rejected_a_late_message():
    bench = Bench(1)
    bench.lead()
    bench.stored(B, 2)
    rejection = AppendReply(term=2, epoch=0, is_accepted=False, index=0, outline=bench.machine.outline)
    assert bench.hear(C, rejection) == []
    assert bench.machine.contradicted_by is None


@pytest.mark.parametrize(("other", "is_contradiction"), [("1 1a", True), ("1 2 2a", True), ("1 2 3 3a", False)])
def test_leader_is_contradicted_by_commits_that_it_lacks_unless_they_are_of_a_later_term(other, is_contradiction):
    bench = Bench()
    bench.machine = machine_of(log_of("1"))
    bench.lead()
    bench.stored(B, 2)
    effects = bench.step(OutlineLearned(node=C, epoch=0, outline=outline_of(other)))
    assert (Contradicted(node=C) in effects) is is_contradiction


@pytest.mark.parametrize(
    ("voters", "other_voter_count", "is_contradiction"),
    [((A,), 3, False), ((A,), 2, False), ((A,), 1, True), ((A, B), 3, True)],
)
def test_restored_founder_does_not_outrank_the_group_that_has_grown_since(voters, other_voter_count, is_contradiction):
    bench = Bench(1, voters=voters)
    if B in voters:
        bench.lead()
        bench.stored(B, 2)
    other = replace(outline_of("1 1a 1b"), voter_count=other_voter_count)
    assert bench.machine.is_leader
    assert bench.machine.is_contradicted_by(other), "the logs differ in every case; only the voters decide"

    effects = bench.step(OutlineLearned(node=C, epoch=0, outline=other))
    assert (Contradicted(node=C) in effects) is is_contradiction
    assert bench.machine.contradicted_by == (C if is_contradiction else None)


def test_log_cannot_lead_a_follower_that_has_more_of_its_own_term():
    """Only this leader wrote those entries, so it has lost them."""
    assert not outline_of("1 1a", commit=1).can_lead(outline_of("1 1a 1b", commit=1))
    assert outline_of("1 1a 2", commit=1).can_lead(outline_of("1 1a 1b 1c", commit=1))
