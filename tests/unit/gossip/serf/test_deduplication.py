"""Lamport clocks and the rings that deduplicate events."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.serf.deduplication import ENTRIES_PER_SLOT_MAX, EVENT_BYTES_MAX, SLOTS, DedupResult, DedupRing
from gossip.serf.lamport_clock import LTIME_JUMP_MAX, LTIME_MAX, LamportClock
from gossip.swim_and_serf_messages import PastEvent


def event(name: str, payload: bytes = b"") -> PastEvent:
    return PastEvent(name=name, payload=payload)


def ring_at(time: int) -> DedupRing:
    clock = LamportClock()
    clock.witness(time - 1)
    return DedupRing(clock)


def test_clock_is_later_than_what_it_witnesses_and_what_it_stamps() -> None:
    clock = LamportClock()
    assert clock.time == 1
    clock.witness(0)
    assert clock.time == 1
    clock.witness(5)
    assert clock.time == 6
    assert (clock.stamp(), clock.time) == (6, 7)


def test_time_far_in_the_future_is_ignored() -> None:
    clock = LamportClock()
    assert clock.is_credible(LTIME_JUMP_MAX)
    assert not clock.is_credible(LTIME_JUMP_MAX + 2)
    assert not clock.is_credible(LTIME_MAX)
    assert not clock.is_credible(-1)


def test_duplicate_requires_same_time_name_and_payload() -> None:
    ring = ring_at(10)
    assert ring.record(5, event("deploy", b"1")) is DedupResult.NEW
    assert ring.record(5, event("deploy", b"1")) is DedupResult.DUPLICATE
    assert ring.record(5, event("deploy", b"2")) is DedupResult.NEW
    assert ring.record(5, event("other", b"1")) is DedupResult.NEW
    assert ring.record(6, event("deploy", b"1")) is DedupResult.NEW


def test_event_older_than_the_ring_is_stale() -> None:
    ring = ring_at(SLOTS + 100)
    assert ring.record(99, event("a")) is DedupResult.OLD
    assert ring.record(100, event("a")) is DedupResult.NEW


def test_event_below_the_minimum_time_is_stale() -> None:
    ring = ring_at(10)
    ring.minimum = 7
    assert ring.record(6, event("a")) is DedupResult.OLD
    assert ring.record(7, event("a")) is DedupResult.NEW


def test_past_events_are_ordered_by_time_and_exclude_stale_ones() -> None:
    clock = LamportClock()
    ring = DedupRing(clock)
    for time in (1, 3, 2):
        clock.witness(time)
        ring.record(time, event(f"e{time}"))
    assert [past.ltime for past in ring.past_events()] == [1, 2, 3]
    clock.witness(SLOTS + 2)
    assert [past.ltime for past in ring.past_events()] == [3]


def test_events_per_lamport_time_are_limited() -> None:
    ring = ring_at(10)
    sights = [ring.record(5, event(f"e{number}")) for number in range(ENTRIES_PER_SLOT_MAX + 1)]
    assert sights.count(DedupResult.NEW) == ENTRIES_PER_SLOT_MAX
    assert sights[-1] is DedupResult.CROWDED


def test_full_ring_evicts_its_oldest_and_still_rejects_them() -> None:
    clock = LamportClock()
    ring = DedupRing(clock)
    size = EVENT_BYTES_MAX // 10
    for time in range(1, 20):
        clock.witness(time)
        assert ring.record(time, event("big", bytes(size))) is DedupResult.NEW
        ring.check_invariants()
    assert ring.record(1, event("big", bytes(size))) is DedupResult.OLD


@given(st.lists(st.tuples(st.integers(0, 2000), st.integers(0, 3))))
def test_no_event_is_accepted_twice(script: list[tuple[int, int]]) -> None:
    clock = LamportClock()
    ring = DedupRing(clock)
    seen: set[tuple[int, int]] = set()
    for time, number in script:
        clock.witness(time)
        if ring.record(time, number) is DedupResult.NEW:
            assert (time, number) not in seen
            seen.add((time, number))
        ring.check_invariants()
