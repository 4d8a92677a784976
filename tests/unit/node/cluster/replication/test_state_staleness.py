"""The staleness bound of a node's state."""

from node.cluster.replication.state_staleness import Freshness
from orca.model.units import Instant


def test_staleness_grows_until_a_source_confirms_it_is_current() -> None:
    freshness = Freshness(Instant(10.0))
    assert freshness.age_s(Instant(14.0)) == 4.0
    freshness.heard(Instant(14.0))
    assert freshness.age_s(Instant(14.5)) == 0.5


def test_stale_source_does_not_understate_staleness() -> None:
    freshness = Freshness(Instant(10.0))
    freshness.heard(Instant(20.0), age_s=3.0)
    assert freshness.age_s(Instant(20.0)) == 3.0
    freshness.heard(Instant(21.0), age_s=9.0)
    assert freshness.age_s(Instant(21.0)) == 4.0, "a worse word takes nothing back"


def test_age_is_never_negative() -> None:
    assert Freshness(Instant(10.0)).age_s(Instant(9.0)) == 0.0
