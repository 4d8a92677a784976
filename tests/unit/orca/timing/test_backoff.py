"""Exponential backoff."""

from orca.timing.backoff import Backoff


def test_delay_grows_up_to_its_limit() -> None:
    assert [Backoff(1, 5).delay_s(step) for step in (0, 1, 2, 3, 10**6)] == [1, 2, 4, 5, 5]
    assert Backoff(1, 100, growth=3).delay_s(2) == 9


def test_jitter_still_spreads_delays_at_the_limit() -> None:
    backoff = Backoff(1, 8, jitter=(0.5, 1.0))
    assert [backoff.delay_s(20, chance) for chance in (0.0, 0.5)] == [4, 6]


def test_following_the_previous_delay_gives_the_same_delays_as_counting():
    backoff = Backoff(first_s=0.5, max_s=3.0)
    delays = [0.0]
    for _ in range(5):
        delays.append(backoff.after_s(delays[-1]))
    assert delays[1:] == [backoff.delay_s(step) for step in range(5)] == [0.5, 1.0, 2.0, 3.0, 3.0]
