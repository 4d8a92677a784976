"""Complete nodes that run services: several seeds, determinism, and regression seeds."""

import os

import pytest

from simulations.__main__ import replay_command
from simulations.fault_selection import only_faults
from simulations.nodes.fault_settings import FAULTS
from simulations.scenarios import services
from simulations.scenarios.regression_seeds import PINNED_SERVICES, ServicesPin
from simulations.scenarios.services import ServicesPlan
from simulations.seed_runner import run_batch
from tests.unit.simulations.determinism import digests_under_another_hash_seed

SEEDS_DEFAULT = 3
"""Each takes a second or two; a nightly run sets ORCA_SIM_SEEDS."""


@pytest.mark.medium
def test_budgeted_seeds_find_no_violation_and_every_fault_triggers() -> None:
    seeds = int(os.environ.get("ORCA_SIM_SEEDS", SEEDS_DEFAULT))
    batch = run_batch(services.run, range(1, seeds + 1))
    told = [f"{report}\n{report.violations[0]}\n{replay_command(report)}" for report in batch.failures]
    assert not told, "\n".join(told)
    assert batch.ineffective_faults == [], "faults that were drawn and never had an effect"
    assert batch.done > 5 * seeds
    assert batch.metrics["responses"] > 500 * seeds


@pytest.mark.long
def test_same_seed_gives_the_same_trace_whatever_the_hashes() -> None:
    seeds = (2,)
    assert digests_under_another_hash_seed(services, seeds) == [str(services.run(seed).digest) for seed in seeds]


@pytest.mark.medium
@pytest.mark.parametrize("pin", PINNED_SERVICES, ids=lambda pin: str(pin.seed))
def test_regression_seed_passes(pin: ServicesPin) -> None:
    report = services.run(pin.seed, plan=pin.plan)
    assert report.violations == [], replay_command(report)


@pytest.mark.medium
def test_trace_reports_events_without_affecting_the_run() -> None:
    lines: list[str] = []
    plan = ServicesPlan(nodes=3, services=2, chaos_s=10, mood=only_faults(FAULTS, deploy=3.0, crash=4.0))
    report = services.run(5, lines.append, plan)
    text = "\n".join(lines)
    for words in ("n1 starts, life 1", "crashes", "the operator asks for PutServices", "s1.1 is ready", "heal"):
        assert words in text
    assert report.is_good
    assert report.digest == services.run(5, None, plan).digest != services.run(6, None, plan).digest
