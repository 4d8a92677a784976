"""A kept instance outlasts the end of its allocation, and starts again when that is placed again."""

import pytest
from msgspec.structs import replace

from node.runtime.interface import InstanceState
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.service import RestartPolicy
from tests.unit.node.workloads.reconciler.model_world import World, make_assignment


def stopped(policy=RestartPolicy.ALWAYS):
    world = World()
    world.assign(make_assignment("a", policy))
    world.settle()
    world.kept = frozenset({"a"})
    world.assign(make_assignment("a", policy, DesiredStatus.STOPPED))
    world.settle()
    assert (world.things["a"].state, world.statuses["a"].phase) == (InstanceState.EXITED, Phase.STOPPED)
    return world


def forget(world):
    world.wanted.clear()
    world.tell()
    world.settle()


def place_again(world, policy=RestartPolicy.ALWAYS):
    assignment = make_assignment("a", policy)
    world.kept = frozenset()
    world.assign(replace(assignment, allocation=replace(assignment.allocation, created_at_ms=1)))
    world.settle()


@pytest.mark.parametrize("policy", RestartPolicy)
@pytest.mark.parametrize("meanwhile", ["forgotten", "daemon restarted", "node was behind"])
def test_kept_instance_starts_again_and_its_stop_is_no_crash(policy, meanwhile):
    world = stopped(policy)
    instance = world.things["a"]
    if meanwhile != "node was behind":
        forget(world)
        assert "a" not in world.statuses
    if meanwhile == "daemon restarted":
        world = World(things=world.things, kept=world.kept)
        forget(world)

    place_again(world, policy)

    assert world.things["a"] is instance
    assert (world.statuses["a"].phase, world.statuses["a"].restarts) == (Phase.RUNNING, 0)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_instance_is_removed_once_it_is_no_longer_kept(is_forgotten):
    world = stopped()
    if is_forgotten:
        forget(world)
    world.kept = frozenset()
    world.tell()
    world.settle()
    assert world.things == {}
