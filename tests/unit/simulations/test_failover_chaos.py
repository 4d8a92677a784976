"""A project that fails over keeps every acknowledged write under faults, and its checks notice each broken rule."""

from functools import cache

import pytest

from consensus.state.queries.witnesses import witnesses
from simulations.fault_selection import FaultCoverage
from simulations.mutations.failover import BUGS
from simulations.mutations.mutation_runner import find
from simulations.scenarios import failover
from tests.support.lengths import first_short
from tests.unit.simulations.determinism import digests_under_another_hash_seed
from tests.unit.simulations.test_mutations import search

SEEDS = range(1, 25)
FIRST_SEEDS = {
    "ReceivesWhileElecting": 6,
    "ConfirmsUnchangedAlone": 3,
    "LeasesDespiteFrontends": 5,
    "ForgetsAGuarantor": 12,
    "FailsOverAfterGoingAlone": 4,
    "ReportsBeforeTheReplay": 5,
    "GivesUpAFailedReplay": 5,
    "StartsWhatItCannotStore": 7,
}
run = cache(failover.run)


@pytest.mark.parametrize("seed", first_short(SEEDS))
def test_project_keeps_every_write_and_recovers(seed):
    report = run(seed)
    assert report.is_good, report.violations
    assert report.done > 20


def test_some_runs_have_a_witness():
    assert sum(bool(witnesses(failover.Failover(seed).cluster.state)) for seed in SEEDS) >= 2


@pytest.mark.medium
def test_every_fault_has_an_effect():
    coverage = FaultCoverage()
    for report in map(run, SEEDS):
        coverage.add(report.mood, report.effects)
    assert set(coverage.drawn) == set(failover.KNOBS)
    assert not coverage.ineffective()


@pytest.mark.long
@pytest.mark.parametrize("name", [bug.part.__name__ for bug in BUGS])
def test_injected_bug_is_caught(name):
    (mutation,) = find([name])
    found = search(mutation, failover.NAME, FIRST_SEEDS.get(name, 1))
    assert found.seed is not None, found


@pytest.mark.medium
def test_a_seed_replays_exactly():
    assert digests_under_another_hash_seed(failover, [3]) == [run(3).digest]
