"""The negative control: checkers that never fail prove nothing."""

import pytest

pytest.importorskip("pysyncobj")

from simulations.scenarios import pysyncobj_negative_control

SEEDS = range(1, 7)


def test_pysyncobj_elects_two_leaders_per_term_and_loses_acknowledged_writes() -> None:
    """EVIDENCE: defaults, one follower killed and restarted, plus a partition."""
    found = [pysyncobj_negative_control.run(seed).found_by for seed in SEEDS]
    assert all("durability" in names for names in found)
    assert all("linearizability" in names for names in found)
    assert all("state machine safety" in names for names in found)
    assert sum("election safety" in names for names in found) >= len(SEEDS) // 2


def test_no_violation_is_found_without_faults() -> None:
    for seed in SEEDS:
        report = pysyncobj_negative_control.run(seed, is_harmed=False)
        assert report.violations == []
        assert report.done > 100


def test_run_is_deterministic_on_virtual_time() -> None:
    assert (
        pysyncobj_negative_control.run(1).digest
        == pysyncobj_negative_control.run(1).digest
        != pysyncobj_negative_control.run(2).digest
    )
