"""The checkers catch every bug injected into complete nodes, starting at a seed and plan that are known to catch it."""

import pytest
from msgspec.structs import replace

from simulations.fault_selection import only_faults
from simulations.mutations import nodes, volumes
from simulations.mutations.mutation_runner import find
from simulations.nodes.fault_settings import FAULTS
from simulations.scenarios import services
from simulations.scenarios.services import ServicesPlan
from tests.unit.simulations.test_mutations import search

pytestmark = pytest.mark.long


def small_plan(*, chaos_s, requests_per_s, node_count=3, service_count=2, **faults):
    mood = only_faults(FAULTS, **faults)
    return ServicesPlan(
        nodes=node_count, services=service_count, chaos_s=chaos_s, requests_per_s=requests_per_s, mood=mood
    )


PLANS = {
    "small rollouts": small_plan(chaos_s=10.0, requests_per_s=20.0, deploy=1.0, restart=4.0),
    "small deaths": small_plan(chaos_s=15.0, requests_per_s=2.0, deploy=3.0, death=5.0),
    "small rights": small_plan(
        chaos_s=20.0, requests_per_s=2.0,
        deploy=4.0, scale=2.0, quota=4.0, singleton=3.0, crowd=2.0, crash=5.0, partition=8.0,
    ),
    "small splits": small_plan(chaos_s=20.0, requests_per_s=2.0, deploy=1.0, scale=0.5, crash=5.0, partition=5.0),
    "small stale": small_plan(chaos_s=15.0, requests_per_s=100.0, service_count=4, deploy=1.0, death=0.3, loss=0.1),
    "small surges": small_plan(chaos_s=300.0, requests_per_s=0.2, node_count=1, service_count=1, surge=100.0),
    "small slow": small_plan(
        chaos_s=8.0, requests_per_s=200.0, node_count=5, service_count=3,
        deploy=0.7, scale=2.0, slow_network=0.05, slow_disk=0.1,
    ),
}  # fmt: skip
SERVICE_BUGS = {
    "StopsOldFirst": ("small rollouts", 1, "replacement"),
    "LeavesTheLost": ("small deaths", 1, "progress"),
    "FillsOneNode": ("small rollouts", 1, "capacity"),
    "BelievesInHealth": ("small rollouts", 1, "routes"),
    "StopsWithoutGoodbye": ("small rollouts", 1, "routes"),
    "KeepsWhatItHas": ("small rollouts", 1, "settled"),
    "SaysGoodbyeAtOnce": ("small slow", 2, "routes"),
    "AnswersTooSoon": ("small splits", 4, "acknowledged"),
    "TakesLeasesAway": ("small rights", 4, "singletons"),
    "ForgetsQuotas": ("small rights", 1, "quotas"),
    "PutsNobodyOut": ("small rights", 1, "precedence"),
    "FollowsEveryFigure": ("small surges", 1, "swings"),
    "ReusesAddresses": ("small stale", 1, "routes"),
}
VOLUME_BUGS = {
    "SkipsFence": ("promotions", 1, "ownership"),
    "FencesOnlyAfterServing": ("successors", 14, "ownership"),
    "SwitchesBeforeStop": ("promotions", 4, "ownership"),
    "CopiesWithoutPause": ("promotions", 1, "ownership"),
    "MissesShortRuns": ("deaths", 4, "ownership"),
    "DeletesSourceEarly": ("promotions", 1, "ownership"),
    "DeletesFormerOwner": ("promotions", 1, "ownership"),
    "KeepsOneGeneration": ("promotions", 1, "ownership"),
    "SwitchesUnsynced": ("promotions", 1, "ownership"),
    "ForgetsToUninstall": ("moves", 10, "settled"),
    "StartsOnAnyVolume": ("prunes", 1, "ownership"),
    "CopiesAnyVolume": ("prunes", 4, "ownership"),
}


def run_services(seed, plan):
    return services.run(seed, plan=PLANS[plan])


@pytest.mark.parametrize("bug", nodes.BUGS, ids=lambda bug: bug.part.__name__)
def test_injected_bug_in_service_handling_is_caught(bug):
    def run_with_bug(seed, plan):
        with nodes.injected(bug):
            return run_services(seed, plan)

    (mutation,) = find([bug.part.__name__])
    plan, seed, checker = SERVICE_BUGS[mutation.name]
    found = search(replace(mutation, run=run_with_bug, run_sound=run_services), plan, seed)
    assert found.checker == checker, found


@pytest.mark.parametrize("name", [bug.part.__name__ for bug in volumes.BUGS])
def test_injected_bug_in_volume_transfers_is_caught(name):
    (mutation,) = find([name])
    plan, seed, checker = VOLUME_BUGS[name]
    found = search(mutation, plan, seed)
    assert found.checker == checker, found
