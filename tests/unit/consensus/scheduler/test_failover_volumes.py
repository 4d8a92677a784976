"""Which volumes enter and leave a project's pool, and what happens to their records."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.commands import ConfirmVolume, RemoveService, ReportMissingVolume
from consensus.state.commands.failover import RecordSetAside
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.records.failover import EMPTIED, UNATTACHED
from consensus.state.records.volume_transfers import Cleanup, LeftoverRecord, VolumeRef
from consensus.state.records.volumes import VolumeLocation
from node.app_data.backups.restore_target import check_pooled_target
from node.app_data.pool.volume_changes import check_separate
from orca.errors import ConflictError
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.service import MountKind, MountSpec, PlacementSpec
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

DATA = MountSpec(target="/data", source="data")
MOUNTED = "docker:engine inode=257 birth_ns=5"


def bind(path):
    return MountSpec(target=f"/mnt{path}", kind=MountKind.BIND, source=path)


def running(world):
    return [one for one in world.state.allocations.values() if one.desired is DesiredStatus.RUNNING]


def confirm(world, fingerprint):
    command = ConfirmVolume(at_ms=world.at_ms, volume="shop/data", node=world.group.owner, fingerprint=fingerprint)
    assert not world.apply(command).error


def lose_owner(world):
    world.departed[world.group.owner] = world.at_ms
    world.nodes = tuple(node for node in world.nodes if node.id != world.group.owner)
    world.run(10)


@pytest.mark.parametrize(
    "path", ["/etc", "/var/log", "/home", "/srv/app/.ssh", "/var/lib/docker/containers", "/usr/bin"]
)
def test_directory_of_the_host_stays_out_of_the_pool(path):
    world = FailoverWorld.running(app(mounts=(bind(path),)))
    project = failover_projects(world.state)["shop"]
    assert ["belongs to the host" in project.obstacle(volume) for volume in project.wanted.values()] == [True]
    assert not world.state.failover


@pytest.mark.parametrize("path", ["/etc/letsencrypt", "/var/log/nginx", "/srv/data", "/data"])
def test_directory_of_an_app_enters_the_pool(path):
    world = FailoverWorld.running(app(mounts=(bind(path),)))
    assert [volume.path for volume in world.group.volumes] == [path]


def test_disposable_mount_stays_out_of_the_pool():
    cache = MountSpec(target="/cache", source="cache", is_data=False)
    assert FailoverWorld.running(app(mounts=(DATA, cache))).group.volume_ids == {"shop/data"}


def test_removed_project_without_history_keeps_its_pool_until_only_binds_are_left():
    world = FailoverWorld.running(
        app(mounts=(DATA, bind("/srv/uploads")), failover=FailoverSpec(history=HistorySpec(keep_s=0)))
    )
    pooled = world.group.volumes
    world.order(RemoveService, service="shop/web")
    for allocation in list(world.state.allocations):
        world.report(allocation, Phase.STOPPED, is_ready=False)
    world.run()
    assert world.group.volumes == pooled
    world.order(RemoveVolume, volume="shop/data", removal="removal")
    world.run()
    assert not world.state.failover
    assert [record.path for record in world.state.volumes.values()] == ["/srv/uploads"]


def leave_old_copy(world, node):
    leftover = LeftoverRecord(
        transfer="move", volume=VolumeRef(id="shop/data"), node=node, action=Cleanup.SET_ASIDE, since_ms=world.at_ms
    )
    world.state.leftovers[leftover.key] = leftover


def test_node_that_has_yet_to_clean_up_an_old_copy_gets_no_standby():
    world = FailoverWorld.running(app(failover=None))
    (replica,) = running(world)
    untidy = next(node.id for node in world.nodes if node.id != replica.node)
    leave_old_copy(world, untidy)
    world.put(app())
    world.run()
    assert (len(world.group.members), untidy in world.group.members) == (2, False)
    world.state.leftovers.clear()
    world.run()
    assert untidy in world.group.guarantors


def test_volume_waits_outside_the_pool_until_no_member_has_an_old_copy_to_clean_up():
    first = app("first", volume="other")
    world = FailoverWorld.running(first)
    leave_old_copy(world, world.group.standbys[0])
    world.put(first, app(placement=PlacementSpec(beside=("first",))))
    world.run()
    assert world.group.claimed_ids == {"shop/other"}
    world.state.leftovers.clear()
    world.run()
    assert world.group.volume_ids == {"shop/other", "shop/data"}


@pytest.mark.parametrize(("other", "pooled"), [("/srv/data", ()), ("/srv", ()), ("/opt", ("/srv",))])
def test_bind_that_leads_into_another_volume_is_not_copied(other, pooled):
    with pytest.raises(ConflictError, match="leads into"):
        check_separate({"link": Path("/srv/data"), "other": Path(other)}, [Path(point) for point in pooled])
    check_separate({"data": Path("/srv/data"), "other": Path("/srv/database")}, [Path("/opt")])


def test_volume_that_waits_to_be_mounted_cannot_be_reported_missing():
    world = FailoverWorld.running()
    (replica,) = running(world)
    assert world.state.volumes["shop/data"].fingerprint(replica.node) == UNATTACHED
    world.apply(ReportMissingVolume(at_ms=world.at_ms, volume="shop/data", allocation=replica.id))
    assert (world.state.volumes["shop/data"].lost, running(world)) == ({}, [replica])


def test_emptied_volume_stays_marked_after_a_takeover():
    world = FailoverWorld.running()
    confirm(world, EMPTIED)
    former = world.group.owner
    lose_owner(world)
    assert world.group.owner != former
    assert world.state.volumes["shop/data"].fingerprint(world.group.owner) == EMPTIED


def test_owner_that_was_only_cut_off_extends_the_window_when_it_returns():
    world = FailoverWorld.running()
    former, (volume,) = world.group.owner, world.group.volumes
    lose_owner(world)
    takeover = world.group.takeover
    span = (takeover.data_at_ms, takeover.failed_at_ms + 30_000)
    world.apply(RecordSetAside(at_ms=world.at_ms, node=former, transfer="t", volume=volume, place="/p", lost_span=span))
    assert (world.group.takeover.data_at_ms, world.group.takeover.failed_at_ms) == span
    assert [(one.action, one.place) for one in world.state.leftovers.values()] == [(Cleanup.KEEP, "/p")]


def test_backup_is_restored_only_into_the_live_data():
    world = FailoverWorld.running()
    owner, standby = world.group.owner, world.group.standbys[0]
    with pytest.raises(ConflictError, match="not mounted"):
        check_pooled_target(world.state, "shop/data", owner, MOUNTED)
    confirm(world, MOUNTED)
    check_pooled_target(world.state, "shop/data", owner, MOUNTED)
    with pytest.raises(ConflictError, match="not mounted"):
        check_pooled_target(world.state, "shop/data", owner, "docker:engine inode=12 birth_ns=9")
    with pytest.raises(ConflictError, match="not its owner"):
        check_pooled_target(world.state, "shop/data", standby, MOUNTED)


def test_volume_whose_data_is_lost_does_not_enter_the_pool():
    """The pool would get an empty one, and protect that."""
    world = FailoverWorld.running(app(failover=None))
    (home,) = world.state.volumes["shop/data"].homes
    lost = VolumeLocation(node=home.node, node_name="a", lost_at_ms=1)
    world.state.volumes["shop/data"] = replace(world.state.volumes["shop/data"], locations=(lost,))
    assert not world.put(app()).error

    project = failover_projects(world.state)["shop"]
    assert [project.obstacle(volume) for volume in project.wanted.values()] == ["its data is lost"]
