"""Who takes over a container's files, and what becomes of the files that nobody takes."""

from datetime import date

import pytest
from msgspec.structs import replace

from node.workloads.own_files.policy import (
    TAKEN_KEPT_MS,
    Fate,
    SavedLayer,
    can_reach,
    fate_of,
    may_read,
    may_supply,
    nodes_to_ask,
    replaced_when_away,
    starts_beside_predecessor,
)
from node.workloads.own_files.saved_layers import SavedLayers
from orca.model.spec.rollout import UpdateOrder
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

WEB = "default/web"


def running(order=UpdateOrder.START_FIRST):
    world = World(nodes=(make_node("a"), make_node("b")))
    spec = make_spec(replicas=1)
    world.put(replace(spec, deploy=replace(spec.deploy, order=order)))
    world.settle()
    world.at_ms += 60_000
    return world


def fate(world, saved):
    return fate_of(saved, world.state, world.statuses, world.observed.nodes, world.at_ms)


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
    ("order", "facts", "expected"),
    [
        (UpdateOrder.STOP_FIRST, {}, Fate.SET_ASIDE),
        (UpdateOrder.STOP_FIRST, {"has_data": False}, Fate.SET_ASIDE),
        (UpdateOrder.START_FIRST, {}, Fate.SET_ASIDE_FOR_A_TIME),
        (UpdateOrder.START_FIRST, {"has_data": False}, Fate.SET_ASIDE_FOR_A_TIME),
        (UpdateOrder.STOP_FIRST, {"is_taken": True}, Fate.DELETE),
        (UpdateOrder.STOP_FIRST, {"is_copy": True}, Fate.DELETE),
        (UpdateOrder.STOP_FIRST, {"has_data": False, "has_files": False}, Fate.DELETE),
    ],
)
def test_layer_waits_for_a_successor_and_is_set_aside_if_that_lacks_it_whatever_it_seems_to_hold(
    order, facts, expected
):
    world = running(order)
    (replica,) = world.copies()
    saved = SavedLayer(**{"replica": replica, "left_at_ms": world.at_ms, "has_data": True} | facts)
    assert fate(world, saved) is Fate.KEEP, "its own replica's status is older"

    world.stop(WEB)
    world.settle()
    world.at_ms += TAKEN_KEPT_MS
    assert fate(world, saved) is Fate.KEEP

    world.start(WEB)
    world.settle()
    assert fate(world, saved) is expected


def test_only_the_nodes_of_a_container_may_read_or_supply_its_files():
    world = running()
    (replica,) = world.copies()
    (stranger,) = (node.id for node in world.nodes if node.id != replica.node)
    for rule in (may_read, may_supply):
        assert rule(world.state, replica.node, replica)
        assert not rule(world.state, stranger, replace(replica, node=stranger))

    with pytest.raises(ValueError, match="ID is invalid"):
        SavedLayer(replica=replace(replica, id="../store"), left_at_ms=0, has_data=True)


def test_deploy_that_changes_the_container_ends_its_files_as_in_compose():
    world = running()
    saved = SavedLayer(replica=world.copies()[0], left_at_ms=world.at_ms, has_data=True)
    world.put(make_spec(image="web:2"))
    assert fate(world, saved) is Fate.DELETE


@pytest.mark.parametrize("order", UpdateOrder)
def test_running_container_is_never_copied(order):
    world = running(order)
    (first,) = world.copies()
    successor = replace(first, id="next", node="elsewhere", created_at_ms=world.at_ms)
    starts_beside = starts_beside_predecessor(world.state, world.statuses, world.observed.nodes, successor)
    assert starts_beside == (order is UpdateOrder.START_FIRST)
    assert not starts_beside_predecessor(world.state, world.statuses, {}, successor), "its host has shut down"


def test_layer_stays_on_its_node_if_it_is_too_large_or_for_another_processor():
    saved = SavedLayer(replica=running().copies()[0], left_at_ms=0, has_data=True)
    alive = {"a": make_node("a"), "b": make_node("b"), "arm": replace(make_node("arm"), architecture="aarch64")}
    assert [can_reach(saved, alive, "a", node) for node in alive] == [True, True, False]
    assert [can_reach(replace(saved, is_movable=False), alive, "a", node) for node in alive] == [True, False, False]


def test_shutdown_sends_ahead_only_the_containers_that_another_node_would_replace():
    world = running()
    (replica,) = world.copies()
    assert replaced_when_away(world.state, world.statuses, replica.node) == [replica]

    spec = world.state.services[WEB].spec
    world.put(replace(spec, disconnect=replace(spec.disconnect, replace_after_s=None)))
    world.settle()
    (replica,) = world.copies()
    assert replaced_when_away(world.state, world.statuses, replica.node) == []


async def test_only_a_layer_with_a_last_day_expires_and_only_after_that_day(tmp_path):
    replica = running().copies()[0]
    store = SavedLayers(tmp_path)
    directories = []
    for left_at_ms, last_day in enumerate([None, date(2027, 2, 9)]):
        layer = tmp_path / f"layer-{left_at_ms}"
        layer.mkdir()
        (layer / "000003.log").write_text("records")
        saved = SavedLayer(replica=replica, left_at_ms=left_at_ms, has_data=False)
        await store.save(saved, layer)
        directories.append(await store.set_aside(saved, last_day))

    await store.delete_expired(date(2027, 2, 9))
    assert [(directory / "000003.log").read_text() for directory in directories] == ["records", "records"]
    await store.delete_expired(date(2027, 2, 10))
    assert [directory.exists() for directory in directories] == [True, False]
