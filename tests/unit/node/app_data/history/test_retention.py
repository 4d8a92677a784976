"""Which snapshots a member keeps, and which one has the data of a given time."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup
from node.app_data.history.retention import exceeds_budget, expendable, thinned
from node.app_data.pool.history_record import RELEASE_PINS_MAX, History, Pin
from node.app_data.pool.member_record import MemberRecord, Restored
from node.app_data.replication.messages import Offer
from node.app_data.replication.record_changes import parent_for, with_received
from orca.model.failover.reports import SnapshotId
from orca.model.failover.settings import FailoverSpec

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
GROUP = FailoverGroup(id="g", project="shop", settings=FailoverSpec(), members=("a", "b"), owner="a")


def snapshot(number):
    return SnapshotId(1, number)


def history_of(times, keep_s=86_400, history=None):
    history = history or History()
    for at_ms in times:
        history = thinned(history.with_entry(snapshot(at_ms), at_ms), at_ms, keep_s)
    return history


@pytest.fixture(scope="module")
def two_busy_days():
    return history_of([*range(1, 2 * DAY - HOUR, 2 * MINUTE), *range(2 * DAY - HOUR, 2 * DAY, 2_000)])


@pytest.mark.parametrize(
    ("age_ms", "gap_ms"), [(MINUTE, 12_000), (20 * MINUTE, MINUTE), (3 * HOUR, 10 * MINUTE), (DAY - 5_000, HOUR)]
)
def test_gaps_grow_with_age(two_busy_days, age_ms, gap_ms):
    wanted = 2 * DAY - age_ms
    assert 0 <= wanted - two_busy_days.at(wanted).at_ms <= gap_ms


def test_a_busy_project_keeps_about_a_hundred_snapshots_of_one_day(two_busy_days):
    assert 80 < len(two_busy_days.entries) < 110
    assert two_busy_days.at(DAY - 3 * HOUR) is None


def test_data_that_was_idle_for_long_outlives_the_mistake_by_a_day():
    history = history_of([1, 30 * DAY])
    assert thinned(history, 31 * DAY - 1, 86_400).snapshots == [snapshot(1), snapshot(30 * DAY)]
    assert thinned(history, 31 * DAY, 86_400).snapshots == [snapshot(30 * DAY)]


@given(st.lists(st.integers(0, 3 * DAY), min_size=1, max_size=40), st.integers(0, 3 * DAY))
def test_no_choice_has_data_from_after_the_time_even_if_the_clock_is_set_back(times, wanted):
    history = History()
    for number, at_ms in enumerate(times):
        history = thinned(history.with_entry(snapshot(number), at_ms), at_ms, 86_400)
    if (entry := history.at(wanted)) is not None:
        assert max(times[: entry.snapshot.number + 1]) <= entry.instant(wanted) <= wanted


def test_an_idle_snapshot_has_the_data_of_later_times():
    entry = history_of([1_000]).with_current(snapshot(1_000), 9_000).entries[-1]
    assert [entry.instant(wanted) for wanted in (5_000, 20_000)] == [5_000, 9_000]


def test_a_pin_outlasts_thinning_until_it_expires():
    pinned = history_of([1]).with_pins([Pin(snapshot(1), 7 * DAY, 4)])
    history = history_of([2, 3, 3 * DAY], history=pinned)
    assert history.before_release(4).snapshot == snapshot(1)
    assert thinned(history, 7 * DAY, 86_400).snapshots == [snapshot(3 * DAY)]


def test_without_history_only_pins_and_the_newest_stay():
    history = history_of([MINUTE, HOUR], keep_s=0, history=history_of([1]).with_pins([Pin(snapshot(1), DAY)]))
    assert history.snapshots == [snapshot(1), snapshot(HOUR)]


def test_a_later_pin_for_a_release_replaces_that_of_a_deploy_that_changed_nothing():
    history = history_of([1, MINUTE]).with_pins([Pin(snapshot(1), DAY, 2), Pin(snapshot(MINUTE), DAY + MINUTE, 2)])
    assert history.with_pins([Pin(snapshot(1), DAY, 2)]).before_release(2).snapshot == snapshot(MINUTE)


def test_only_the_last_releases_stay_pinned():
    history = history_of([1]).with_pins(Pin(snapshot(1), DAY + release, release) for release in range(1, 30))
    assert sorted(pin.release for pin in history.pins) == list(range(30 - RELEASE_PINS_MAX, 30))


def test_a_standby_that_skipped_the_pinned_snapshot_pins_an_earlier_one_and_never_a_later_one():
    standby = MemberRecord(node="b", group=GROUP)
    for number, pins in ((1, ()), (3, (Pin(snapshot(2), DAY, 5),)), (4, ())):
        offer = Offer(project="shop", group="g", epoch=1, snapshot=snapshot(number), data_at_ms=number, pins=pins)
        standby = with_received(standby, replace(offer, taken_at_ms=number), seal=1)
    assert standby.history.before_release(5).snapshot == snapshot(1)
    assert standby.snapshots == (snapshot(1), snapshot(4))


def test_a_takeover_drops_the_history_that_the_new_owner_does_not_descend_from():
    history = history_of([1, MINUTE, HOUR])
    record = MemberRecord(node="a", group=GROUP, snapshots=tuple(history.snapshots), history=history)
    after = record.adopted(GROUP.revised(owner="b", epoch=2, ancestors=(snapshot(MINUTE),)))
    assert after.history.snapshots == list(after.snapshots) == [snapshot(1), snapshot(MINUTE)]


def test_pinned_snapshots_give_way_last_and_needed_ones_never():
    history = history_of([1, MINUTE, 2 * MINUTE, 3 * MINUTE]).with_pins([Pin(snapshot(1), DAY, 2)])
    assert expendable(history, {snapshot(MINUTE)}) == [snapshot(2 * MINUTE), snapshot(1)]


def test_the_snapshot_from_before_everything_was_deleted_does_not_count_against_the_budget():
    assert not exceeds_budget([10, 5_000, 10], 100)
    assert exceeds_budget([60, 5_000, 60], 100)


def test_after_a_restore_its_source_is_the_parent_only_until_the_standby_has_a_later_snapshot():
    held = tuple(map(snapshot, (1, 5, 6)))
    record = MemberRecord(node="a", group=GROUP, snapshots=held, restored=Restored(snapshot(1), snapshot(5)))
    parents = [parent_for(record, holdings) for holdings in (held[:2], held[1:2], held)]
    assert parents == [snapshot(1), snapshot(5), snapshot(6)]


def taken_at(*times):
    history = History()
    for number, at_ms in enumerate(times):
        history = thinned(history.with_entry(snapshot(number), at_ms), 0, 86_400)
    return history


def test_snapshots_after_a_corrected_clock_are_found_by_their_own_times():
    history = taken_at(MINUTE, DAY, 3 * MINUTE, 4 * MINUTE, 5 * MINUTE).redated(6 * MINUTE)
    assert [history.at(minute * MINUTE).snapshot.number for minute in range(1, 7)] == [0, 0, 2, 3, 4, 4]
    assert history.with_entry(snapshot(5), 7 * MINUTE).entries[-1].at_ms == 7 * MINUTE


def test_history_that_was_idle_while_the_clock_was_ahead_goes_on():
    history = taken_at(MINUTE).with_current(snapshot(0), DAY).with_entry(snapshot(1), 2 * MINUTE)
    assert history.redated(HOUR).at(3 * MINUTE).snapshot == snapshot(1)


@pytest.mark.parametrize("now_ms", [HOUR, 9 * DAY + HOUR])
def test_clock_that_was_behind_drops_no_snapshot(now_ms):
    history = taken_at(9 * DAY, 9 * DAY + 20 * MINUTE, MINUTE, 9 * DAY + 40 * MINUTE)
    assert thinned(history.redated(now_ms), now_ms, 86_400).snapshots == history.snapshots


def test_doubtful_jump_thins_only_the_snapshots_after_it():
    history = taken_at(MINUTE, 2 * MINUTE, 3 * MINUTE, 9 * DAY, 9 * DAY + MINUTE, 9 * DAY + 2 * MINUTE)
    kept = thinned(history, 9 * DAY + HOUR, 86_400, earliest_ms=4 * MINUTE)
    assert [entry.snapshot.number for entry in kept.entries] == [0, 1, 2, 5]


def set_back(history, minutes, writes):
    for minute in minutes:
        history = history.with_reading(minute * MINUTE)
        if minute in writes:
            history = history.with_entry(snapshot(minute), minute * MINUTE)
    return history


@pytest.mark.parametrize("now", [90, 120, 200])
def test_time_after_a_true_correction_has_the_data_of_that_time(now):
    history = set_back(taken_at(10 * MINUTE, 61 * MINUTE, 120 * MINUTE), range(60, now), writes={70, 80})
    history = thinned(history, now * MINUTE, 86_400).redated(now * MINUTE)
    assert [history.at(minute * MINUTE).snapshot.number for minute in (30, 65, 75, now)] == [0, 2, 70, 80]
    assert history.at(75 * MINUTE).instant(75 * MINUTE) == 70 * MINUTE
    assert [history.is_ambiguous(minute * MINUTE) for minute in (30, 57, 75, 130)] == [False, True, True, False]


def test_clock_that_was_behind_for_a_while_hides_no_other_time():
    history = set_back(taken_at(DAY, DAY + HOUR), range(60, 70), writes={65})
    assert history.with_reading(2 * DAY).at(DAY + MINUTE).snapshot == snapshot(0)
