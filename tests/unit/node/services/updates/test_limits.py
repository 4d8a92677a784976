"""Which failures of a rehearsal are due to Orca's limits, and when one counts as stuck."""

import pytest
from msgspec.structs import replace

from node.services.updates.limits import Activity, limit_advice
from tests.support.node.update_world import UpdateWorld, version


@pytest.fixture
def world():
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2))
    return world


@pytest.mark.parametrize(
    ("evidence", "advice"),
    [
        ("fallocate: fallocate failed: Disk quota exceeded", "`updates.budget`"),
        ("sqlite3.OperationalError: database or disk is full", "`updates.budget`"),
        ("Error: getaddrinfo EAI_AGAIN plugins.example", "`--allow outgoing`"),
        ("web keeps crashing: out of memory (exit code 137)", "memory"),
        ("column contains null values", ""),
    ],
)
def test_advice_names_the_limit(world, evidence, advice):
    text = limit_advice(world.situation(), world.update, evidence)
    assert advice in text
    assert bool(text) == bool(advice)


def test_allowed_traffic_is_no_excuse(world):
    assert not limit_advice(world.situation(), replace(world.update, allows_outgoing=True), "Network is unreachable")


@pytest.mark.parametrize(
    ("downtime_s", "busy_until_s", "ends_at_s"), [(300, 0, 150), (300, 900, 1050), (10, 0, 120), (1200, 0, 600)]
)
def test_rehearsal_ends_once_it_has_been_idle_for_half_of_the_downtime(world, downtime_s, busy_until_s, ends_at_s):
    activity = Activity(replace(world.update, downtime_s=downtime_s), 0)
    for now in range(10, 3600, 10):
        cpu_s = 0.5 * min(now, busy_until_s) + 0.01 * now
        if activity.add_sample({"web": int(cpu_s * 1e9)}, now):
            break
    assert now == ends_at_s
