import pytest

from simulations.fault_selection import FAULTS, FaultCoverage, draw_faults, only_faults
from simulations.world import World


def test_seed_determines_the_fault_profile() -> None:
    moods = [draw_faults(World(seed).random_stream("mood")) for seed in (1, 1, 2)]
    assert moods[0] == moods[1] != moods[2]


def test_each_fault_is_off_in_some_runs_and_within_its_range_in_others() -> None:
    moods = [draw_faults(World(seed).random_stream("mood")) for seed in range(200)]
    for name, knob in FAULTS.items():
        amounts = [mood[name] for mood in moods]
        assert 0.0 in amounts, name
        drawn = [amount for amount in amounts if amount]
        assert len(drawn) > 20, name
        assert knob.least <= min(drawn) <= max(drawn) <= knob.most, name


def test_fault_without_effect_is_named() -> None:
    bites = FaultCoverage()
    bites.add(only_faults(loss=0.1, crash=3), {**dict.fromkeys(FAULTS, 0), "crash": 2})
    assert bites.ineffective() == ["loss"]


def test_effect_of_a_fault_that_is_off_is_a_bug() -> None:
    with pytest.raises(AssertionError, match="crash is disabled"):
        FaultCoverage().add(only_faults(), {**dict.fromkeys(FAULTS, 0), "crash": 2})


def test_unknown_knob_is_rejected() -> None:
    with pytest.raises(AssertionError, match="hail"):
        only_faults(hail=1)
