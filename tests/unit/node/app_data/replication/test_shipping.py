"""When the owner takes and offers snapshots, and which tickets a standby's response confirms."""

import math

import pytest

from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.lane import Round
from node.app_data.replication.messages import Inventory
from node.app_data.replication.record_changes import with_taken
from node.app_data.replication.shipping import HEARTBEAT_S, OVERLAP_AFTER_S, RETRY, Shipping
from orca.model.failover.reports import CopyFault, CopyReport, SnapshotId
from orca.model.failover.settings import WriteHold
from tests.unit.consensus.failover.groups import EPOCH, VERSION, group, snapshots

RECORD = MemberRecord(node="a", group=group(), snapshots=snapshots(1), has_live=True)


def shipping_of(**changes):
    return Shipping(MemberRecord(node="a", group=group(**changes), snapshots=snapshots(1), has_live=True), 0.0)


def run_round(shipping, number):
    shipping.end_round(Round(shipping.begin_round(0.0), SnapshotId(EPOCH, number), 1000), 0.0)


def respond(shipping, node, *numbers):
    """Offer the latest round to a standby that has `numbers`; return whether it wants the data."""
    shipping.begin_offer(node, RECORD, 0.0)
    held = snapshots(*numbers)
    return shipping.on_inventory(node, Inventory(snapshots=held, newest=max(held, default=None)), 0.0)


def report(shipping, version=VERSION):
    return shipping.report(CopyReport(group="g1", version=version), 0.0, 1000)


@pytest.mark.parametrize(
    ("node", "held", "wants_data", "is_confirmed"),
    [("b", (2,), False, True), ("b", (1,), True, False), ("b", (), True, False), ("c", (2,), False, False)],
)
def test_ticket_is_confirmed_when_a_synchronous_standby_has_the_snapshot(node, held, wants_data, is_confirmed):
    shipping = shipping_of(synchronous=("b",))
    ticket = shipping.take_ticket(0.0)
    run_round(shipping, 2)
    assert respond(shipping, node, *held) == wants_data
    assert shipping.is_confirmed(ticket) == is_confirmed


def test_round_that_began_before_a_ticket_does_not_confirm_it():
    shipping = shipping_of()
    covered = shipping.begin_round(0.0)
    ticket = shipping.take_ticket(0.0)
    shipping.end_round(Round(covered, SnapshotId(EPOCH, 2), 1000), 0.0)
    respond(shipping, "b", 2)
    assert not shipping.is_confirmed(ticket)
    assert shipping.has_new_tickets


def test_unchanged_snapshot_is_offered_again_for_a_new_ticket():
    shipping = shipping_of()
    run_round(shipping, 1)
    respond(shipping, "b", 1)
    assert shipping.next_offer_at("b") == HEARTBEAT_S
    ticket = shipping.take_ticket(0.0)
    run_round(shipping, 1)
    assert not shipping.is_confirmed(ticket)
    assert shipping.next_offer_at("b") <= 0.0
    respond(shipping, "b", 1)
    assert shipping.is_confirmed(ticket)


def test_asynchronous_owner_confirms_with_its_own_snapshot():
    shipping = shipping_of(synchronous=(), is_asynchronous=True)
    ticket = shipping.take_ticket(0.0)
    assert not shipping.is_confirmed(ticket)
    run_round(shipping, 2)
    assert shipping.is_confirmed(ticket)


@pytest.mark.parametrize(
    ("fields", "passes"),
    [({}, True), ({"is_read": False}, False), ({"epoch": EPOCH - 1}, False), ({"group": "g0"}, False)],
)
def test_read_of_this_epoch_passes_while_the_adopted_version_has_no_standby(fields, passes):
    hold = WriteHold(**{"project": "shop", "group": "g1", "epoch": EPOCH, "timeout_s": 30.0, "is_read": True, **fields})
    shipping = shipping_of()
    for node in ("b", "c"):
        shipping.on_failure(node, "it does not respond", 0.0)
    assert not shipping.lets_pass(hold), "an owner that is cut off sees the same"
    assert report(shipping).failing == ("b", "c")

    shipping.adopt(group(version=VERSION + 1, synchronous=(), is_protected=False))
    assert shipping.lets_pass(hold) is passes
    shipping.adopt(group(version=VERSION + 2, synchronous=("b",), is_protected=False))
    assert not shipping.lets_pass(hold)


def test_new_version_is_confirmed_only_by_a_later_round_on_a_standby_that_still_counts():
    shipping = shipping_of()
    run_round(shipping, 1)
    respond(shipping, "c", 1)
    shipping.adopt(group(version=VERSION + 1, synchronous=("c",)))
    run_round(shipping, 2)
    respond(shipping, "b", 2)
    assert not report(shipping, VERSION + 1).is_confirmed
    respond(shipping, "c", 2)
    assert report(shipping, VERSION + 1).is_confirmed
    assert not report(shipping, VERSION + 2).is_confirmed


def test_owner_stops_when_a_standby_has_a_later_snapshot():
    shipping = shipping_of()
    run_round(shipping, 2)
    assert not respond(shipping, "b", 3)
    assert report(shipping).fault is CopyFault.MISSING
    assert shipping.next_round_at(0.0) == shipping.next_offer_at("c") == math.inf


def test_damaged_standby_is_replaced_with_a_new_snapshot():
    shipping = shipping_of()
    run_round(shipping, 1)
    shipping.begin_offer("b", RECORD, 0.0)
    assert not shipping.on_inventory("b", Inventory(newest=SnapshotId(EPOCH, 1)), 0.0)
    assert shipping.needs_snapshot
    assert report(shipping).following == ()


def test_new_tickets_wait_a_moment_for_the_round_that_is_being_sent():
    shipping = shipping_of()
    run_round(shipping, 2)
    assert shipping.next_round_at(0.0) == shipping.group.settings.snapshot_every_s
    shipping.take_ticket(0.0)
    assert shipping.next_round_at(0.0) == OVERLAP_AFTER_S
    respond(shipping, "b", 2)
    assert shipping.next_round_at(0.0) <= 0.0


def test_failing_standby_does_not_follow_and_is_retried_with_a_bounded_pause():
    shipping = shipping_of()
    run_round(shipping, 1)
    respond(shipping, "b", 1)
    assert report(shipping).following == ("b",)
    for _ in range(50):
        shipping.on_failure("b", "it does not respond", 0.0)
    assert (report(shipping).following, report(shipping).failures) == ((), {"b": "it does not respond"})
    assert shipping.next_offer_at("b") == RETRY.max_s


def test_snapshot_whose_response_was_lost_is_kept_as_a_parent():
    shipping = shipping_of()
    run_round(shipping, 1)
    assert respond(shipping, "b")
    shipping.on_failure("b", "it does not respond", 0.0)
    assert with_taken(RECORD, *snapshots(2), 1000, {"b": shipping.holdings()["b"]}, ()).snapshots == snapshots(1, 2)


def test_first_copy_is_kept_as_a_parent_after_the_owner_has_restarted():
    assert with_taken(RECORD, *snapshots(2), 1000, shipping_of().holdings(), ()).snapshots == snapshots(1, 2)
