"""The release that damaged the data never runs on the restored data, and no migration runs twice."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import StopService
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.rollout import DeploySpec, JobSpec
from orca.model.spec.service import DependencyCondition, DependencySpec, MountSpec, RestartPolicy, RestartSpec
from orca.model.spec.volume_backup import SavingSpec
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld
from tests.unit.node.services.restores.test_restores import NEW, OLD, deploy, released, web

AFTER_MIGRATION = (DependencySpec(service="migrate", condition=DependencyCondition.COMPLETED),)


def mounts(*names, **options):
    return tuple(MountSpec(target=f"/{name}", source=name, **options) for name in names)


def compose_release(version):
    restart = RestartSpec(policy=RestartPolicy.NEVER, may_finish=True)
    return web(version, depends_on=AFTER_MIGRATION), replace(
        app("migrate", "", env={"VERSION": version}), restart=restart
    )


def end(world, service, phase):
    for job in world.copies(service):
        if job.desired is DesiredStatus.RUNNING:
            world.report(job.id, phase, exit_code=int(phase is Phase.FAILED))
    world.run()


def migrating():
    """The migration of release 2 is running, and release 1 serves."""
    world = RestoreWorld.running(*compose_release("1"), app("db", "db"))
    end(world, "shop/migrate", Phase.COMPLETED)
    deploy(world, *compose_release("2"))
    return world


def migrations(world):
    return {one.id for one in world.state.allocations_of("shop/migrate")}


async def test_nothing_falls_back_to_the_release_that_a_restore_has_left():
    world = RestoreWorld.running(web("1", deploy=DeploySpec(auto_rollback=True)), app("db", "db"))
    deploy(world, web("2"))
    await world.begin(before_release=0)
    world.report_work()
    world.never_ready = {"shop/web"}
    world.report_work()
    world.at_ms += 3_600_000
    world.run()
    assert (world.state.services["shop/web"].rollout.state.value, world.running_code()) == ("failed", OLD)
    await world.complete(before_release=0)
    assert world.running_code() == OLD


async def test_a_time_between_a_deploy_and_its_migration_has_the_earlier_code():
    world = RestoreWorld.running(web("1"), app("db", "db"))
    deploy(world, web("2", deploy=DeploySpec(before=JobSpec(command=("migrate",)))))
    world.snapshots.append(at_ms := world.at_ms)
    world.at_ms += 1000
    end(world, "shop/web-before", Phase.COMPLETED)
    assert world.running_code()["web"] == "2"
    await world.complete(at_ms=at_ms)
    assert world.running_code()["web"] == "1"


async def test_a_service_that_the_bad_deploy_started_again_returns_to_its_earlier_code():
    world = RestoreWorld.running(web("1"), app("db", "db"))
    world.order(StopService, service="shop/web")
    deploy(world, web("2"))
    await world.complete(before_release=0)
    assert world.running_code() == OLD


async def test_a_one_shot_migration_runs_neither_after_a_restore_nor_after_its_undoing_but_with_the_next_deploy():
    world = migrating()
    end(world, "shop/migrate", Phase.COMPLETED)
    earlier = migrations(world)
    for request, version in (({"before_release": 0}, "1"), ({"is_undo": True}, "2"), ({"is_undo": True}, "1")):
        await world.complete(**request)
        assert (world.running_code()["web"], migrations(world) - earlier) == (version, set())
    deploy(world, *compose_release("2"))
    assert migrations(world) - earlier


@pytest.mark.parametrize("has_failed", [False, True])
async def test_a_failed_restore_neither_repeats_an_unfinished_migration_nor_starts_its_release(has_failed):
    world = migrating()
    if has_failed:
        end(world, "shop/migrate", Phase.FAILED)
    earlier = migrations(world)
    await world.begin(before_release=0)
    world.report_work(failure="no room")
    assert (world.running_code()["web"], migrations(world) - earlier) == ("1", set())


async def test_a_volume_that_the_bad_deploy_removed_is_restored_and_that_is_undone():
    world = RestoreWorld.running(web("1", mounts=mounts("data", "old")), app("db", "db"))
    deploy(world, web("2"))
    await world.complete(before_release=0)
    assert [source.volume for source in world.restore.sources] == ["shop/data", "shop/db", "shop/old"]
    await world.complete(is_undo=True)
    assert world.running_code() == NEW


async def test_a_volume_and_a_protection_that_the_bad_deploy_added_stay():
    world = RestoreWorld.running(web("1"), app("db", "db"))
    deploy(world, web("2", mounts=mounts("data", "new"), backup=SavingSpec()))
    world.absent = {"new"}
    assert (await world.plan_restore(before_release=0)).skipped == ("shop/new",)
    await world.complete(before_release=0)
    assert (world.running_code(), world.state.services["shop/web"].spec.backup) == (OLD, SavingSpec())
    assert "shop/new" in world.group.volume_ids


async def test_shared_storage_is_listed_as_unchanged():
    world = released(app("db", mounts=(*mounts("db"), *mounts("nfs", shared=True))))
    assert (await world.plan_restore(before_release=0)).skipped == ("shop/nfs",)
