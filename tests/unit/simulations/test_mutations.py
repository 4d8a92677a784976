"""Planted bugs are found: those that need few seeds here, all of them by `python -m simulations mutations`."""

import pytest
from msgspec.structs import replace

import simulations.mutations as package
from simulations.mutations.mutation_runner import MUTATIONS, Catch, find, hunt

FAST = {
    "IgnoresLogs": 15,
    "WinsWithMinority": 15,
    "TruncatesWithoutConflict": 4,
    "BelievesCommitIndex": 15,
    "TellsCommitTooFar": 15,
    "ReadsBeforeOwnCommit": 15,
    "CampaignsInSameTerm": 10,
    "DecidesAlone": 10,
    "SkipsSync": 10,
    "SavesNoHardState": 10,
    "AnswersBeforeSaving": 10,
    "AppliesBeforeSaving": 15,
    "ReadsLocally": 15,
    "AppliesTwice": 10,
    "CarriesOutRetries": 15,
    "KeepsStateOnRestore": 10,
    "SnapshotForgets": 10,
    "KeepsTheDead": 15,
    "IgnoresZones": 15,
    "SeatsWorkers": 10,
    "NeedsEverybody": 5,
    "TakesNothingBack": 4,
    "NeverRefutes": 2,
    "RefutesTooLow": 2,
    "NeverBuries": 2,
    "BuriesAtOnce": 3,
    "BelievesOldNews": 2,
    "ProbesNobody": 2,
    "ProbesTheFirst": 2,
    "ForgetsTheLost": 2,
    "SpreadsForEver": 2,
    "NeverReconciles": 2,
}
WHOLE_NODES = {
    "StopsOldFirst": 2,
    "LeavesTheLost": 2,
    "FillsOneNode": 2,
    "BelievesInHealth": 2,
    "StopsWithoutGoodbye": 2,
    "KeepsWhatItHas": 2,
    "SaysGoodbyeAtOnce": 2,
    "AnswersTooSoon": 2,
    "TakesLeasesAway": 3,
    "ForgetsQuotas": 3,
    "PutsNobodyOut": 3,
    "FollowsEveryFigure": 3,
}
FIRST = {"TruncatesWithoutConflict": 40, "TakesNothingBack": 71}
"""Where to begin with those that the first seeds do not show."""


def catch(name: str) -> Catch:
    mutation = next(one for one in MUTATIONS if one.name == name)
    return hunt(mutation, (FAST | WHOLE_NODES)[name], FIRST.get(name, 1))


@pytest.mark.parametrize("name", [*FAST, *(pytest.param(name, marks=pytest.mark.nightly) for name in WHOLE_NODES)])
def test_planted_bug_is_found_within_few_seeds(name: str) -> None:
    found = catch(name)
    assert found.seed is not None, (
        f"{found.seeds_tried} seeds did not find that it {found.what[0].lower()}{found.what[1:]}"
    )


@pytest.mark.parametrize(
    ("name", "plan", "first"),
    [
        ("SkipsFence", "promotions", 1),
        ("SwitchesBeforeStop", "promotions", 1),
        ("DeletesSourceEarly", "moves", 1),
        ("FencesOnlyAfterServing", "successors", 8),
        ("MissesShortRuns", "deaths", 3),
        pytest.param("CopiesWithoutPause", "deaths", 1, marks=pytest.mark.nightly),
        pytest.param("DeletesFormerOwner", "promotions", 1, marks=pytest.mark.nightly),
        pytest.param("KeepsOneGeneration", "promotions", 1, marks=pytest.mark.nightly),
        pytest.param("SwitchesUnsynced", "moves", 1, marks=pytest.mark.nightly),
        pytest.param("ForgetsToUninstall", "moves", 1, marks=pytest.mark.nightly),
    ],
)
def test_planted_bug_in_volume_transfers_is_detected(name: str, plan: str, first: int) -> None:
    """`first` is a seed that finds it. The later ones are for when another change alters the runs."""
    (mutation,) = find([name])
    found = hunt(replace(mutation, plans=(plan,)), 60, first)
    assert found.checker == ("settled" if name == "ForgetsToUninstall" else "ownership"), found


def test_mutations_are_numerous_enough_and_all_in_the_table() -> None:
    assert len(MUTATIONS) >= 40
    for mutation in MUTATIONS:
        assert mutation.what.endswith("."), f"{mutation.name} does not say what it does wrong"
        assert f"{mutation.name} " in (package.__doc__ or ""), f"{mutation.name} is missing in the package's table"
