"""A replicated database loses no acknowledged commit under faults, and does lose one if any of its rules is broken."""

import pytest

from simulations.mutations.mutation_runner import find
from simulations.mutations.postgres import BUGS
from simulations.scenarios import postgres
from tests.support.lengths import first_short
from tests.unit.simulations.determinism import digests_under_another_hash_seed
from tests.unit.simulations.test_mutations import search

FIRST_SEEDS = {
    "DropsGuarantorsEarly": 7,
    "KeepsTheFirstSlot": 24,
    "ReportsWhileConnected": 13,
    "TrustsItsDisk": 11,
    "StaysProtectedAlone": 67,
}
SEEDS = (*range(1, 13), 1329)  # in 1329, a new primary first reports no timeline


@pytest.mark.parametrize("seed", first_short(SEEDS))
def test_database_keeps_every_commit_and_recovers_by_itself(seed):
    report = postgres.run(seed)
    assert report.is_good, report.violations
    assert report.done > 100


@pytest.mark.long
@pytest.mark.parametrize("name", [bug.part.__name__ for bug in BUGS])
def test_injected_bug_is_caught(name):
    (mutation,) = find([name])
    found = search(mutation, postgres.NAME, FIRST_SEEDS.get(name, 1))
    assert found.checker == "durability", found


@pytest.mark.medium
def test_a_seed_replays_exactly():
    assert digests_under_another_hash_seed(postgres, [3]) == [postgres.run(3).digest]
