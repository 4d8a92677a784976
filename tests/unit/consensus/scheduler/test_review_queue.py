"""A plan reviews only what changed, and few services at a time. `World.think` compares every plan with a full one."""

import pytest

from consensus.scheduler import planner
from consensus.scheduler.placement.node_snapshot import NODE_REPLICAS_MAX
from consensus.scheduler.planner import AT_ONCE, Planner, make_plan
from consensus.state.tables.services import ServiceTable
from orca.model.spec.service import Resources
from tests.support.consensus.desired_state import CountingIds, make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

LIMIT = 4


@pytest.fixture
def reviewed(monkeypatch):
    """The services that were reviewed, in order."""
    services = []
    reconcile = planner.reconcile

    def counting(situation, record):
        services.append(record.id)
        return reconcile(situation, record)

    monkeypatch.setattr(planner, "reconcile", counting)
    return services


def plan_once(world):
    plan = world.planner.plan(world.state, world.observed, world.at_ms, world.ids)
    if plan.command is not None:
        assert not world.apply(plan.command).error
    return plan


def plan_to_the_end(world, reviewed):
    for _ in range(100):
        reviewed.clear()
        plan = plan_once(world)
        assert len(reviewed) <= LIMIT
        if plan.command is None and plan.wake_at_ms != AT_ONCE:
            return plan
    raise AssertionError("the planner never rests")


def test_deploy_beside_idle_services_neither_reviews_nor_scans_them(reviewed, monkeypatch):
    world = World()
    world.put(*(make_spec(f"s{number}") for number in range(20)))
    world.settle()
    world.put(make_spec("s7", "web:2"))

    reviewed.clear()
    for scan in ("values", "items", "__iter__"):
        monkeypatch.setattr(ServiceTable, scan, None)
    assert world.planner.plan(world.state, world.observed, world.at_ms, world.ids).command.placements
    assert reviewed == ["default/s7"]


@pytest.mark.parametrize("cpu", [100, 1000], ids=["all fit", "most are blocked"])
def test_limited_plans_add_up_to_the_full_plan(reviewed, cpu):
    world = World()
    world.planner = Planner(LIMIT)
    resources = Resources(cpu_milli=cpu)
    world.put(*(make_spec(f"s{number}", priority=number % 3, resources=resources) for number in range(30)))
    full = make_plan(world.state, world.observed, world.at_ms, CountingIds())

    last = plan_to_the_end(world, reviewed)

    assert tuple(world.state.allocations.values()) == full.command.placements
    assert last == make_plan(world.state, world.observed, world.at_ms, CountingIds())


def test_changes_to_the_nodes_before_every_plan_starve_no_service():
    world = World()
    world.planner = Planner(LIMIT)
    world.put(*(make_spec(f"s{number}", replicas=1) for number in range(5 * LIMIT)))
    for percent in range(5):
        world.nodes = (make_node("a", memory_used_percent=percent),)
        plan_once(world)
    assert len(world.state.allocations) == 5 * LIMIT


def test_node_gets_no_more_replicas_than_gossip_can_report(reviewed):
    world = World(nodes=(make_node("a"),))
    world.put(make_spec(replicas=NODE_REPLICAS_MAX + 1))
    assert "2500 replicas on a node (add a node)" in plan_to_the_end(world, reviewed).blocked["default/web"]
    assert len(world.state.allocations) == NODE_REPLICAS_MAX
