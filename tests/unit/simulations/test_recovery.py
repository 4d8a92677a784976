"""Quorum recovery over many seeds, with a negative control for the checkers."""

import os

from simulations.register_node import RegisterNode
from simulations.scenarios import quorum_recovery
from simulations.seed_runner import run_batch

SEEDS_SHARE = 2
"""The chaos of `raft` gets the larger part of the budget."""


class Careless(quorum_recovery.RecoveryChaos):
    """The recovery picks the least up-to-date survivor."""

    def _choose(self) -> RegisterNode:
        known = super()._choose()
        least = min(self._survivors(), key=lambda one: one.machine.position)
        self.knew_less = least.machine.position < known.machine.position
        self._was_most = known
        return least

    def _has_all(self, chosen: RegisterNode) -> bool:
        return super()._has_all(self._was_most)


def test_no_seed_finds_a_violation_after_a_recovery() -> None:
    seeds = int(os.environ.get("ORCA_SIM_SEEDS", "20")) // SEEDS_SHARE
    batch = run_batch(quorum_recovery.run, range(1, seeds + 1))
    told = [f"{report}\n{report.violations[0]}" for report in batch.failures]
    assert not told, "\n".join(told)
    assert batch.done > 20 * seeds


def test_returning_nodes_discard_their_log_and_follow() -> None:
    counts = []
    for seed in range(1, 11):
        chaos = quorum_recovery.RecoveryChaos(seed)
        assert chaos.run().is_good
        counts.append(chaos.set_aside)
    assert min(counts) >= 1, "in every run somebody had the old past"


def test_recovery_from_the_wrong_survivor_is_detected() -> None:
    found = (violation.checker for seed in range(1, 101) for violation in Careless(seed).run().violations)
    assert "durability" in found, "no checker noticed that a survivor with a shorter log was chosen"


def test_same_seed_gives_the_same_run() -> None:
    assert quorum_recovery.run(3).digest == quorum_recovery.run(3).digest != quorum_recovery.run(4).digest


def test_survivor_whose_disk_was_restored_earlier_can_be_recovered() -> None:
    report = quorum_recovery.run(16)
    assert (report.violations, bool(report.effects["restore"])) == ([], True)
