"""Removing several services or a project, and pruning all but some."""

import pytest

from consensus.state.commands import AcquireLock
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.services_and_plans import RemoveServices
from orca.model.spec.rollout import JobSpec
from orca.model.spec.scaling import ScaleSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded

MIGRATES = {"before": JobSpec(command=("migrate",)), "auto_rollback": True}


@pytest.fixture
def cluster():
    made = Upgraded.running(make_spec("web"), make_spec("db"), make_spec("web", project="blog"))
    assert not made.put(make_spec("web", "web:2", deploy=MIGRATES)).error
    return made


def remove(cluster, request_id="removal", **fields):
    return cluster.apply(RemoveServices(request_id=request_id, at_ms=cluster.at_ms, actor="ann", **fields))


def test_missing_service_leaves_the_others(cluster):
    before = cluster.image()
    assert remove(cluster, services=("default/db", "default/gone")).error == "not_found"
    assert cluster.image() == before


@pytest.mark.parametrize("step", [1, -1])
def test_service_and_its_job_are_removed_in_any_order(cluster, step):
    assert len(remove(cluster, services=("default/web", "default/web-before")[::step]).changes) == 2
    assert set(cluster.state.services) == {"default/db", "blog/web"}


def test_project_needs_its_lock(cluster):
    cluster.order(AcquireLock, projects=("default",))
    assert remove(cluster, project="default").error == "conflict"
    assert len(remove(cluster, "again", project="default", lock=cluster.state.locks["default"].id).changes) == 3
    assert set(cluster.state.services) == {"blog/web"}


def test_earlier_deploy_is_superseded_and_a_retried_removal_spares_a_later_one(cluster):
    ticket = cluster.apply(BeginDeploy(at_ms=cluster.at_ms)).ticket
    first = remove(cluster, project="default")
    assert cluster.put(make_spec("new"), ticket=ticket).error == "conflict"
    cluster.deploy(make_spec("new"))
    assert remove(cluster, project="default") == first
    assert "default/new" in cluster.state.services


def test_prune_spares_kept_services(cluster):
    cluster.deploy(make_spec("new"), prune=("default",), keep=("default/db",))
    assert set(cluster.state.services) == {"default/new", "default/db", "blog/web"}


def test_migration_of_an_autoscaled_service_runs_once(cluster):
    cluster.put(make_spec("api", deploy=MIGRATES, scale=ScaleSpec(copies_min=3, copies_max=5, cpu_percent=50)))
    assert cluster.record("default/api-before").replicas == 1
