"""Deploys and rollbacks of a project with `failover`."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import RollbackService
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.queries.failover.deploy_checks import failover_conflict
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from node.services.request_to_command import review_writers
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import PostgresSpec, Priority
from orca.model.spec.service import MountSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.state.command_builders import done, refused
from tests.unit.consensus.scheduler.test_releases import Project

STRICT, LENIENT = FailoverSpec(), FailoverSpec(prefer=Priority.AVAILABILITY)


def add_group(state):
    owner = next(iter(state.nodes))
    state.failover["default"] = FailoverGroup(
        id="g", project="default", settings=STRICT, members=(owner,), owner=owner, volumes=(VolumeRef(id="default/a"),)
    )


def test_one_host_needs_availability_or_an_existing_group():
    state = Project.running(make_spec()).state
    assert failover_conflict(state, [make_spec(failover=STRICT)], ()) == ""
    state.nodes = dict(list(state.nodes.items())[:1])
    assert "the cluster has one host" in failover_conflict(state, [make_spec(failover=STRICT)], ())
    assert failover_conflict(state, [make_spec(failover=LENIENT)], ()) == ""
    add_group(state)
    assert failover_conflict(state, [make_spec(failover=STRICT)], ()) == ""


def test_project_has_one_setting():
    project = Project.running(make_spec("a", failover=STRICT), make_spec("b", failover=STRICT))
    changed = make_spec("a", failover=LENIENT)
    assert "different `failover` or `history` settings" in project.put(changed).message
    assert "different `failover` or `history` settings" in project.put(changed, make_spec("b", failover=STRICT)).message
    assert "different" in review_writers(project.state, project.state, DeployRequest(specs=(changed,)))[0]
    assert failover_conflict(project.state, [changed], ["default/b"]) == ""
    assert failover_conflict(project.state, [changed, make_spec("b")], ()) == ""
    assert failover_conflict(project.state, [replace(changed, project="other")], ()) == ""
    assert not project.put(changed, make_spec("b", failover=LENIENT)).error


@pytest.mark.parametrize("failover", [STRICT, None])
def test_pooled_volume_must_leave_before_postgres_is_added(failover):
    state = Project.running(make_spec()).state
    add_group(state)

    def conflict(volume):
        mounts = (MountSpec(source=volume, target="/data"),)
        return failover_conflict(
            state, [make_spec("db", mounts=mounts, postgres=PostgresSpec(), failover=failover)], ()
        )

    assert "first deploy that service with `failover: false`" in conflict("a")
    assert conflict("b") == ""


def test_project_rollback_does_not_take_failover_away():
    project = Project.running(make_spec())
    project.deploy(make_spec(failover=STRICT))
    release = project.state.releases["default"].number
    assert "its failover" in refused(project, "conflict", RollbackProject, project="default", release=release)


@pytest.mark.parametrize(("earlier", "present"), [(None, STRICT), (STRICT, None), (LENIENT, STRICT)])
def test_service_rollback_keeps_the_failover_setting(earlier, present):
    project = Project.running(make_spec(failover=earlier))
    project.deploy(make_spec(failover=present))
    assert "differs only in `failover`" in refused(project, "conflict", RollbackService, service="default/web", to=1)
    project.deploy(make_spec(image="web:2", failover=present))
    done(project, RollbackService, service="default/web", to=1)
    assert project.record().spec == make_spec(failover=present)


def test_automatic_rollback_keeps_failover():
    project = Project.running(make_spec())
    project.bad_images.add("web web:2")
    project.deploy(make_spec(image="web:2", failover=STRICT, deploy={"auto_rollback": True}))
    assert project.record().spec == make_spec(failover=STRICT)


def test_new_snapshot_interval_reaches_the_group_and_replaces_no_replica():
    world = FailoverWorld.running()
    replicas = set(world.state.allocations)

    assert not world.put(app(failover=FailoverSpec(snapshot_every_s=60))).error
    world.run()

    assert world.group.settings.snapshot_every_s == 60
    assert set(world.state.allocations) == replicas
