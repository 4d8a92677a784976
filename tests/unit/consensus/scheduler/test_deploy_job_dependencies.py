"""A pre-deploy job waits for its service's dependencies, and never starts once its deploy is over."""

import pytest

from orca.model.services.views import RolloutState
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import DependencyCondition, DependencySpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes

NEEDS_DB = (DependencySpec(service="db", condition=DependencyCondition.HEALTHY),)
MIGRATE = JobSpec(command=("migrate",))


def db(number):
    return make_spec("db", f"db:{number}")


def web(number, before=MIGRATE, **deploy):
    return make_spec(image=f"web:{number}", depends_on=NEEDS_DB, deploy={"before": before, **deploy})


def with_broken_database(**deploy):
    cluster = ThreeNodes.running(db(1), web(1, before=None))
    cluster.bad_images.add("db:2")
    cluster.put(db(2), web(2, **deploy))
    cluster.run_for(2)
    return cluster


def test_first_migration_waits_for_the_database():
    cluster = ThreeNodes.running()
    cluster.put(db(1), web(1))
    cluster.think_all()
    assert not cluster.live("web-before")
    assert cluster.plan.blocked["default/web-before"] == "waiting for db to be healthy"
    cluster.settle()
    assert cluster.images("web-before") == cluster.images() == ["web:1"]


@pytest.mark.parametrize(("timeout_s", "reason"), [(600, "waiting for db"), (10, "could not start within 10s")])
def test_migration_of_a_failed_deploy_runs_only_when_the_deploy_is_repeated(timeout_s, reason):
    cluster = with_broken_database(before_timeout_s=timeout_s)
    cluster.settle()
    rollout = cluster.state.services["default/web"].rollout
    assert (rollout.state, reason in rollout.message) == (RolloutState.FAILED, True), rollout
    cluster.deploy(db(3))
    assert (cluster.images("web-before"), cluster.images()) == ([], ["web:1"])
    cluster.deploy(db(3), web(2, before_timeout_s=timeout_s))
    assert cluster.images("web-before") == cluster.images() == ["web:2"]


@pytest.mark.parametrize(("before", "migrations"), [(MIGRATE, ["web:3"]), (None, [])])
def test_later_deploy_replaces_a_migration_that_still_waits(before, migrations):
    cluster = with_broken_database()
    cluster.deploy(db(3), web(3, before=before))
    assert (cluster.images("web-before"), cluster.images()) == (migrations, ["web:3"])
