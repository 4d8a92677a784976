"""A restore brings back what the earlier release needs, or refuses before it stops anything."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DeleteSecrets, EncryptedEntry, PutDataKey, PutSecrets, RemoveService, StopService
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.queries.secrets.pins import allocation_pins
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.core.services.lookup import referenced_blobs, retained_specs
from orca.errors import ConflictError, NotFoundError, OrcaError
from orca.model.replicas.allocation import DesiredStatus
from orca.model.restores.views import UNDO_MS
from orca.model.spec.service import FileSpec, MountKind, MountSpec, RouteSpec
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld
from tests.unit.node.services.restores.test_restored_code import mounts
from tests.unit.node.services.restores.test_restores import NEW, OLD, deploy, web

ROUTE = (RouteSpec(domain="shop.test", port=80),)
DB = app("db", "db", routes=())
BLOB = "sha256:" + "a" * 64
PASSWORD = "shop/password"


def prune(world, *specs):
    world.at_ms += 60_000
    world.snapshots.append(world.at_ms - 1)
    outcome = world.put(*specs, prune=("shop",))
    assert not outcome.error, outcome.message
    world.run()


def renamed(**options):
    world = RestoreWorld.running(web("1", routes=ROUTE), DB, **options)
    prune(world, web("2", name="app", routes=ROUTE), DB)
    return world


def serving(world):
    return [record.spec.name for record in world.state.services.values() if record.spec.routes and record.replicas]


async def assert_refused(world, error, words, **request):
    before = world.running_code()
    with pytest.raises(error, match=words):
        await world.begin(**request)
    assert world.running_code() == before


async def test_a_renamed_service_returns_with_its_route_and_each_undo_swaps_them_again():
    world = renamed()
    assert decode_snapshot(encode_snapshot(world.state)).former_services == world.state.former_services
    plan = await world.plan_restore(before_release=0)
    changes = [(change.service, change.revision, change.is_removed) for change in plan.services]
    assert (changes, plan.warnings) == ([("shop/app", None, True), ("shop/web", 1, False)], ())

    steps = [({"before_release": 0}, "web", "1"), ({"is_undo": True}, "app", "2"), ({"is_undo": True}, "web", "1")]
    for request, name, version in steps:
        await world.complete(**request)
        assert (world.running_code(), serving(world)) == ({name: version, "db": None}, [name])
        assert set(world.state.services) == {f"shop/{name}", "shop/db"}


async def test_a_failed_restore_after_a_rename_leaves_the_new_name():
    world = renamed()
    await world.begin(before_release=0)
    world.report_work(failure="no room")
    assert (world.running_code(), set(world.state.services)) == ({"app": "2", "db": None}, {"shop/app", "shop/db"})


async def test_a_name_that_was_removed_and_deployed_again_gets_the_revision_of_its_time():
    world = renamed()
    prune(world, web("3", routes=ROUTE), DB)
    await world.complete(before_release=2)
    assert world.running_code() == OLD
    await world.complete(before_release=3)
    assert world.running_code() == {"app": "2", "db": None}


async def test_a_deploy_that_only_removes_a_service_is_the_last_deploy():
    worker = app("worker", env={"VERSION": "1"})
    world = RestoreWorld.running(web("1"), worker, DB)
    deploy(world, web("2"))
    prune(world, web("2"), DB)
    await world.complete(before_release=0)
    assert world.running_code() == NEW | {"worker": "1"}


async def test_a_removed_service_that_was_stopped_at_that_time_does_not_start():
    world = RestoreWorld.running(web("1"), app("tool", ""), DB)
    world.order(StopService, service="shop/tool")
    prune(world, web("2"), DB)
    await world.complete(before_release=0)
    assert world.running_code() == OLD


async def test_a_route_that_moved_to_an_added_service_moves_back():
    world = RestoreWorld.running(web("1", routes=ROUTE), DB)
    deploy(world, web("1"), app("proxy", "", routes=ROUTE))
    await world.complete(before_release=0)
    assert serving(world) == ["web"]
    await world.complete(is_undo=True)
    assert serving(world) == ["proxy"]


async def test_a_rollback_of_a_restore_leaves_no_route_without_its_service():
    world = RestoreWorld.running(web("1", routes=ROUTE), DB)
    deploy(world, web("1"), app("proxy", "", routes=ROUTE))
    await world.complete(before_release=0)
    world.order(RollbackProject, project="shop", release=3)
    assert serving(world) == ["proxy"]

    world = renamed()
    await world.complete(before_release=0)
    assert world.apply(RollbackProject(**world._stamp(), project="shop", release=3)).error == "conflict"
    assert serving(world) == ["web"]


async def test_an_undo_also_returns_from_what_was_deployed_after_the_restore():
    world = RestoreWorld.running(web("1", routes=ROUTE), DB)
    await world.complete(at_ms=world.at_ms)
    prune(world, web("2", name="app", routes=ROUTE), DB)
    await world.complete(is_undo=True)
    assert (world.running_code(), serving(world)) == (OLD, ["web"])


async def test_a_domain_that_another_project_has_taken_is_named():
    world = RestoreWorld.running(web("1", routes=ROUTE), DB)
    deploy(world, web("2"), replace(app("site", "", failover=None, routes=ROUTE), project="other"))
    await assert_refused(world, ConflictError, "other/site and shop/web both route shop.test", before_release=0)


async def test_a_service_that_was_removed_before_the_upgrade_is_named():
    await assert_refused(renamed(schema=4), ConflictError, "deploy 2 removed shop/web", before_release=0)


async def test_a_removed_service_keeps_its_image_and_files_for_a_week_and_is_then_named():
    world = RestoreWorld.running(app(image="old:1", files=(FileSpec(target="/app.ini", content=BLOB),)), DB)
    prune(world, app("app"), DB)

    def kept():
        images = {spec.source.image for spec in retained_specs(world.state)}
        return "old:1" in images, BLOB in referenced_blobs(world.state)

    assert kept() == (True, True)
    world.at_ms += UNDO_MS
    deploy(world, app("app", env={"A": "1"}))
    assert kept() == (False, False)
    await assert_refused(world, ConflictError, "shop/web ran is no longer kept", at_ms=world.snapshots[0])


async def test_everything_that_is_lost_is_named_before_anything_stops_and_also_for_an_undo():
    settings = MountSpec(kind=MountKind.BIND, source="/srv/shop.conf", target="/conf", read_only=True, is_data=False)
    earlier = app(image="old:1", files=(FileSpec(target="/app.ini", content=BLOB),), mounts=(*mounts("data"), settings))
    world = RestoreWorld.running(earlier, DB)
    deploy(world, app(image="new:1"))
    world.lost = {"old:1", BLOB, "/srv/shop.conf"}
    lost = "needs the file /app.ini.*needs the host path /srv/shop.conf.*needs the image old:1"
    await assert_refused(world, ConflictError, lost, before_release=0)

    world.lost = {"new:1"}
    await world.complete(before_release=0)
    await assert_refused(world, ConflictError, "shop/web needs the image new:1", is_undo=True)


async def remove_volume(world, volume):
    await world.remove_volume(volume)
    world.finish_cleanups()


async def test_a_renamed_volume_that_was_removed_comes_back_from_the_snapshot():
    world = RestoreWorld.running(web("1", mounts=mounts("old")), DB)
    deploy(world, web("2"))
    await remove_volume(world, "shop/old")
    await world.complete(before_release=0)
    assert "shop/old" in {source.volume for source in world.restore.sources} & world.group.volume_ids
    assert world.running_code() == OLD


async def test_the_earlier_code_does_not_start_on_a_removed_volume_that_no_snapshot_has():
    world = RestoreWorld.running(web("1", mounts=mounts("old")), DB)
    deploy(world, web("2"))
    await remove_volume(world, "shop/old")
    world.absent = {"old"}
    await assert_refused(world, NotFoundError, "no snapshot or backup of shop/old", before_release=0)


def set_password(world):
    world.at_ms += 60_000
    world.order(PutSecrets, entries=(EncryptedEntry(secret=PASSWORD, key_version=1, ciphertext=bytes(40)),))
    world.run()
    return world.state.secrets[PASSWORD].version


def with_password():
    """Return a world whose last snapshot is of a `web` with a password, and the version of that."""
    world = RestoreWorld.running(web("1"), DB)
    world.apply(PutDataKey(**world._stamp(), version=1, wrapped={"n-a": b"key"}))
    version = set_password(world)
    deploy(world, web("1", env={"VERSION": "1", "PASSWORD": "${secrets.password}"}))
    world.snapshots.append(world.at_ms)
    return world, version


def password_of(world):
    (replica,) = (one for one in world.state.allocations_of("shop/web") if one.desired is DesiredStatus.RUNNING)
    return allocation_pins(world.state, replica.id)["password"].version


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("keeps_secrets", [False, True])
async def test_a_rotated_secret_returns_with_the_data_unless_it_is_to_be_kept(keeps_secrets, is_removed):
    world, first = with_password()
    if is_removed:
        world.at_ms += 1000
        world.order(RemoveService, service="shop/web")
    set_password(world)
    latest = set_password(world)
    request = {"at_ms": world.snapshots[-1], "keeps_secrets": keeps_secrets}
    assert any("--keep-secrets" in text for text in (await world.plan_restore(**request)).warnings) != keeps_secrets
    for is_chosen in (False, True):
        with pytest.raises(OrcaError, match=r"set by hand|contradict"):
            await world.complete(**request | {"keeps_secrets": is_chosen, "returns_secrets": is_chosen})
    assert "shop" not in world.state.restores
    await world.complete(**request, returns_secrets=not keeps_secrets)
    assert password_of(world) == (latest if keeps_secrets else first)
    if not is_removed:
        await world.complete(is_undo=True)
        assert password_of(world) == latest


async def test_a_deploy_after_a_restore_keeps_the_password_that_the_data_has():
    world, first = with_password()
    at_ms = world.snapshots[-1]
    latest = set_password(world)
    await world.complete(at_ms=at_ms, returns_secrets=True)
    assert world.state.secrets[PASSWORD].version == first

    deploy(world, web("2", env={"VERSION": "2", "PASSWORD": "${secrets.password}"}))
    assert password_of(world) == first

    await world.complete(is_undo=True)
    assert (password_of(world), world.state.secrets[PASSWORD].version) == (latest, latest)


async def test_a_deleted_secret_is_named_and_its_new_value_is_warned_of():
    world, _ = with_password()
    deploy(world, web("2"))
    world.order(DeleteSecrets, secrets=(PASSWORD,))
    await assert_refused(world, ConflictError, "password", before_release=0)
    set_password(world)
    (warning,) = (await world.plan_restore(before_release=0)).warnings
    assert "password was deleted and set again" in warning
