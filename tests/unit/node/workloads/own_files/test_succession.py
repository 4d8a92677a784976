"""Who takes over a container's files, who stops for that, and what becomes of the files that nobody takes."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import RestartService
from consensus.state.queries.services.succession import restarted_template
from node.workloads.own_files.policy import TAKEN_KEPT_MS, Fate, Parcel, fate_of, may_read, may_supply, nodes_to_ask
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import RolloutState
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

WEB = "default/web"


class HandoverWorld(World):
    def _check(self, *_):
        """A replica that yields stops before its successor is ready, which the general rule forbids."""


def running(replicas=1, nodes="ab"):
    world = HandoverWorld(nodes=tuple(map(make_node, nodes)))
    world.put(make_spec(replicas=replicas))
    world.settle()
    world.at_ms += 60_000
    return world


def restart(world):
    template = restarted_template(world.state, world.state.services[WEB].current.template, "x")
    world.apply(RestartService(service=WEB, template=template, **world._stamp()))
    world.think_all()


def wanted(world):
    return [one for one in world.copies() if one.desired is DesiredStatus.RUNNING]


def fate(world, parcel):
    return fate_of(parcel, world.state, world.statuses, world.observed.nodes, world.at_ms)


@pytest.mark.parametrize("replicas", [1, 3])
def test_replicas_that_yield_stop_one_at_a_time_and_none_is_placed_twice(replicas):
    world = running(replicas)
    old = {one.slot: one for one in world.copies()}
    restart(world)
    placed = {}

    while waiting := [
        one for one in wanted(world) if one not in old.values() and world.phase(one) is not Phase.RUNNING
    ]:
        placed |= {one.id: one.slot for one in waiting}
        for successor in waiting:
            predecessor = old[successor.slot].id
            if predecessor in [one.id for one in wanted(world)]:
                if world.statuses[predecessor].yields_to is None:
                    world.report(predecessor, Phase.RUNNING, is_ready=True, yields_to=successor.id)
            elif predecessor in world.state.allocations and world.phase(old[successor.slot]) is Phase.RUNNING:
                world.report(predecessor, Phase.STOPPED)
            else:
                world.make_ready(successor.id)
            world.mature()
            world.think_all()
            assert world.serving(WEB) >= replicas - 1

    world.settle()
    assert sorted(placed.values()) == list(range(replicas))
    assert world.state.services[WEB].rollout.state is RolloutState.COMPLETED


def test_replica_keeps_running_if_the_successor_that_it_yields_to_is_gone():
    world = running()
    (replica,) = world.copies()
    world.report(replica.id, Phase.RUNNING, is_ready=True, yields_to="gone")
    world.think_all()
    assert wanted(world) == [replica]


def test_restart_stays_on_the_node_of_files_that_cannot_move_although_another_has_more_room():
    world = running()
    (replica,) = world.copies()
    world.nodes = tuple(make_node(one.name, cpu=1000 if one.id == replica.node else 64_000) for one in world.nodes)
    world.report(replica.id, Phase.RUNNING, is_ready=True, has_immovable_files=True)
    restart(world)
    (successor,) = (one for one in world.copies() if one != replica)
    assert successor.node == replica.node


def test_successor_asks_the_node_of_a_predecessor_that_stopped_long_ago_but_not_after_a_deploy():
    world = running()
    (first,) = world.copies()
    world.stop(WEB)
    world.settle()
    assert not world.copies()

    def asked():
        world.think_all()
        successor = max(world.copies(), key=lambda one: one.created_at_ms)
        return nodes_to_ask(world.state, world.statuses, world.observed.nodes, replace(successor, node="elsewhere"))

    world.start(WEB)
    assert asked() == [first.node]
    world.settle()
    world.at_ms += 1000
    world.put(make_spec(image="web:2"))
    assert asked() == []


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, Fate.SET_ASIDE),
        ({"is_taken": True}, Fate.DELETE),
        ({"is_live": True}, Fate.DELETE),
        ({"has_data": False}, Fate.DELETE),
    ],
)
def test_parcel_waits_for_a_successor_and_is_set_aside_if_that_lacks_its_data(facts, expected):
    world = running()
    (replica,) = world.copies()
    parcel = Parcel(**{"replica": replica, "left_at_ms": world.at_ms, "has_data": True} | facts)
    assert fate(world, parcel) is Fate.KEEP, "its own replica's status is older"

    world.stop(WEB)
    world.settle()
    world.at_ms += TAKEN_KEPT_MS
    assert fate(world, parcel) is Fate.KEEP

    world.start(WEB)
    world.settle()
    assert fate(world, parcel) is expected


def test_only_the_nodes_of_a_container_may_read_or_supply_its_files():
    world = running()
    (replica,) = world.copies()
    (stranger,) = (node.id for node in world.nodes if node.id != replica.node)
    for rule in (may_read, may_supply):
        assert rule(world.state, replica.node, replica)
        assert not rule(world.state, stranger, replace(replica, node=stranger))

    with pytest.raises(ValueError, match="ID is invalid"):
        Parcel(replica=replace(replica, id="../store"), left_at_ms=0, has_data=True)


def test_deploy_that_changes_the_container_ends_its_files_as_in_compose():
    world = running()
    parcel = Parcel(replica=world.copies()[0], left_at_ms=world.at_ms, has_data=True)
    world.put(make_spec(image="web:2"))
    assert fate(world, parcel) is Fate.DELETE
