"""What a member stores about its data: which snapshots it keeps, whose offers it takes, and what it reports."""

import pytest
from msgspec.structs import replace

from consensus.failover.ownership import in_quorum
from consensus.state.records.failover import FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.journal import Journal
from node.app_data.replication.messages import Offer
from node.app_data.replication.record_changes import common_parent, rejection_of, with_received, with_taken
from orca.model.failover.reports import NO_SNAPSHOT, CopyFault, SnapshotId
from tests.unit.consensus.failover.groups import EPOCH, MOUNT, VERSION, group, snapshots

ELECTING = group(phase=FailoverPhase.ELECTING)
BASE = SnapshotId(1, 7)


def record(node="b", **fields):
    return MemberRecord(**{"node": node, "group": group(), **fields})


def offer(number, **fields):
    first = Offer(project="shop", group="g1", epoch=EPOCH, snapshot=SnapshotId(EPOCH, number), data_at_ms=1000)
    return replace(first, **fields)


@pytest.mark.parametrize(
    ("member", "sender", "offered", "rejection"),
    [
        (record(), "a", offer(1), ""),
        (record(group=group(phase=FailoverPhase.STEPPING_DOWN)), "a", offer(1), ""),
        (record(group=ELECTING), "a", offer(1), "it is electing an owner"),
        (record(), "c", offer(1), "it follows another owner"),
        (record(), "a", offer(1, epoch=EPOCH - 1), "it follows another owner"),
        (record(), "a", offer(1, epoch=EPOCH + 1), "it follows another owner"),
        (record(), "a", offer(1, group="g2"), "it follows another owner"),
        (record(), "a", offer(1, mount=MOUNT), ""),
        (record(), "a", offer(1, mount="restored"), "it follows another history"),
        (record("a"), "a", offer(1), "it follows another owner"),
    ],
)
def test_standby_accepts_only_the_owner_of_its_epoch_outside_an_election(member, sender, offered, rejection):
    assert rejection_of(member, sender, offered) == rejection


@pytest.mark.parametrize("version", [VERSION - 1, VERSION])
def test_replayed_version_is_not_adopted(version):
    member = record(group=ELECTING)
    assert member.adopted(group(version=version)) is member


def test_former_owner_keeps_only_what_the_new_data_descends_from():
    taken_over = group(version=12, epoch=12, owner="b", ancestors=(BASE, *snapshots(2)))
    after = record("a", snapshots=(BASE, *snapshots(1, 2, 3)), has_live=True).adopted(taken_over)
    assert (after.snapshots, after.has_live) == ((BASE, *snapshots(1, 2)), False)


RECOVERING = in_quorum(group(), 1, 0)
RECOVERED = RECOVERING.revised(
    epoch=RECOVERING.version + 1, phase=FailoverPhase.SERVING, ancestors=(BASE, *snapshots(3))
)


@pytest.mark.parametrize("later", [RECOVERING, RECOVERED])
@pytest.mark.parametrize("node", ["b", "c"])
def test_data_of_another_history_is_not_taken_for_the_groups_although_its_epoch_is_the_same(node, later):
    """`a` and `b` both took over in this epoch, and each named its snapshots 1, 2 and so on."""
    member = record(node, group=group(owner="b", mount="other"), snapshots=(BASE, *snapshots(2)), has_live=node == "b")
    assert not member.is_included_in(later), "it is set aside"
    after = member.adopted(later)
    assert (after.snapshots, after.has_live, after.position) == ((), False, None)


@pytest.mark.parametrize("node", ["a", "b"])
def test_members_of_the_recovered_ownership_keep_their_data(node):
    member = record(node, snapshots=(BASE, *snapshots(3)), has_live=node == "a")
    for later in (RECOVERING, RECOVERED, RECOVERED.revised(), RECOVERED.revised(epoch=RECOVERED.version + 1)):
        assert member.is_included_in(later)
        member = member.adopted(later)
    assert (member.snapshots, member.has_live) == ((BASE, *snapshots(3)), node == "a")


def test_data_of_a_discarded_takeover_can_win_the_recovery_but_is_no_parent_if_it_loses():
    later_snapshot = SnapshotId(EPOCH + 5, 1)
    member = record(group=group(version=EPOCH + 5, epoch=EPOCH + 5), snapshots=(*snapshots(2), later_snapshot))
    member = member.adopted(RECOVERING)
    assert member.position == later_snapshot
    assert member.adopted(replace(RECOVERED, owner="b", ancestors=(later_snapshot,))).newest == later_snapshot
    assert member.adopted(RECOVERED).snapshots == ()


@pytest.mark.parametrize(
    ("member", "mount", "source"),
    [
        (record("a", snapshots=(BASE,)), MOUNT, BASE),
        (record("a", snapshots=(BASE,)), "rebooted", None),
        (record("a", snapshots=(SnapshotId(1, 6),)), MOUNT, None),
        (record("a", snapshots=(BASE,), damage="unreadable"), MOUNT, None),
        (record("a", snapshots=(BASE,), has_live=True), MOUNT, None),
        (record("b", snapshots=(BASE,)), MOUNT, None),
        (record("a", group=group(ancestors=())), MOUNT, None),
        (record("a", group=group(ancestors=(), volumes=(), mount="")), MOUNT, NO_SNAPSHOT),
    ],
)
def test_live_data_is_made_only_from_the_snapshot_that_won_the_election(member, mount, source):
    assert member.live_source(mount) == source


@pytest.mark.parametrize(
    ("current", "mount", "may_serve", "may_send"),
    [(group(), MOUNT, True, True), (ELECTING, MOUNT, True, False), (group(), "rebooted", False, False)],
)
def test_owner_works_only_under_the_mount_of_its_epoch(current, mount, may_serve, may_send):
    member = record("a", group=current, has_live=True)
    assert (member.may_serve(mount), member.may_send(mount)) == (may_serve, may_send)


@pytest.mark.parametrize(("held", "number"), [((), 1), ((BASE,), 1), (snapshots(3), 4)])
def test_snapshot_numbers_start_again_in_each_epoch(held, number):
    assert record("a", snapshots=held).next_snapshot() == SnapshotId(EPOCH, number)


@pytest.mark.parametrize(
    ("member", "fault", "final"),
    [
        (record(snapshots=(BASE,)), CopyFault.NONE, None),
        (record(group=ELECTING, snapshots=(BASE,)), CopyFault.NONE, BASE),
        (record(group=ELECTING), CopyFault.NONE, None),
        (record(group=ELECTING, snapshots=(BASE,), damage="unreadable"), CopyFault.DAMAGED, None),
        (record("a", group=ELECTING, has_live=True), CopyFault.NONE, NO_SNAPSHOT),
        (record("a", group=ELECTING), CopyFault.MISSING, None),
    ],
)
def test_only_an_intact_member_in_an_election_reports_a_final_snapshot(member, fault, final):
    report = member.report(MOUNT)
    assert (report.fault, report.final) == (fault, final)


def test_owner_keeps_its_newest_those_in_use_and_two_parents_for_each_member():
    holdings = {"b": snapshots(1, 2, 3), "c": snapshots(5), "dropped": snapshots(1)}
    before = record("a", snapshots=snapshots(1, 2, 3, 4, 5, 6))
    assert with_taken(before, *snapshots(7), 1000, holdings, snapshots(4)).snapshots == snapshots(2, 3, 4, 5, 7)


def test_whole_snapshot_replaces_damaged_data():
    damaged = record(snapshots=snapshots(1), damage="unreadable")
    assert Journal().inventory(damaged, has_room=True).snapshots == ()
    after = with_received(damaged, offer(2, holdings={"a": snapshots(1, 2)}), seal=3)
    assert (after.snapshots, after.damage) == (snapshots(2), "")


def test_owner_and_standby_still_have_a_parent_after_a_lost_response():
    known = {"b": snapshots(1)}
    standby = with_received(record(snapshots=snapshots(1)), offer(2, holdings={"a": snapshots(1, 2), **known}), seal=3)
    owner = with_taken(record("a", snapshots=snapshots(1, 2)), *snapshots(3), 1000, known, ())
    assert common_parent(owner.snapshots, standby.snapshots) == SnapshotId(EPOCH, 1)


def test_standby_deletes_what_the_owner_no_longer_has():
    after = with_received(record(snapshots=snapshots(1, 2)), offer(3, holdings={"a": snapshots(2, 3)}), seal=3)
    assert after.snapshots == snapshots(2, 3)
