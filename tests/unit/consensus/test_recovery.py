"""Quorum recovery: safety checks, and the initial state of the new epoch."""

import random

import pytest

from consensus.log_store_interface import EntryKind, LoadedLog, Membership, apply_write, decode_membership
from consensus.raft import epoch_number, next_epoch, recovery_write
from consensus.subgroup import RecoveryStatus, objections
from orca.model.ids import LogIndex, NodeId, Term

A, B, C, D = (NodeId(name) for name in "abcd")
GROUP = Membership(voters=(A, B, C))


def stands(
    node: NodeId, term: int = 2, index: int = 10, *, epoch: int = 0, leader: NodeId | None = None
) -> RecoveryStatus:
    return RecoveryStatus(node=node, epoch=epoch, last_term=Term(term), last_index=LogIndex(index), leader=leader)


def against(own: RecoveryStatus, *others: RecoveryStatus, silent: tuple[NodeId, ...] = ()) -> list[tuple[bool, str]]:
    alive = [*(one.node for one in others), *silent]
    return [(one.is_final, one.message) for one in objections(own, GROUP, alive, others, silent, str)]


def test_most_up_to_date_survivor_may_recover() -> None:
    assert against(stands(A), stands(D)) == []
    assert against(stands(A, 3, 8), stands(D, 2, 99)) == []  # a later term holds all that was committed before
    assert against(stands(D), stands(A, 2, 9)) == []


@pytest.mark.parametrize("more", [stands(D, 2, 11), stands(D, 3, 1)])
def test_more_up_to_date_survivor_is_named_and_can_be_overruled(more: RecoveryStatus) -> None:
    ((is_final, message),) = against(stands(A), more)
    assert not is_final
    assert message.startswith("d has a newer log")


def test_unreachable_node_is_flagged_as_possibly_more_up_to_date() -> None:
    ((is_final, message),) = against(stands(A), silent=(D,))
    assert not is_final
    assert "d appears to be alive" in message


@pytest.mark.parametrize(
    ("own", "others", "said"),
    [
        (stands(A), (stands(B),), "2 of 3 voters are alive (a, b)"),
        (stands(A), (stands(D, leader=B),), "d reports b as the leader"),
        (stands(A, leader=B), (), "a reports b as the leader"),
        (stands(A), (stands(D, epoch=1 << 32),), "d is in epoch 1"),
        (stands(A, 0, 0), (), "log is empty"),
    ],
)
def test_force_cannot_recover_beside_a_live_quorum(
    own: RecoveryStatus, others: tuple[RecoveryStatus, ...], said: str
) -> None:
    found = against(own, *others)
    assert any(is_final and said in message for is_final, message in found), found


def test_two_recoveries_from_one_history_get_distinct_epochs_of_the_same_number() -> None:
    rng = random.Random(1)
    first, second = next_epoch(0, rng), next_epoch(0, rng)
    assert first != second
    assert epoch_number(first) == epoch_number(second) == 1
    assert next_epoch(min(first, second), rng) > max(first, second)


def test_new_epoch_has_one_voter_and_the_whole_log() -> None:
    standing = stands(A, 2, 0)
    write = recovery_write(A, Term(5), standing.position, 1 << 32)
    after = apply_write(LoadedLog(), write)
    assert (after.hard_state.term, after.hard_state.epoch) == (6, 1 << 32)
    (entry,) = after.entries
    assert (entry.kind, entry.term) == (EntryKind.MEMBERSHIP, 6)
    assert decode_membership(entry.payload) == Membership(voters=(A,))
    with pytest.raises(AssertionError, match="is not after"):
        recovery_write(A, Term(5), standing.position, 0)
