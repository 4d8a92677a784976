"""Restore one volume, or from the backup that an ID names."""

import pytest

from consensus.state.commands.backups import SetBackupRepository
from consensus.state.records.backup_repository import RepositorySettings
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.restores.views import SourceKind
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld

BACKUP = "0bb18e8cfd0a"


def deploy(world, version):
    world.at_ms += 60_000
    world.snapshots.append(world.at_ms - 1)
    assert not world.put(app(env={"VERSION": version})).error
    world.run()


def released(**options):
    world = RestoreWorld.running(app(env={"VERSION": "1"}), app("db", "db"), **options)
    deploy(world, "2")
    return world


def back_up(world, *volumes):
    world.order(SetBackupRepository, runner="n-a", settings=RepositorySettings(url="/r"))
    world.stored = dict.fromkeys(volumes, world.snapshots[1])


def restored(world):
    return [source.volume for source in world.restore.sources]


async def test_one_volume_returns_without_the_others_or_the_code():
    world = released()
    assert (await world.plan_restore(before_release=0, volume="data")).skipped == ("shop/db",)
    await world.complete(before_release=0, volume="data")
    assert (restored(world), world.running_code()) == (["shop/data"], {"web": "2", "db": None})


async def test_undo_of_one_volume_keeps_a_later_deploy_and_so_does_its_own_undo():
    world = released()
    await world.complete(before_release=0, volume="data")
    for version in ("3", "4"):
        deploy(world, version)
        await world.complete(is_undo=True)
        assert (restored(world), world.running_code()["web"]) == (["shop/data"], version)


async def test_each_volume_has_its_own_undo():
    world = released()
    await world.complete(before_release=0, volume="data")
    kept = world.restore.kept
    with pytest.raises(NotFoundError, match="has replaced shop/db"):
        await world.plan_restore(is_undo=True, volume="db")
    await world.complete(before_release=0, volume="db")
    assert (await world.plan_restore(is_undo=True, volume="data")).sources == kept


async def test_one_volume_cannot_end_a_restore_that_is_stuck_with_others():
    world = released()
    await world.begin(before_release=0)
    world.report_work()
    world.report_work(failure="the disk is full")
    world.report_work(failure="the disk is full")
    with pytest.raises(ConflictError, match="other volumes"):
        await world.begin(before_release=0, volume="data")
    assert world.running_code() == {}


async def test_named_backup_is_used_in_place_of_a_snapshot_and_with_the_code_of_its_time():
    world = released()
    back_up(world, "shop/data", "shop/db")
    await world.complete(backup=BACKUP)
    assert [source.kind for source in world.restore.sources] == [SourceKind.BACKUP] * 2
    assert world.running_code()["web"] == "1"
    await world.complete(is_undo=True)
    assert world.running_code()["web"] == "2"


async def test_volume_that_the_named_backup_lacks_is_not_taken_from_elsewhere():
    world = released()
    back_up(world, "shop/data")
    with pytest.raises(NotFoundError, match=f"backup {BACKUP} cannot restore shop/db") as raised:
        await world.plan_restore(backup=BACKUP)
    assert raised.value.hint.endswith("--skip shop/db")
    assert len((await world.plan_restore(backup=BACKUP, volume="data")).sources) == 1


async def test_with_nothing_to_restore_from_the_error_says_what_to_turn_on():
    world = RestoreWorld.running(app(failover=None))
    with pytest.raises(NotFoundError) as raised:
        await world.plan_restore(at_ms=world.at_ms)
    assert "history: true" in raised.value.hint
    assert "orca backup repository URL" in raised.value.hint


@pytest.mark.parametrize(
    ("fields", "error", "words"),
    [
        ({"before_release": 0, "volume": "dta"}, NotFoundError, "it has: shop/data, shop/db"),
        ({"before_release": 0, "volume": "other/data"}, NotFoundError, "no volume 'other/data'"),
        ({"before_release": 0, "volume": "data", "skip": ("db",)}, InvalidRequestError, "whole project"),
        ({"backup": BACKUP, "at_ms": 1}, InvalidRequestError, "exactly one"),
        ({"backup": BACKUP, "source": "snapshots"}, InvalidRequestError, "in the repository"),
        ({"backup": BACKUP}, NotFoundError, "has no volume of shop"),
    ],
)
async def test_bad_request_changes_nothing(fields, error, words):
    world = released()
    with pytest.raises(error, match=words):
        await world.begin(**fields)
    assert world.state.restores == {}
