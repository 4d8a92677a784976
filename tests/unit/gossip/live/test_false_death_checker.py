"""The churn checker detects false deaths, even in a run of a few seconds."""

from tests.support.gossip.live.churn import FOUND_S, false_deaths
from tests.support.gossip.live.slots import Life, Sighting

FOREVER = float("inf")


def failed(at: float, observer: str, who: str) -> Sighting:
    return Sighting(at, observer, ("failed", who))


def test_death_of_a_running_member_is_false_however_short_the_run() -> None:
    lives = {"a": [Life(0.0)], "b": [Life(0.0)]}
    alarm = failed(1.0, "a", "b")
    assert false_deaths([alarm], lives) == [alarm]


def test_each_exit_explains_one_death_per_observer_incarnation() -> None:
    lives = {"a": [Life(0.0)], "b": [Life(0.0, 10.0), Life(12.0)], "c": [Life(0.0, 14.0), Life(15.0)]}
    seen = [failed(13.0, "a", "b"), failed(13.0, "c", "b"), failed(15.5, "c", "b")]
    assert false_deaths(seen, lives) == [], "b was back already, and c asked again after its own restart"
    again = failed(16.0, "a", "b")
    assert false_deaths([*seen, again], lives) == [again]


def test_old_exit_explains_no_death() -> None:
    lives = {"a": [Life(0.0)], "b": [Life(0.0, 10.0), Life(11.0, FOREVER)]}
    late = failed(10.5 + FOUND_S, "a", "b")
    assert false_deaths([late], lives) == [late]
