"""The token bucket, on virtual time."""

from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket


def test_bucket_gives_its_burst_and_then_its_rate() -> None:
    bucket = TokenBucket(2, 3, Instant(0))
    assert [bucket.take(Instant(0)) for _ in range(4)] == [True, True, True, False]
    assert not bucket.take(Instant(0.4))
    assert bucket.take(Instant(0.5))
    assert not bucket.is_full(Instant(1.5))
    assert bucket.is_full(Instant(2))


def test_clock_that_steps_back_gives_nothing() -> None:
    bucket = TokenBucket(1, 1, Instant(10))
    assert bucket.take(Instant(10))
    assert not bucket.take(Instant(5))


def test_refused_batch_takes_nothing() -> None:
    bucket = TokenBucket(1, 5, 0)
    assert [bucket.take(0, count) for count in (3, 3, 2)] == [True, False, True]


def test_reserve_is_left_for_other_callers() -> None:
    bucket = TokenBucket(1, 4, 0)
    assert [bucket.take(0, reserved_share=0.5) for _ in range(3)] == [True, True, False]
    assert bucket.take(0, 2)


def test_charge_restarts_the_wait_but_leaves_no_debt() -> None:
    bucket = TokenBucket(0.5, 1, 0)
    assert bucket.wait_s(0) == 0
    bucket.charge(0)
    assert bucket.wait_s(1) == 1
    bucket.charge(1)
    assert bucket.wait_s(1) == 2
