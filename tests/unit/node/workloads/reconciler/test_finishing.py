"""A service that may finish: only the engine can tell a one-shot from a server that was stopped."""

import pytest
from msgspec.structs import replace

from node.runtime.interface import InstanceExited
from node.workloads.reconciler.events_and_effects import (
    Action,
    ActionEnded,
    HealthVerdict,
    RuntimeReported,
    StartProbes,
)
from node.workloads.reconciler.replica_table import LONG_RUN_S, SHUTDOWN_WAIT_S
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Health, Phase
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.service import RestartSpec
from tests.unit.node.workloads.reconciler.model_world import World, make_assignment

A = AllocationId("a")


def assignment(**fields):
    plain = make_assignment("a")
    return replace(plain, spec=replace(plain.spec, restart=RestartSpec(may_finish=True), **fields))


@pytest.fixture
def world():
    made = World()
    made.assign(assignment())
    made.settle()
    made.verdict(A, HealthVerdict.READY)
    return made


def run_until_asked(world):
    while A not in world.in_flight or world.in_flight[A].action is not Action.EXPLAIN_EXIT:
        assert world.work(), "the engine is never asked"
    assert not world.statuses[A].is_ready
    return world.in_flight[A]


@pytest.mark.parametrize("fault", [lambda _: None, World.restart, lambda one: one.go_down(kills=False)])
@pytest.mark.parametrize(
    ("is_interrupted", "phase", "launches"), [(False, Phase.COMPLETED, 1), (True, Phase.RUNNING, 2)]
)
def test_clean_exit_is_final_unless_it_was_interrupted(world, fault, is_interrupted, phase, launches):
    world.exit(A, 0)
    run_until_asked(world)
    fault(world)
    if not world.is_up:
        world.end_action(A)
        world.tick()
        world.come_up()
    run_until_asked(world)
    del world.in_flight[A]
    world.step(ActionEnded(allocation=A, action=Action.EXPLAIN_EXIT, is_interrupted=is_interrupted))
    world.settle()
    assert (world.statuses[A].phase, len(world.launches)) == (phase, launches)


def test_clean_exit_after_a_long_run_leaves_time_for_a_shutdown_to_show(world):
    world.now += LONG_RUN_S
    world.exit(A, 0)
    assert run_until_asked(world).timeout_s == SHUTDOWN_WAIT_S


def test_late_exit_of_an_earlier_run_only_interrupts_traffic(world):
    world.step(RuntimeReported(event=InstanceExited(allocation=A, exit_code=0)))
    assert not world.statuses[A].is_ready
    world.settle()
    world.verdict(A, HealthVerdict.READY)
    assert (world.statuses[A].is_ready, world.launches) == (True, [A])


def test_crash_is_restarted_without_asking(world):
    world.exit(A, 1)
    while world.words:
        world.deliver()
    assert world.in_flight[A].action is Action.LAUNCH


def test_changed_healthcheck_applies_in_place_and_keeps_traffic_until_it_fails(world):
    seen, perform = [], world._perform
    world._perform = lambda effect: (seen.append(effect), perform(effect))
    world.assign(assignment(healthcheck=Healthcheck()))
    assert [one.spec.healthcheck for one in seen if isinstance(one, StartProbes)] == [Healthcheck()]
    world.verdict(A, HealthVerdict.STARTING)
    assert world.statuses[A].is_ready
    world.verdict(A, HealthVerdict.UNHEALTHY)
    assert (world.statuses[A].is_ready, world.statuses[A].health, world.launches) == (False, Health.UNHEALTHY, [A])
    world.exit(A, 1)
    world.deliver()
    assert world.statuses[A].health is None
