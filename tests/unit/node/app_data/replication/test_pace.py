"""When the owner finds itself or a standby too slow, and when it is only busy."""

import math

import pytest

from node.app_data.replication.lane import OFFER_LATE_S, Round
from node.app_data.replication.messages import Inventory
from node.app_data.replication.pace import LASTING_S, REMEMBERED_S, STEP_S_MAX, Pace
from node.app_data.replication.shipping import ROUND_LATE_S, SLOW
from orca.model.failover.reports import CopyReport, SnapshotId
from tests.unit.consensus.failover.groups import EPOCH, VERSION, snapshots
from tests.unit.node.app_data.replication.test_shipping import RECORD, shipping_of


def paced(*seconds, has_written=True):
    """Return a part after steps of these lengths, and the time."""
    pace = Pace(OFFER_LATE_S)
    now = 0.0
    for length_s in seconds:
        pace.begin(now)
        now += length_s
        pace.end(now, has_written=has_written or length_s > OFFER_LATE_S)
    return pace, now


@pytest.mark.parametrize(
    ("seconds", "is_slow"),
    [
        pytest.param([2.9] * 20, False, id="in time"),
        pytest.param([7], False, id="one hiccup"),
        pytest.param([7, 0.1, 0.1, 7], False, id="two hiccups"),
        pytest.param([4, 4, 4], True, id="always a little late"),
        pytest.param([4, 4, 4, 0.1], True, id="one quick step"),
        pytest.param([5, 0.1, 5, 0.1], True, id="every other step"),
        pytest.param([4, 4, 4, 2, 2], True, id="just in time"),
        pytest.param([4, 4, 4, 0.1, 0.1], False, id="recovered"),
    ],
)
def test_part_is_slow_while_its_steps_keep_being_late(seconds, is_slow):
    pace, now = paced(*seconds)
    assert pace.is_slow(now) is is_slow


def test_reads_between_slow_writes_are_no_recovery_but_a_long_rest_is():
    pace, now = paced(6, 6, 0.1, 0.1, 0.1, has_written=False)
    assert pace.is_slow(now)
    assert not pace.is_slow(now + REMEMBERED_S)


def test_step_that_fails_late_does_not_make_a_part_slow():
    pace, now = paced(0.1)
    pace.begin(now)
    assert pace.is_slow(now + 10)
    pace.abandon()
    assert not pace.is_slow(now + 10)


@pytest.mark.parametrize(
    ("bytes_per_s", "stuck_after_s"),
    [(0, ROUND_LATE_S + LASTING_S), (50_000, ROUND_LATE_S + LASTING_S + 1), (5 * 2**20, STEP_S_MAX + LASTING_S)],
    ids=["hung", "failing", "flushing a dump"],
)
def test_long_round_is_stuck_unless_the_disk_is_taking_its_data(bytes_per_s, stuck_after_s):
    shipping = shipping_of(synchronous=("b",))
    shipping.on_disk_activity(10**12)
    shipping.begin_round(0.0)
    now = 0.0
    while not shipping.is_stuck(now):
        now += 1
        shipping.on_disk_activity(10**12 + int(now) * bytes_per_s)
    assert now == pytest.approx(stuck_after_s, abs=1)


@pytest.mark.parametrize(("synchronous", "progress_at"), [(("b",), 40.0), ((), -math.inf)])
def test_responses_keep_waiting_for_a_long_flush_only_if_a_standby_could_confirm_it(synchronous, progress_at):
    shipping = shipping_of(synchronous=synchronous)
    shipping.on_disk_activity(0)
    shipping.begin_round(0.0)
    shipping.on_disk_activity(40 * 2**20)
    assert shipping.progress_at(40.0) == progress_at


def deliver(shipping, node, size_bytes):
    """Send snapshot 2 to a standby at time 0."""
    shipping.begin_offer(node, RECORD, 0.0)
    assert shipping.on_inventory(node, Inventory(snapshots=snapshots(1), newest=SnapshotId(EPOCH, 1)), 0.0)
    lane = shipping.lanes[node]
    lane.on_data_sent(size_bytes)
    lane.progress_at = 0.0
    lane.is_delivered = True


def store(shipping, node, now):
    shipping.on_inventory(node, Inventory(snapshots=snapshots(2), newest=SnapshotId(EPOCH, 2)), now)


def with_snapshot():
    shipping = shipping_of(synchronous=("b", "c"))
    shipping.end_round(Round(shipping.begin_round(0.0), SnapshotId(EPOCH, 2), 1000), 0.0)
    return shipping


def report(shipping, now):
    return shipping.report(CopyReport(group="g1", version=VERSION), now, 1000)


def test_standby_that_syncs_a_dump_keeps_responses_waiting_and_still_follows():
    shipping = with_snapshot()
    for node in "bc":
        deliver(shipping, node, 250 * 2**20)
    assert (shipping.progress_at(50.0), shipping.is_stuck(50.0)) == (50.0, False)
    store(shipping, "b", 50.0)
    assert report(shipping, 50.0).following == ("b",)


@pytest.mark.parametrize(("slow", "following"), [("b", ("c",)), ("bc", ())])
def test_standby_that_takes_long_for_a_small_write_does_not_follow(slow, following):
    shipping = with_snapshot()
    for node in "bc":
        deliver(shipping, node, 4096)
        store(shipping, node, 9.0 if node in slow else 0.1)

    own = report(shipping, 9.0)
    assert (own.following, own.failures) == (following, dict.fromkeys(slow, SLOW))
    assert (own.is_stuck, own.is_slow) == (not following, False)


def test_standby_is_not_slow_while_it_compares_its_copy():
    shipping = with_snapshot()
    shipping.lanes["b"].comparing = SnapshotId(EPOCH, 1)
    deliver(shipping, "b", 4096)
    store(shipping, "b", 9.0)
    assert report(shipping, 9.0).following == ("b",)
