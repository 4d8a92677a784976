"""Services that may finish, Docker health checks, and the dependency options of Compose."""

import pytest

from consensus.state.commands import DrainNode
from node.services.request_to_command import plan_services
from orca.model.deploys.requests import ChangeAction, DeployRequest
from orca.model.replicas.allocation import Health, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.service import DependencyCondition, DependencySpec, RestartPolicy, RestartSpec, ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted
from tests.unit.consensus.scheduler.test_relocation_policy import ABC, order, running, where

HOUR_MS = 3_600_000
EVERY_POLICY = pytest.mark.parametrize("policy", RestartPolicy)


def finishing(policy=RestartPolicy.ALWAYS, **fields):
    return make_spec(restart=RestartSpec(policy=policy, may_finish=True), **fields)


def dependent(condition=DependencyCondition.HEALTHY, *, name="app", on="web", mode=ServiceMode.REPLICATED, **options):
    return make_spec(name, mode=mode, depends_on=(DependencySpec(service=on, condition=condition, **options),))


def placed(*specs):
    world = Admitted(nodes=ABC)
    world.put(*specs)
    world.think_all()
    return world


def settled(*specs):
    world = placed(*specs)
    world.settle()
    assert all(one.rollout.state is RolloutState.COMPLETED for one in world.state.services.values())
    return world


def after(world, ms):
    world.at_ms += ms
    world.think_all()


@EVERY_POLICY
def test_running_server_is_updated_start_first_and_replaced_with_its_node(policy):
    world = settled(finishing(policy))
    (old,) = running(world)
    world.put(finishing(policy, image="web:2"))
    world.think_all()
    assert len(running(world)) == 2
    world.settle()
    (new,) = running(world)
    assert new.id != old.id
    world.lose(new.node.removeprefix("n-"))
    world.settle()
    assert len(set(where(world)) - {new.node}) == 1


@EVERY_POLICY
def test_completed_replica_is_not_run_again_by_a_drain_or_the_loss_of_its_node(policy):
    world = placed(finishing(policy))
    (one,) = running(world)
    world.report(one.id, Phase.COMPLETED)
    world.think_all()
    assert world.record().rollout.state is RolloutState.COMPLETED
    order(world, DrainNode, one.node.removeprefix("n-"), deadline_at_ms=world.at_ms + 1000)
    after(world, HOUR_MS)
    world.lose(one.node.removeprefix("n-"))
    after(world, HOUR_MS)
    assert world.copies() == [one]


def test_later_failure_is_final_and_rolls_nothing_back_until_the_policy_changes():
    world = settled(finishing(RestartPolicy.NEVER))
    world.put(finishing(RestartPolicy.NEVER, image="web:2", deploy={"auto_rollback": True}))
    world.settle()
    (one,) = running(world)
    world.report(one.id, Phase.FAILED, reason="exit code 1")
    after(world, HOUR_MS)
    assert (world.record().rollout.state, world.record().current.revision) == (RolloutState.FAILED, 2)
    assert running(world) == [one]
    world.put(finishing(image="web:2"))
    world.settle()
    assert (world.record().rollout.state, world.serving("default/web")) == (RolloutState.COMPLETED, 1)


def test_rollout_waits_while_the_check_is_starting_and_fails_once_it_is_unhealthy():
    world = placed(make_spec(healthcheck=Healthcheck()))
    (one,) = running(world)
    world.report(one.id, Phase.RUNNING, health=Health.STARTING)
    after(world, HOUR_MS)
    assert world.record().rollout.state is RolloutState.PROGRESSING
    world.report(one.id, Phase.RUNNING, health=Health.UNHEALTHY, reason="exit code 7")
    after(world, HOUR_MS)
    assert world.record().rollout.message == "not healthy in time: web.1 is unhealthy (exit code 7)"
    world.settle()
    assert (world.record().rollout.state, running(world)) == (RolloutState.COMPLETED, [one])


def test_dependent_waits_for_a_long_migration_that_may_be_retried():
    world = placed(finishing(RestartPolicy.ON_FAILURE), dependent(DependencyCondition.COMPLETED))
    (one,) = running(world)
    world.make_ready(one.id)
    after(world, HOUR_MS)
    after(world, HOUR_MS)
    assert (world.record("default/app").rollout.state, world.copies("default/app")) == (RolloutState.PROGRESSING, [])
    world.report(one.id, Phase.COMPLETED)
    world.settle()
    assert world.serving("default/app") == 1


@pytest.mark.parametrize("mode", ServiceMode)
@pytest.mark.parametrize("is_required", [True, False])
def test_only_a_required_dependency_holds_back_its_dependent_when_unhealthy(mode, is_required):
    world = placed(make_spec(healthcheck=Healthcheck()), dependent(mode=mode, is_required=is_required))
    (one,) = running(world)
    world.report(one.id, Phase.RUNNING, health=Health.STARTING)
    world.think_all()
    assert not world.copies("default/app")
    world.report(one.id, Phase.RUNNING, health=Health.UNHEALTHY)
    world.think_all()
    assert bool(world.copies("default/app")) is not is_required
    world.settle()
    assert world.serving("default/app")


@pytest.mark.parametrize("by_deploy", [True, False])
def test_dependents_that_ask_for_it_are_restarted_after_their_dependency(by_deploy):
    others = dependent(restarts=True), dependent(name="edge", on="app", restarts=True), dependent(name="other")
    world = settled(make_spec(), *others)
    before = {one.id for one in world.state.allocations.values()}
    assert {one.action for one in world.put(make_spec(), *others).changes} == {ChangeAction.NOTHING}
    specs = (make_spec(image="web:2"), *others)
    plans = plan_services(world.state, DeployRequest(specs=specs))
    assert [one.replaces_copies for one in plans] == [True, True, True, False]

    changes = (world.put(*specs) if by_deploy else world.restart("default/web")).changes
    updated = [one.service for one in changes if one.action is ChangeAction.UPDATE]
    assert updated == ["default/web", "default/app", "default/edge"]
    world.think_all()
    assert [one.service for one in world.state.allocations.values() if one.id not in before] == ["default/web"]
    world.settle()
    kept = {replica.service: replica.revision for replica in world.state.allocations.values() if replica.id in before}
    assert kept == {"default/app": 2, "default/edge": 2, "default/other": 1}, "they restart in their containers"


def test_app_starts_after_the_database_of_a_migration_that_has_finished():
    migrate = finishing(name="migrate", depends_on=(DependencySpec(service="web"),))
    world = settled(make_spec(), migrate)
    world.report(world.copies("default/migrate")[0].id, Phase.COMPLETED)
    world.put(dependent(DependencyCondition.COMPLETED, on="migrate"))
    world.settle()
    world.stop("default/app")
    world.stop("default/web")
    world.settle()

    world.start("default/web")
    world.start("default/app")
    world.think_all()
    assert world.plan.blocked["default/app"] == "waiting for web to be started"
    world.settle()
    assert world.serving("default/app") == 1
