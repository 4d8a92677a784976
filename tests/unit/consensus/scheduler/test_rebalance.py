"""Rebalancing moves replicas to a new node a few at a time, start-first, without flapping."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.scheduler.moves.rebalance import HOLD_MS
from consensus.state.commands import ChangeSettings
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import MountSpec, Resources, ServiceSpec, SingletonSpec
from orca.model.units import MilliCpu, WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.support.consensus.state.command_builders import done
from tests.support.example_counts import examples


def spread(world: World, service: str = "default/web") -> list[int]:
    """Replicas by node."""
    wanted = [one for one in world.copies(service) if one.desired is DesiredStatus.RUNNING]
    return [sum(one.node == node.id for one in wanted) for node in world.nodes]


def joined(*specs: ServiceSpec, rebalancing: Rebalancing = Rebalancing.ONCE) -> World:
    """`specs` run on two nodes, and a third has joined."""
    world = World()
    for spec in specs:
        world.put(spec)
    world.settle()
    world.nodes = (*world.nodes, make_node("c"))
    world.settle()
    assert spread(world, specs[0].id)[2] == 0, "nothing moves unless somebody asks for it"
    done(world, ChangeSettings, rebalancing=rebalancing)
    return world


def test_replicas_move_start_first_a_few_at_a_time_until_they_are_spread() -> None:
    world = joined(make_spec(replicas=6), make_spec("api", replicas=6))
    serving, most = [], 0
    for _ in range(60):
        if not world.think():
            world.obey()
            world.wait()
        moving = [
            one for one in world.state.allocations.values() if one.moves_to and one.desired is DesiredStatus.RUNNING
        ]
        most = max(most, len(moving))
        serving.append(world.serving("default/web"))
    assert min(serving) >= 6
    assert 0 < most <= 3
    world.settle()
    assert (spread(world), spread(world, "default/api")) == ([2, 2, 2], [2, 2, 2])
    assert world.state.settings.rebalancing is Rebalancing.NEVER, "once is once"


@pytest.mark.parametrize(
    "fields",
    [{"singleton": SingletonSpec(), "replicas": 1}, {"mounts": (MountSpec(target="/d", source="d"),)}, {"replicas": 2}],
)
def test_replica_stays_if_it_cannot_overlap_or_moving_gains_nothing(fields: dict[str, Any]) -> None:
    world = joined(make_spec(**{"replicas": 4, **fields}))
    before = {one.id for one in world.copies()}
    world.settle()
    assert {one.id for one in world.copies()} == before


def test_single_replica_services_are_spread_and_always_mode_covers_later_joins() -> None:
    names = [f"s{number}" for number in range(8)]
    world = joined(*(make_spec(name) for name in names), rebalancing=Rebalancing.ALWAYS)
    world.settle()
    totals = [sum(spread(world, f"default/{name}")[at] for name in names) for at in range(3)]
    assert max(totals) - min(totals) <= 1
    world.nodes = (*world.nodes, make_node("d"))
    world.settle()
    assert sum(spread(world, f"default/{name}")[3] for name in names) >= 1
    assert world.state.settings.rebalancing is Rebalancing.ALWAYS


def obey_all(world: World) -> None:
    """Nodes do what they are told, in less time than replicas stay where they are."""
    for _ in range(200):
        world.think_all()
        wake_at_ms = None if world.plan is None else world.plan.wake_at_ms
        is_soon = wake_at_ms is not None and wake_at_ms - world.at_ms < HOLD_MS / 2
        if not world.obey() and not (is_soon and world.wait()):
            return


def test_rebalance_has_a_cooldown_even_if_nodes_join() -> None:
    world = joined(make_spec(replicas=8), rebalancing=Rebalancing.ALWAYS)
    obey_all(world)
    assert sorted(spread(world)) == [2, 3, 3]
    world.nodes = (*world.nodes, make_node("d"))
    obey_all(world)
    assert spread(world)[3] == 0
    assert world.plan is not None
    assert world.plan.wake_at_ms is not None, "it looks again by itself"
    world.at_ms = world.plan.wake_at_ms
    obey_all(world)
    assert spread(world) == [2, 2, 2, 2]


def test_explicit_rebalance_skips_the_cooldown() -> None:
    world = joined(make_spec(replicas=8), rebalancing=Rebalancing.ALWAYS)
    obey_all(world)
    world.nodes = (*world.nodes, make_node("d"))
    assert not world.think()
    done(world, ChangeSettings, rebalancing=Rebalancing.ALWAYS)
    assert world.think()
    assert any(one.moves_to == "n-d" for one in world.state.allocations.values())


def test_flapping_node_ends_the_round_and_gets_no_replicas() -> None:
    world = joined(make_spec(replicas=12), rebalancing=Rebalancing.ALWAYS)
    there = world.nodes
    assert world.think()
    assert any(one.moves_to == "n-c" for one in world.state.allocations.values())
    given = []
    for _ in range(5):
        world.nodes, world.departed = there[:2], {there[2].id: WallMs(world.at_ms)}
        world.at_ms += 10_000
        obey_all(world)
        world.nodes, world.departed = there, {}
        obey_all(world)
        given.append(spread(world)[2])
    assert given == [0] * 5
    assert sum(spread(world)) == 12


def test_imbalance_of_one_replica_moves_nothing() -> None:
    world = joined(make_spec(replicas=6), make_spec("api", replicas=3), rebalancing=Rebalancing.ALWAYS)
    world.settle()
    for replicas in (7, 6, 5, 6, 7):
        world.at_ms += 2 * HOLD_MS
        world.scale("default/web", replicas)
        world.settle()
        assert not world.state.settings.is_moving
        assert world.state.settings.moved_at_ms is not None
        assert world.state.settings.moved_at_ms < world.at_ms - HOLD_MS, f"{replicas} replicas made others move"


def test_nothing_moves_while_a_rollout_is_under_way() -> None:
    world = joined(make_spec(replicas=6))
    world.put(make_spec("new", image="web:bad"))
    world.bad_images.add("web:bad")
    world.think()
    world.think()
    assert not any(one.moves_to for one in world.state.allocations.values())


@pytest.mark.medium
@settings(max_examples=examples(100), deadline=None)
@given(
    st.lists(st.tuples(st.integers(1, 6), st.sampled_from([0, 300, 900])), min_size=1, max_size=6),
    st.lists(st.sampled_from([1000, 4000]), min_size=1, max_size=3),
)
def test_rebalance_terminates_on_any_cluster(services: list[tuple[int, int]], sizes: list[int]) -> None:
    world = World(nodes=(make_node("a"),))
    for number, (allocations, cpu) in enumerate(services):
        resources = Resources(cpu_milli=MilliCpu(cpu) if cpu else None)
        world.put(make_spec(f"s{number}", replicas=allocations, resources=resources))
    world.settle()
    done(world, ChangeSettings, rebalancing=Rebalancing.ALWAYS)
    for name, size in zip("bcd", sizes, strict=False):
        world.nodes = (*world.nodes, make_node(name, cpu=size))
        world.settle()
    for number, (allocations, _) in enumerate(services):
        assert sum(spread(world, f"default/s{number}")) <= allocations
