"""What a standby's journal takes, confirms and reports, and when the owner uses it."""

import math

import pytest
from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.increments import JOURNAL_BYTES, JOURNAL_S
from node.app_data.replication.journal import PENDING_BYTES_MAX, REPLAY_AFTER_S, Journal
from node.app_data.replication.journal_file import JournalFile
from node.app_data.replication.lane import Round
from node.app_data.replication.messages import Increment, Inventory, Offer, Standing, standing_of
from node.app_data.replication.shipping import ASK_OTHERS_AFTER_S, HEARTBEAT_S, Shipping
from node.store.raft_log_records import encode_record
from orca.errors import ConflictError
from orca.model.failover.reports import CopyFault, SnapshotId
from tests.unit.consensus.failover.groups import EPOCH, group, snapshots

NAME = "journal"
OWNER = MemberRecord(node="a", group=group(), snapshots=snapshots(1), has_live=True)
STANDBY = MemberRecord(node="b", group=group(), snapshots=snapshots(1))
ELECTING = replace(STANDBY, group=group(phase=FailoverPhase.ELECTING))


def snapshot(number):
    return None if number is None else SnapshotId(EPOCH, number)


def increment(number, stream=b"stream"):
    return Increment(snapshot=snapshot(number), parent=snapshot(number - 1), stream=stream, data_at_ms=number)


def increments(*numbers):
    return tuple(map(increment, numbers))


def offer_of(offered):
    return Offer(project="shop", group="g1", epoch=EPOCH, snapshot=snapshot(9), data_at_ms=0, increments=offered)


# The standby.


@pytest.mark.parametrize(
    ("held", "offered", "added"),
    [((), (2, 3), (2, 3)), ((2,), (2, 3), (3,)), ((2, 3), (2, 3), ()), ((), (3,), ()), ((2,), (4,), ())],
)
def test_journal_takes_only_increments_that_follow_it_without_a_gap(held, offered, added):
    assert Journal(increments(*held)).continuation(STANDBY, offer_of(increments(*offered))) == increments(*added)


def test_journal_is_bounded():
    full = Journal((increment(2, bytes(PENDING_BYTES_MAX)),))
    assert full.continuation(STANDBY, offer_of(increments(3))) == ()


def test_increments_are_obsolete_once_a_snapshot_has_them_or_their_epoch_has_ended():
    journal = Journal(increments(2, 3))
    assert journal.pending(replace(STANDBY, snapshots=snapshots(1, 2))) == increments(3)
    assert journal.pending(replace(STANDBY, group=group(epoch=EPOCH + 1))) == ()


@pytest.mark.parametrize(
    ("journal", "record", "has_room", "standing"),
    [
        (Journal(increments(2)), STANDBY, True, Standing.JOURNALLED),
        (Journal(increments(2), is_synced=False), STANDBY, True, Standing.BEHIND),
        (Journal(increments(2), failure="no space"), STANDBY, True, Standing.BEHIND),
        (Journal(increments(2)), STANDBY, False, Standing.BEHIND),
        (Journal(increments(2)), replace(STANDBY, damage="unreadable"), True, Standing.BEHIND),
        (Journal(increments(2, 3), is_synced=False), STANDBY, True, Standing.AHEAD),
    ],
)
def test_journal_confirms_only_what_is_synced_and_can_be_replayed(journal, record, has_room, standing):
    assert standing_of(journal.inventory(record, has_room=has_room), snapshot(2), may_journal=True) is standing


@pytest.mark.parametrize(
    ("record", "silence_s", "is_due"), [(STANDBY, 1.0, False), (STANDBY, REPLAY_AFTER_S, True), (ELECTING, 0.0, True)]
)
def test_replay_begins_with_silence_or_an_election(record, silence_s, is_due):
    assert Journal(increments(2)).is_replay_due(record, silence_s) == is_due
    assert not Journal().is_replay_due(record, silence_s)


@pytest.mark.parametrize(
    ("failure", "accepts_loss", "final", "fault"),
    [
        ("", False, None, CopyFault.NONE),
        ("", True, None, CopyFault.NONE),
        ("no space", False, None, CopyFault.DAMAGED),
        ("no space", True, 1, CopyFault.DAMAGED),
    ],
)
def test_pending_writes_are_left_out_of_an_election_only_if_a_user_gives_them_up(failure, accepts_loss, final, fault):
    record = replace(ELECTING, group=replace(ELECTING.group, accepts_loss=accepts_loss))
    report = Journal(increments(2), failure=failure).report(record.report("mount"), record)
    assert (report.final, report.fault) == (snapshot(final), fault)


# Its file.


@pytest.fixture
def file(tmp_path):
    written = JournalFile(tmp_path / NAME, "g1")
    written.append((increment(2, b"a" * 9000),), is_first=True)
    written.append((increment(3, b"b" * 9000), increment(4)), is_first=False)
    return written


def numbers_in(file):
    return [found.snapshot.number for found in file.read()]


def test_file_keeps_its_increments_until_the_first_of_a_new_series(file):
    assert numbers_in(file) == [2, 3, 4]
    file.append(increments(5), is_first=True)
    assert file.read() == increments(5)
    file.clear()
    assert file.read() == ()


@pytest.mark.parametrize(("size_bytes", "numbers"), [(0, []), (4096, []), (8192, []), (12288, [2]), (16384, [2])])
def test_append_that_a_crash_interrupted_is_left_out(tmp_path, file, size_bytes, numbers):
    path = tmp_path / NAME
    path.write_bytes(path.read_bytes()[:size_bytes])
    assert numbers_in(file) == numbers


@pytest.mark.parametrize("place", [0, 5, 100, 12_000])
def test_corruption_is_not_taken_for_the_end_of_the_file(tmp_path, file, place):
    content = bytearray((tmp_path / NAME).read_bytes())
    content[place] ^= 1
    (tmp_path / NAME).write_bytes(content)
    with pytest.raises(ConflictError, match="is corrupt"):
        file.read()


def test_file_takes_over_the_journal_that_an_earlier_release_has_left_in_the_pool(tmp_path, file):
    moved = JournalFile(tmp_path / "beside", "g1")
    moved.move_from(tmp_path / NAME)
    moved.append(increments(5), is_first=False)
    moved.move_from(tmp_path / NAME)
    assert (numbers_in(moved), numbers_in(file)) == ([2, 3, 4, 5], [])


# The owner.


@pytest.fixture
def shipping():
    """Both standbys have stored snapshot 1 as an increment."""
    shipping = Shipping(OWNER, 0.0)
    shipping.end_round(Round(shipping.begin_round(0.0), snapshot(1), 0), 0.0)
    for node, lane in shipping.lanes.items():
        respond(shipping, node, stored=1)
        lane.has_applied_increment = True
    return shipping


def respond(shipping, node, stored, journal_end=None):
    """Make an offer to a standby that then has these snapshots, and return the offer."""
    offer = shipping.begin_offer(node, OWNER, 0.0)
    inventory = Inventory(
        snapshots=snapshots(stored), newest=snapshot(stored), journal_end=snapshot(journal_end), is_journal_open=True
    )
    shipping.on_inventory(node, inventory, 0.0)
    return offer


def write(shipping, number, *, may_journal=True, stream=b"stream", keeps_previous=False):
    """Run the round for one write, and return its ticket."""
    ticket = shipping.take_ticket(0.0, may_journal=may_journal)
    ended = Round(shipping.begin_round(0.0), snapshot(number), 0)
    is_new = not shipping.is_latest(ended.snapshot)
    added = increment(number, stream) if shipping.plan.wants_increment and is_new else None
    shipping.end_round(ended, 0.0, added, keeps_previous=keeps_previous)
    return ticket


def test_each_standby_gets_the_increments_that_it_lacks(shipping):
    ticket = write(shipping, 2)
    assert respond(shipping, "b", stored=1, journal_end=2).increments == increments(2)
    assert shipping.is_confirmed(ticket)
    write(shipping, 3)
    assert respond(shipping, "b", stored=1, journal_end=3).increments == increments(3)
    assert respond(shipping, "c", stored=1, journal_end=3).increments == increments(2, 3)


def test_one_standby_is_asked_to_confirm_that_nothing_has_changed(shipping):
    ticket = write(shipping, 1)
    assert shipping.next_offer_at("b") <= 0 < shipping.next_offer_at("c")
    assert not shipping.is_confirmed(ticket)
    respond(shipping, "b", stored=1)
    assert shipping.is_confirmed(ticket)
    assert shipping.next_offer_at("c") == HEARTBEAT_S


def test_standby_that_confirms_in_place_of_a_late_one_is_asked_first_from_then_on(shipping):
    ticket = write(shipping, 1)
    assert shipping.next_offer_at("c") == ASK_OTHERS_AFTER_S
    respond(shipping, "c", stored=1)
    assert shipping.is_confirmed(ticket)
    respond(shipping, "b", stored=1)
    write(shipping, 1)
    assert shipping.next_offer_at("c") <= 0 < shipping.next_offer_at("b")


def test_other_standbys_get_increments_in_batches_unless_the_fastest_fails(shipping):
    write(shipping, 2)
    assert (shipping.next_offer_at("b"), shipping.next_offer_at("c")) == (-math.inf, ASK_OTHERS_AFTER_S)
    shipping.on_failure("b", "it does not respond", 0.0)
    assert shipping.next_offer_at("c") <= 0


@pytest.mark.parametrize("number", [1, 2], ids=["unchanged", "changed"])
def test_snapshot_that_must_be_stored_goes_to_every_standby_at_once(shipping, number):
    write(shipping, number, may_journal=False)
    respond(shipping, "b", stored=number)
    assert shipping.next_offer_at("c") <= 0


@pytest.mark.parametrize("number", [2, 3], ids=["unchanged", "changed"])
def test_journal_does_not_confirm_a_ticket_whose_snapshot_must_be_stored(shipping, number):
    write(shipping, 2)
    respond(shipping, "b", stored=1, journal_end=2)
    ticket = write(shipping, number, may_journal=False)
    respond(shipping, "b", stored=1, journal_end=2)
    assert not shipping.is_confirmed(ticket)
    respond(shipping, "b", stored=number)
    assert shipping.is_confirmed(ticket)


@pytest.mark.parametrize("reason", ["age", "size", "history"])
def test_standby_stores_the_milestone_before_it_gets_later_increments(shipping, reason):
    write(shipping, 2, stream=bytes(JOURNAL_BYTES if reason == "size" else 1))
    respond(shipping, "b", stored=1, journal_end=2)
    assert shipping.next_milestone_at() == JOURNAL_S
    if reason == "age":
        shipping.make_milestone()
        assert shipping.next_milestone_at() == math.inf
    ticket = write(shipping, 3, keeps_previous=reason == "history")

    offer = respond(shipping, "b", stored=2)
    assert (offer.snapshot, offer.may_journal, shipping.is_confirmed(ticket)) == (snapshot(2), False, False)
    assert respond(shipping, "b", stored=2, journal_end=3).increments == increments(3)
    assert shipping.is_confirmed(ticket)


@pytest.mark.parametrize("reason", ["closed journal", "failure"])
def test_standby_without_a_proven_journal_stores_the_latest_snapshot(shipping, reason):
    if reason == "failure":
        shipping.on_failure("b", "it does not respond", 0.0)
    else:
        shipping.begin_offer("b", OWNER, 0.0)
        shipping.on_inventory("b", Inventory(snapshots=snapshots(1), newest=snapshot(1)), 0.0)
    ticket = write(shipping, 2)

    offer = respond(shipping, "b", stored=1, journal_end=2)

    assert (offer.snapshot, offer.increments, shipping.is_confirmed(ticket)) == (snapshot(2), (), False)


def test_owner_stops_when_a_journal_has_later_writes(shipping):
    write(shipping, 2)
    respond(shipping, "b", stored=1, journal_end=3)
    assert shipping.is_outdated


def test_rounds_that_find_no_change_are_neither_limited_nor_gathered(shipping):
    for _ in range(200):
        write(shipping, 1)
        respond(shipping, "b", stored=1)
    shipping.take_ticket(0.0, may_journal=True)
    shipping.take_ticket(0.0, may_journal=True)
    assert shipping.next_round_at(0.0) <= 0.0


@pytest.mark.parametrize(
    ("record", "found", "newest"),
    [
        (OWNER, snapshot(4), 4),
        (OWNER, SnapshotId(EPOCH - 1, 9), 1),
        (replace(OWNER, group=ELECTING.group), snapshot(4), 1),
        (STANDBY, snapshot(4), 1),
    ],
)
def test_only_a_serving_owner_adopts_a_snapshot_that_its_record_lacks(record, found, newest):
    assert record.with_found(found).newest == snapshot(newest)


def test_journal_with_a_record_of_a_later_release_is_not_read_as_if_it_ended_there(tmp_path):
    (tmp_path / NAME).write_bytes(encode_record(b"g1", 0, 99, b"\x90"))
    with pytest.raises(ConflictError, match="from a later release"):
        JournalFile(tmp_path / NAME, "g1").read()
