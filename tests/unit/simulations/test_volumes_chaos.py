"""Volume moves and promotions under faults: several seeds, and single-fault scenarios."""

import os

import pytest

from simulations.__main__ import replay_command
from simulations.fault_selection import only_faults
from simulations.nodes.fault_settings import VOLUME_FAULTS
from simulations.scenarios import volumes
from simulations.scenarios.volumes import VolumesPlan
from simulations.seed_runner import run_batch
from tests.unit.simulations.determinism import digests_under_another_hash_seed

SEEDS_DEFAULT = 8
"""Each takes under a second; a nightly run sets ORCA_SIM_SEEDS."""


@pytest.mark.medium
def test_no_seed_loses_a_write_or_leaves_two_owners():
    seeds = int(os.environ.get("ORCA_SIM_SEEDS", SEEDS_DEFAULT))
    batch = run_batch(volumes.run, range(1, seeds + 1))
    told = [f"{report}\n{report.violations[0]}\n{replay_command(report)}" for report in batch.failures]
    assert not told, "\n".join(told)
    assert batch.ineffective_faults == [], "faults that were drawn and never had an effect"
    assert batch.metrics["moves"] > 2 * seeds
    assert batch.metrics["failed moves"] > seeds / 2
    assert batch.metrics["promotions"] > seeds / 5


@pytest.mark.long
def test_same_seed_gives_the_same_trace_whatever_the_hashes():
    seeds = (2,)
    assert digests_under_another_hash_seed(volumes, seeds) == [str(volumes.run(seed).digest) for seed in seeds]


@pytest.mark.medium
@pytest.mark.parametrize(
    ("amounts", "figure"),
    [
        ({"move": 1.0, "transfer_crash": 0.04}, "failed moves"),
        ({"standby": 3.0, "promote": 1.0, "owner_outage": 8.0}, "cut-off writes"),
        ({"standby": 3.0, "recreate": 8.0}, "rescued volumes"),
        ({"move": 2.0, "recreate": 4.0}, "accepted losses"),
    ],
)
def test_single_fault_kind_has_its_effect_and_leaves_nothing_behind(amounts, figure):
    plan = VolumesPlan(nodes=3, services=2, mood=only_faults(VOLUME_FAULTS, **amounts))
    for seed in range(1, 20):
        report = volumes.run(seed, None, plan)
        assert report.violations == []
        if figure in report.figures:
            break
    assert report.figures[figure] > 0
