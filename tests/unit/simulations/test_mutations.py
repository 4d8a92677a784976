"""The checkers catch bugs injected into Raft, voter selection and gossip. `test_node_mutations` has the others.

Each search starts at a seed and plan that are known to catch the bug. `python -m simulations mutations` searches from
the first seed, under every plan, and includes the Raft bugs that are not listed here.
"""

import pytest
from msgspec.structs import replace

import simulations.mutations as package
from simulations.mutations.mutation_runner import MUTATIONS, find, hunt

SEEDS_MAX = 60
"""The seeds after the known one are tried when another change has altered the runs."""
_control_runs = {}


def search(mutation, plan, first_seed):
    """Return the first catch of `mutation` under `plan`. Control runs, without the bug, are shared among the tests."""

    def run_control(seed, plan):
        if (seed, plan) not in _control_runs:
            _control_runs[seed, plan] = mutation.run_sound(seed, plan)
        return _control_runs[seed, plan]

    return hunt(replace(mutation, plans=(plan,), run_sound=run_control), SEEDS_MAX, first_seed)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "plan", "seed"),
    [
        ("CommitsOldTerms", "ambush", 5),
        ("ForgetsVoteAtRestart", "ambush", 10),
        ("IgnoresLogs", "elections", 1),
        ("WinsWithMinority", "raft", 1),
        ("TruncatesWithoutConflict", "raft", 42),
        ("BelievesCommitIndex", "reads", 1),
        ("TellsCommitTooFar", "raft", 30),
        ("ReadsBeforeOwnCommit", "elections", 18),
        ("CampaignsInSameTerm", "raft", 1),
        ("DecidesAlone", "raft", 3),
        ("TrustsRestoredDisk", "restores", 1),
        ("SkipsSync", "raft", 1),
        ("SavesNoHardState", "raft", 1),
        ("AnswersBeforeSaving", "raft", 1),
        ("AppliesBeforeSaving", "raft", 5),
        ("ReadsLocally", "reads", 1),
        ("AppliesTwice", "raft", 1),
        ("CarriesOutRetries", "raft", 1),
        ("KeepsStateOnRestore", "raft", 1),
        ("SnapshotForgets", "raft", 1),
        ("KeepsTheDead", "subgroup", 1),
        ("IgnoresZones", "subgroup", 5),
        ("SeatsWorkers", "subgroup", 5),
        ("NeedsEverybody", "subgroup", 1),
        ("TakesNothingBack", "subgroup", 71),
        ("NeverRefutes", "stalls", 1),
        ("RefutesTooLow", "stalls", 1),
        ("NeverBuries", "gossip", 1),
        ("BuriesAtOnce", "stalls", 1),
        ("BelievesOldNews", "gossip", 1),
        ("ProbesNobody", "gossip", 1),
        ("ProbesTheFirst", "splits", 1),
        ("ForgetsTheLost", "gossip", 1),
        ("SpreadsForEver", "gossip", 1),
        ("NeverReconciles", "gossip", 1),
    ],
)
def test_injected_bug_is_caught(name, plan, seed):
    (mutation,) = find([name])
    found = search(mutation, plan, seed)
    assert found.seed is not None, found


def test_mutations_are_numerous_enough_and_all_in_the_table() -> None:
    assert len(MUTATIONS) >= 40
    for mutation in MUTATIONS:
        assert mutation.what.endswith("."), f"{mutation.name} does not say what it does wrong"
        assert f"{mutation.name} " in (package.__doc__ or ""), f"{mutation.name} is missing in the package's table"
