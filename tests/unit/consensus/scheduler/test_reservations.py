"""Replicas are placed by what they reserve. Limits only rank the nodes."""

from msgspec.structs import replace

from node.services.spec_adaptation import with_supported_reservation
from orca.model.services.views import RolloutState
from orca.model.spec.service import Reservation, Resources
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

NODE = make_node("a")
ALL = Resources(cpu_milli=NODE.cpu_milli, memory_bytes=NODE.memory_bytes)
CEILING = ALL.reserving(Reservation())


def deployed(*specs, nodes=(NODE,)):
    world = World(nodes=nodes)
    world.put(*specs)
    world.settle()
    return world


def test_services_that_may_each_use_the_whole_node_start_and_are_updated():
    world = deployed(*(make_spec(name, resources=CEILING) for name in ("web", "worker", "cache")))
    world.put(make_spec(image="web:2", resources=CEILING))
    world.settle()
    assert [record.rollout.state for record in world.state.services.values()] == [RolloutState.COMPLETED] * 3


def test_reservation_is_counted():
    half = ALL.reserving(Reservation(memory_bytes=NODE.memory_bytes // 2))
    assert len(deployed(make_spec(replicas=3, resources=half)).copies()) == 2


def test_new_reservation_keeps_the_replica_and_frees_the_room():
    world = deployed(make_spec(resources=ALL))
    (before,) = world.copies()
    world.put(make_spec(resources=CEILING), make_spec("db", resources=ALL))
    world.settle()
    assert [replica.id for replica in world.copies()] == [before.id]
    assert world.serving("default/db") == 1


def test_cpu_limit_that_docker_would_reject_is_named():
    world = World(nodes=(NODE,))
    world.put(make_spec(resources=replace(CEILING, cpu_milli=2 * NODE.cpu_milli)))
    world.think_all()
    assert "so Docker rejects a limit of" in world.plan.blocked["default/web"]


def test_node_with_lower_limits_is_preferred_although_both_are_overcommitted():
    nodes = (NODE, make_node("b"))
    larger = replace(CEILING, memory_bytes=3 * NODE.memory_bytes)
    world = deployed(make_spec("first", resources=larger), make_spec("second", resources=CEILING), nodes=nodes)
    world.put(make_spec(resources=CEILING))
    world.settle()
    assert world.copies()[0].node == world.copies("default/second")[0].node


def test_node_with_more_free_memory_is_preferred_although_both_are_overcommitted():
    nodes = (replace(NODE, memory_used_percent=90), make_node("b"))
    world = deployed(make_spec("first", replicas=2, resources=CEILING), nodes=nodes)
    world.put(make_spec(resources=CEILING))
    world.settle()
    assert world.copies()[0].node == "n-b"


def test_cluster_with_a_node_of_the_last_release_reserves_the_limits():
    state = World().state
    assert with_supported_reservation(state, make_spec(resources=CEILING)).resources == CEILING
    state.schema = 8
    assert with_supported_reservation(state, make_spec(resources=CEILING)).resources == ALL
