"""A replica that `docker stop` has stopped stays so, because a backup tool may be copying its files."""

import pytest
from msgspec.structs import replace

from node.runtime.interface import InstanceState
from node.workloads.reconciler.events_and_effects import HealthVerdict
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.service import RestartPolicy, RestartSpec
from tests.unit.node.workloads.reconciler.model_world import World, make_assignment
from tests.unit.node.workloads.reconciler.test_kept_instances import place_again

POLICIES = [RestartSpec(), *(RestartSpec(policy=policy, may_finish=True) for policy in RestartPolicy)]


def stopped_world(restart, exit_code=0):
    plain = make_assignment("a")
    world = World()
    world.assign(replace(plain, spec=replace(plain.spec, restart=restart)))
    world.settle()
    world.verdict("a", HealthVerdict.READY)
    world.exit("a", exit_code, by_docker_stop=True)
    world.settle()
    return world


@pytest.mark.parametrize("restart", POLICIES)
@pytest.mark.parametrize("exit_code", [0, 137, 143])
def test_stopped_replica_is_reported_and_waits_for_docker_start(restart, exit_code):
    world = stopped_world(restart, exit_code)
    status = world.statuses["a"]
    assert (status.phase, status.is_stopped_by_docker, status.restarts) == (Phase.PENDING, True, 0)
    assert sum("docker stop" in event.message for event in world.happened) == 1

    world.start("a")
    world.settle()

    status = world.statuses["a"]
    assert (status.phase, status.is_stopped_by_docker, status.reason) == (Phase.RUNNING, False, "")
    assert world.launches == ["a"]


@pytest.mark.parametrize(
    ("restart", "phase"),
    [(RestartSpec(), Phase.RUNNING), (RestartSpec(policy=RestartPolicy.NEVER, may_finish=True), Phase.FAILED)],
)
def test_restart_policy_applies_once_the_engine_has_restarted(restart, phase):
    world = stopped_world(restart, 143)
    world.go_down(kills=True)
    world.come_up()
    world.settle()
    assert (world.statuses["a"].phase, world.statuses["a"].is_stopped_by_docker) == (phase, False)


def test_restart_of_the_service_starts_the_same_instance():
    world = stopped_world(RestartSpec())
    instance = world.things["a"]
    world.kept = frozenset({"a"})
    world.assign(make_assignment("a", desired=DesiredStatus.STOPPED))
    world.settle()
    place_again(world)
    assert (world.things["a"], instance.state) == (instance, InstanceState.RUNNING)


def test_job_that_is_stopped_fails():
    assert stopped_world(RestartSpec(policy=RestartPolicy.NEVER), 143).statuses["a"].phase is Phase.FAILED
