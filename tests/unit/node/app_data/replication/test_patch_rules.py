"""When an owner makes patches, which standbys get them, and how they count in a journal and in an election."""

import math

import pytest
from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.replication.increments import JOURNAL_S, SKIPPED_ROUNDS_MAX, PatchAttempts
from node.app_data.replication.journal import Journal
from node.app_data.replication.lane import Round
from node.app_data.replication.messages import Increment, Inventory
from node.app_data.replication.record_changes import with_offered, with_replayed
from node.app_data.replication.shipping import PROOF_WAIT_S
from orca.model.failover.reports import SnapshotId
from orca.version import VERSION
from tests.unit.consensus.failover.groups import EPOCH, group, snapshots
from tests.unit.node.app_data.replication.test_journal import (
    OWNER,
    STANDBY,
    increment,
    offer_of,
    respond,
    shipping,
    snapshot,
    write,
)

__all__ = ["shipping"]


def patch(transaction, after=0, number=1):
    parent = SnapshotId(EPOCH, number, after)
    return Increment(snapshot=replace(parent, patch=transaction), parent=parent, stream=b"commands", data_at_ms=0)


def write_patch(shipping, added, now=0.0):
    shipping.may_patch = True
    ticket = shipping.take_ticket(now, may_journal=True)
    ended = Round(shipping.begin_round(now), added.snapshot, 0)
    assert shipping.plan.wants_patch
    shipping.end_round(ended, now, added)
    return ticket


def journal_at(shipping, node, end):
    """Make an offer to a standby whose journal then has this end; return it, and whether a stream would follow."""
    offer = shipping.begin_offer(node, OWNER, 0.0)
    inventory = Inventory(snapshots=snapshots(1), newest=snapshot(1), journal_end=end, is_journal_open=end is not None)
    return offer, shipping.on_inventory(node, inventory, 0.0)


# The owner.


def test_patch_in_a_journal_confirms_a_write(shipping):
    ticket = write_patch(shipping, patch(7))
    offer, wants_stream = journal_at(shipping, "b", patch(7).snapshot)
    assert (offer.increments, wants_stream, shipping.is_confirmed(ticket)) == ((patch(7),), False, True)


@pytest.mark.parametrize("reason", ["not allowed", "must be stored", "no journal", "switchover"])
def test_round_takes_a_snapshot_where_no_patch_will_do(shipping, reason):
    shipping.may_patch = reason != "not allowed"
    if reason == "no journal":
        for node in shipping.lanes:
            shipping.on_failure(node, "it does not respond", 0.0)
    if reason == "switchover":
        shipping.group = replace(shipping.group, phase=FailoverPhase.STEPPING_DOWN)
    shipping.take_ticket(0.0, may_journal=reason != "must be stored")
    shipping.begin_round(0.0)
    assert not shipping.plan.wants_patch


def test_standby_that_rejects_a_patch_gets_no_offer_until_there_is_a_later_snapshot(shipping):
    ticket = write_patch(shipping, patch(7))
    for node in shipping.lanes:
        _, wants_stream = journal_at(shipping, node, None)
        assert (wants_stream, shipping.next_offer_at(node)) == (False, math.inf)
    assert not shipping.is_confirmed(ticket)
    assert shipping.next_round_at(0.0) <= 0.0

    shipping.end_round(Round(shipping.begin_round(0.0), snapshot(2), 0), 0.0)
    assert respond(shipping, "b", stored=2).snapshot == snapshot(2)
    assert shipping.is_confirmed(ticket)


def test_increment_of_a_snapshot_replaces_the_patches_before_it(shipping):
    write_patch(shipping, patch(7))
    write(shipping, 2)
    write_patch(shipping, patch(9, number=2))
    offer, _ = journal_at(shipping, "b", patch(9, number=2).snapshot)
    assert offer.increments == (increment(2), patch(9, number=2))


def test_no_standby_is_offered_a_snapshot_that_its_patches_have_passed(shipping):
    write(shipping, 2)
    write_patch(shipping, patch(7, number=2))
    journal_at(shipping, "b", patch(7, number=2).snapshot)
    write(shipping, 3, keeps_previous=True)
    offer, wants_stream = journal_at(shipping, "b", patch(7, number=2).snapshot)
    assert (offer.snapshot, wants_stream, shipping.is_outdated) == (snapshot(3), True, False)


def test_owner_stops_when_a_journal_has_a_later_patch(shipping):
    write_patch(shipping, patch(7))
    journal_at(shipping, "b", patch(8).snapshot)
    assert shipping.is_outdated


def test_snapshot_ends_the_patches_in_time_and_standbys_get_them_to_check(shipping):
    shipping.group = replace(shipping.group, settings=replace(shipping.group.settings, snapshot_every_s=3600))
    write_patch(shipping, patch(7))
    journal_at(shipping, "b", patch(7).snapshot)
    assert shipping.next_round_at(0.0) == JOURNAL_S + PROOF_WAIT_S

    shipping.take_ticket(JOURNAL_S, may_journal=True)
    covered = shipping.begin_round(JOURNAL_S)
    assert (shipping.plan.wants_proof, shipping.plan.wants_increment) == (True, False)
    shipping.on_patches_equalled(patch(8, after=7), JOURNAL_S)
    shipping.end_round(Round(covered, snapshot(2), 0), JOURNAL_S)
    assert respond(shipping, "b", stored=2).equal_patches == (patch(7), patch(8, after=7))


def test_patches_are_tried_rarely_while_they_fail_and_again_once_they_work():
    attempts = PatchAttempts()
    tried = 0
    for _ in range(100 * SKIPPED_ROUNDS_MAX):
        tried += attempts.is_due()
        attempts.on_change_found(was_tried=attempts.is_due(), is_patch=False)
    assert 90 < tried < 110

    for _ in range(SKIPPED_ROUNDS_MAX + 1):
        attempts.on_change_found(was_tried=attempts.is_due(), is_patch=attempts.is_due())
    assert attempts.is_due()


# The standby.


@pytest.mark.parametrize(
    ("offered", "is_taken"),
    [
        (patch(9, after=7), True),
        (patch(9, after=8), False),
        (patch(9), False),
        (increment(2), True),
        (increment(3), False),
    ],
)
def test_journal_with_a_patch_takes_only_what_follows_it(offered, is_taken):
    assert Journal((patch(7),)).continuation(STANDBY, offer_of((offered,))) == (offered,) * is_taken


def test_replay_skips_replaced_patches_and_joins_the_last_ones():
    last = (patch(9, number=2), patch(10, after=9, number=2))
    journal = Journal((patch(7), increment(2), *last))
    assert journal.next_replay(STANDBY) == (increment(2),)
    record = with_replayed(STANDBY, increment(2), seal=1)
    assert journal.next_replay(record) == last

    record = with_replayed(record, last[-1], seal=1)
    assert journal.next_replay(record) == ()
    assert record.snapshots[-2:] == (snapshot(2), last[-1].snapshot), "the owner's next increment builds on the first"


@pytest.mark.parametrize(("release", "trusts"), [("", True), ("0.0.1", True), (VERSION, False)])
def test_wrong_patch_turns_patches_off_on_every_member_until_an_upgrade(release, trusts):
    assert with_offered(STANDBY, replace(offer_of(()), wrong_patch_in=release)).trusts_patches == trusts


# The election.


@pytest.mark.parametrize(("changed_in", "wins"), [(7, True), (8, True), (6, False)])
def test_rebooted_owner_keeps_up_with_a_patch_only_if_its_disk_has_it(changed_in, wins):
    electing = replace(OWNER, group=group(phase=FailoverPhase.ELECTING))
    final = electing.report("another mount", electing.live_position(changed_in)).final
    assert (final >= patch(7).snapshot) == wins
    assert final < snapshot(2)
