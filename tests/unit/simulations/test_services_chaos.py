"""Complete nodes that run services: several seeds, determinism, and single-fault scenarios."""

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


def test_budgeted_seeds_find_no_violation_and_every_fault_triggers() -> None:
    seeds = int(os.environ.get("ORCA_SIM_SEEDS", SEEDS_DEFAULT))
    batch = run_batch(services.run, range(1, seeds + 1))
    told = [f"{report}\n{report.violations[0]}\n{replay_command(report)}" for report in batch.failures]
    assert not told, "\n".join(told)
    assert batch.ineffective_faults == [], "faults that were drawn and never had an effect"
    assert batch.done > 5 * seeds
    assert batch.metrics["responses"] > 500 * seeds


def test_same_seed_gives_the_same_trace_whatever_the_hashes() -> None:
    seeds = (2,)
    assert digests_under_another_hash_seed(services, seeds) == [str(services.run(seed).digest) for seed in seeds]


@pytest.mark.parametrize("pin", PINNED_SERVICES, ids=lambda pin: str(pin.seed))
def test_regression_seed_passes(pin: ServicesPin) -> None:
    report = services.run(pin.seed, plan=pin.plan)
    assert report.violations == [], replay_command(report)


def test_no_request_fails_without_faults_whatever_is_deployed() -> None:
    mood = only_faults(FAULTS, deploy=1.0, staged=3.0, restart=6.0)
    report = services.run(1, None, ServicesPlan(nodes=4, services=6, chaos_s=30.0, mood=mood))
    assert report.violations == []
    assert report.done > 20
    assert report.figures["responses"] == report.figures["requests"] > 500


@pytest.mark.parametrize("knob", ["crash", "power", "away", "death", "engine"])
def test_single_fault_kind_leaves_nothing_behind(knob: str) -> None:
    mood = only_faults(FAULTS, deploy=3.0, scale=5.0, **{knob: 5.0})
    report = services.run(4, None, ServicesPlan(nodes=5, services=5, chaos_s=30.0, mood=mood))
    assert report.violations == []
    assert report.effects[knob] > 0


def test_autoscaled_service_follows_load_without_flapping() -> None:
    mood = only_faults(FAULTS, surge=250.0)
    report = services.run(2, None, ServicesPlan(nodes=3, services=1, chaos_s=900.0, requests_per_s=1.0, mood=mood))
    assert report.violations == []
    assert report.effects["surge"] > 5


def test_trace_reports_events_without_affecting_the_run() -> None:
    lines: list[str] = []
    plan = ServicesPlan(nodes=3, services=2, chaos_s=10, mood=only_faults(FAULTS, deploy=3.0, crash=4.0))
    report = services.run(5, lines.append, plan)
    text = "\n".join(lines)
    for words in ("n1 starts, life 1", "crashes", "the operator asks for PutServices", "s1.1 is ready", "heal"):
        assert words in text
    assert report.is_good
    assert report.digest == services.run(5, None, plan).digest != services.run(6, None, plan).digest
