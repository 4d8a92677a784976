"""A suspended replica stops, and later starts again in the same instance."""

from msgspec.structs import replace

from node.core.services.permit import Permit
from node.runtime.interface import InstanceState
from orca.model.replicas.allocation import Phase
from tests.unit.node.workloads.reconciler.model_world import World, make_assignment


def test_suspended_replica_keeps_its_instance():
    world = World()
    world.assign(make_assignment("a"))
    world.settle()
    instance = world.things["a"]

    world.assign(replace(make_assignment("a"), permit=Permit(must_wait=True, is_suspended=True)))
    world.settle()
    assert (instance.state, world.statuses["a"].is_suspended) == (InstanceState.EXITED, True)

    world.assign(make_assignment("a"))
    world.settle()
    status = world.statuses["a"]
    assert (status.phase, status.is_suspended, status.restarts) == (Phase.RUNNING, False, 0)
    assert world.things["a"] is instance
