"""The history of a removed project lasts until it expires, and a restore brings the project back from it."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from consensus.state.commands.restores import ForgetReplacedData
from consensus.state.commands.services_and_plans import RemoveServices
from node.app_data.history.snapshot_restore import pool_work
from node.app_data.restores.repository_driver import next_work
from orca.cli.output.failover import summary_line
from orca.errors import NotFoundError
from orca.model.replicas.allocation import Phase
from orca.model.restores.views import UNDO_MS, RestorePhase, SourceKind
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld
from tests.unit.node.services.restores.test_restores import OLD, deploy, web

DAY_MS = 86_400_000
VOLUMES = {"shop/data", "shop/db"}


async def taken_down(*, is_cleaned_up=True, **options):
    world = RestoreWorld.running(web("1"), app("db", "db"), **options)
    world.at_ms += 60_000
    world.order(RemoveServices, project="shop")
    for replica in world.state.allocations:
        world.report(replica, Phase.STOPPED)
    world.run()
    world.deleted_at_ms = world.at_ms
    for volume in sorted(VOLUMES):
        await world.remove_volume(volume)
    if is_cleaned_up:
        world.finish_cleanups()
    return world


async def test_a_restore_brings_back_the_services_and_the_volumes_and_can_be_undone():
    world = await taken_down()
    assert world.view().deleted_at_ms == world.deleted_at_ms
    await world.complete(at_ms=world.deleted_at_ms)
    assert (world.running_code(), world.group.volume_ids) == (OLD, VOLUMES)
    await world.complete(is_undo=True)
    assert world.state.services == {}
    await world.complete(is_undo=True)
    assert world.running_code() == OLD


async def test_nothing_is_restored_while_a_node_has_yet_to_delete_the_volume():
    world = await taken_down(is_cleaned_up=False)
    await world.begin(at_ms=world.deleted_at_ms)
    assert (world.group.claimed_ids, pool_work(world.state, world.group), next_work(world.state)) == (set(), None, None)
    assert "shop is being restored" in summary_line(world.view(), world.at_ms)
    world.finish_cleanups()
    assert {source.volume for source in pool_work(world.state, world.group).sources} == VOLUMES


async def test_a_new_deploy_under_the_name_can_be_restored_to_before_the_removal():
    world = await taken_down()
    group = world.group.id
    deploy(world, web("2", name="app"))
    assert (world.group.id, world.group.volume_ids) == (group, {"shop/data"})
    await world.complete(at_ms=world.deleted_at_ms)
    assert (world.running_code(), world.group.volume_ids) == (OLD, VOLUMES)


async def test_the_history_survives_the_loss_of_its_owner():
    world = await taken_down()
    owner = world.group.owner
    world.lose(world.state.nodes[owner].name)
    world.run(10)
    assert world.group.owner != owner
    await world.complete(at_ms=world.deleted_at_ms)
    assert world.running_code() == OLD


async def test_the_group_ends_when_the_history_expires():
    world = await taken_down()
    world.at_ms = world.view().history_until_ms - 10_000
    assert abs(world.at_ms - world.deleted_at_ms - DAY_MS) < 60_000
    world.run(5)
    assert "their history is kept until" in summary_line(world.view(), world.at_ms)
    world.run(5)
    assert world.state.failover == {}


async def test_erasing_the_history_leaves_nothing_of_the_project():
    world = await taken_down()
    world.order(ForgetReplacedData, project="shop", with_history=True)
    world.run()
    assert (world.state.failover, world.state.former_services, world.state.releases) == ({}, {}, {})
    with pytest.raises(NotFoundError, match="no project"):
        await world.plan_restore(at_ms=world.deleted_at_ms)


def test_the_history_of_a_deployed_project_is_not_erased():
    world = RestoreWorld.running(web("1"))
    assert world.apply(ForgetReplacedData(**world._stamp(), project="shop", with_history=True)).error == "conflict"


async def test_a_time_after_the_removal_is_told_the_time_before_it():
    world = await taken_down()
    world.absent = {"data", "db"}
    with pytest.raises(NotFoundError) as raised:
        await world.plan_restore(at_ms=world.at_ms)
    assert "volumes were deleted before then; `orca restore shop --at " in raised.value.hint


@pytest.mark.parametrize("others", [(), (app("db", "db"),)], ids=["whole project", "one service"])
async def test_snapshots_stay_restorable_after_a_deploy_has_taken_their_volume_out_of_the_pool(others):
    world = RestoreWorld.running(web("1"), *others)
    before_ms, group = world.at_ms, world.group.id
    deploy(world, replace(web("2"), failover=None))
    assert "shop/data" not in world.group.volume_ids
    assert world.view().history_until_ms >= before_ms + 7 * DAY_MS
    world.apply(ConfirmVolume(at_ms=world.at_ms, volume="shop/data", node=world.group.owner, fingerprint="inode=2"))

    sources = (await world.plan_restore(at_ms=before_ms)).sources
    assert ("shop/data", SourceKind.SNAPSHOT, group) in {
        (source.volume, source.kind, source.group) for source in sources
    }
    await world.complete(at_ms=before_ms, keeps_release=True)
    world.run()
    assert world.restore.phase is RestorePhase.DONE
    assert "shop/data" not in world.group.volume_ids, "the files still say so"


async def test_history_and_revisions_do_not_expire_under_a_running_restore():
    world = await taken_down(is_cleaned_up=False)
    await world.begin(at_ms=world.deleted_at_ms)
    group = world.group.id
    world.at_ms += UNDO_MS + DAY_MS
    world.run()
    assert [kept.id for kept in world.state.failover.values()] == [group], "its snapshots end with it"

    world.finish_cleanups()
    world.report_work()
    world.report_work()
    assert (world.running_code(), world.group.volume_ids) == (OLD, VOLUMES)


async def test_history_is_not_erased_under_a_running_restore():
    world = await taken_down(is_cleaned_up=False)
    await world.begin(at_ms=world.deleted_at_ms)
    assert world.apply(ForgetReplacedData(**world._stamp(), project="shop", with_history=True)).error == "conflict"

    world.finish_cleanups()
    world.report_work()
    world.report_work()
    assert (world.running_code(), world.group.volume_ids) == (OLD, VOLUMES)
