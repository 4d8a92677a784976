"""The simulated cluster: many seeds, the same trace for the same seed, and pinned seeds of old failures."""

import os

import pytest

from consensus.raft import RaftConfig
from simulations.__main__ import replay_command
from simulations.fault_selection import only_faults
from simulations.scenarios import raft
from simulations.scenarios.raft_fault_plans import AMBUSH, RESTORES, Plan
from simulations.scenarios.regression_seeds import PINNED, Pin
from simulations.seed_runner import run_batch
from tests.unit.simulations.determinism import digests_under_another_hash_seed

SEEDS_DEFAULT = 16
"""Enough for every fault to have an effect; a nightly run sets ORCA_SIM_SEEDS."""


@pytest.mark.medium
def test_budgeted_seeds_find_no_violation_and_every_fault_triggers() -> None:
    seeds = int(os.environ.get("ORCA_SIM_SEEDS", SEEDS_DEFAULT))
    batch = run_batch(raft.run, range(1, seeds + 1))
    told = [f"{report}\n{report.violations[0]}\n{replay_command(report)}" for report in batch.failures]
    assert not told, "\n".join(told)
    assert batch.coverage.ineffective() == [], "faults that were drawn and never had an effect"
    assert batch.done > 50 * seeds


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_restored_disks_lose_no_acknowledged_write(seed: int) -> None:
    report = raft.run(seed, RESTORES)
    assert report.violations == [], replay_command(report)
    assert report.effects["restore"]


@pytest.mark.medium
def test_faults_at_each_vote_and_first_commit_break_no_rule() -> None:
    report = raft.run(1, AMBUSH)
    assert report.violations == [], replay_command(report)
    assert report.done


@pytest.mark.parametrize("pin", PINNED, ids=lambda pin: str(pin.seed))
def test_regression_seed_passes(pin: Pin) -> None:
    report = raft.run(pin.seed, pin.plan)
    assert report.violations == [], replay_command(report)


@pytest.mark.medium
def test_same_seed_gives_the_same_trace_whatever_the_hashes() -> None:
    seeds = (3, 11)
    digests = [str(raft.run(seed).digest) for seed in seeds]
    assert digests_under_another_hash_seed(raft, seeds) == digests
    assert digests[0] != digests[1], "another seed gives another trace"


@pytest.mark.parametrize("voters", [1, 2, 3, 5, 7])
def test_fault_free_group_completes_every_request(voters: int) -> None:
    plan = Plan(voters=voters, learners=1, chaos_s=10, mood=only_faults(), config=RaftConfig())
    report = raft.run(1, plan)
    assert report.violations == []
    assert (report.unknown, report.failed) == (0, 0)
    assert report.done > 50


def test_trace_reports_events() -> None:
    lines: list[str] = []
    report = raft.run(3, Plan(voters=3, learners=0, chaos_s=5, mood=only_faults(crash=2)), trace=lines.append)
    text = "\n".join(lines)
    for words in ("n1 starts", "leads term", "AppendEntries(", "crashes", "heal", "c1.1"):
        assert words in text
    assert report.is_good
