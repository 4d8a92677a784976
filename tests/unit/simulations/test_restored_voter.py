"""Voters that return from images at any time, with a negative control for the checkers."""

import os

import pytest

from consensus.raft.divergence import DivergenceChecks
from simulations.mutations.raft import injected
from simulations.scenarios.restored_voter import RestoredVoterChaos


class IgnoresOutlines(DivergenceChecks):
    """Takes entries of the same index and term to be the same."""

    def intercept(self, sender, message):
        return False


@pytest.mark.medium
def test_every_seed_comes_to_one_history():
    runs = [RestoredVoterChaos(seed) for seed in range(1, int(os.environ.get("ORCA_SIM_SEEDS", "20")) // 2 + 1)]
    for chaos in runs:
        report = chaos.run()
        assert not report.violations, f"{report}\n{report.violations[0]}"
    assert any(chaos.forced for chaos in runs), "no seed had two histories"


@pytest.mark.long
def test_merged_histories_are_detected():
    runs = (RestoredVoterChaos(seed).run() for seed in range(1, 41))
    with injected(IgnoresOutlines):
        assert "one history" in (violation.checker for report in runs for violation in report.violations)
