"""Timing and coalescing of commit index notifications."""

import math

from consensus.commit_index_sync import COMMIT_ANNOUNCE_DELAY_S, CommitAnnouncements
from consensus.raft import Message
from consensus.raft.messages import AppendEntries, Heartbeat
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant

A, B = NodeId("a"), NodeId("b")
NOW = Instant(5.0)


def word(commit_index: int, number: int = 0) -> Heartbeat:
    return Heartbeat(term=Term(1), epoch=0, commit_index=LogIndex(commit_index), round=number)


def append(commit_index: int) -> Message:
    return AppendEntries(
        term=Term(1),
        epoch=0,
        prev_index=LogIndex(9),
        prev_term=Term(1),
        commit_index=LogIndex(commit_index),
        entries=(),
    )


def test_commit_notifications_are_coalesced_to_the_newest() -> None:
    words = CommitAnnouncements()
    assert words.due_at == math.inf
    assert words.hold(A, word(3), NOW)
    assert words.hold(A, word(4), Instant(NOW + COMMIT_ANNOUNCE_DELAY_S / 2))
    assert words.hold(B, word(4), Instant(NOW + COMMIT_ANNOUNCE_DELAY_S / 2))
    assert words.due_at == NOW + COMMIT_ANNOUNCE_DELAY_S
    assert words.take() == {A: word(4), B: word(4)}
    assert (words.take(), words.due_at) == ({}, math.inf)


def test_append_supersedes_a_pending_commit_notification() -> None:
    words = CommitAnnouncements()
    words.hold(A, word(4), NOW)
    words.hold(B, word(4), NOW)
    assert not words.hold(A, append(4), NOW)
    assert not words.hold(B, append(3), NOW)
    assert words.take() == {B: word(4)}


def test_heartbeat_that_needs_a_response_is_never_delayed() -> None:
    words = CommitAnnouncements()
    words.hold(A, word(4), NOW)
    assert not words.hold(A, word(4, number=7), NOW)
    assert (words.take(), words.due_at) == ({}, math.inf)
