"""The state rejects a command that would delete, replace or promote data that it must not, and changes nothing."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import PutServices, SpecEntry
from consensus.state.commands.postgres import ResetReplication
from consensus.state.commands.restores import ForgetReplacedData, RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.volume_transfers import MoveVolume, RemoveVolume
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.updates.checkpoints import begin_checkpoint
from consensus.state.queries.restores.returning_volumes import may_return_to_pool
from consensus.state.queries.services.releases import is_safe_rollback
from consensus.state.queries.volumes.links import relink_conflict
from consensus.state.records.failover import VolumeChange
from consensus.state.records.volumes import VolumeLocation
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.postgres import PostgresSpec
from orca.model.restores.views import SourceKind, VolumeSource
from orca.model.updates.progress import UpdatePhase
from simulations.postgres.host import SERVICE
from tests.support.consensus.desired_state import template
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import KEPT, RestoreWorld
from tests.support.node.update_world import UpdateWorld, version
from tests.support.postgres_site import Site
from tests.unit.consensus.scheduler.test_volume_sharing import scale, split_cluster
from tests.unit.consensus.volume_cluster import DATA, A, B, C, D, VolumeCluster, database


def rejection(world, kind, **fields):
    """Apply a command that must be rejected without a change, and return its message."""
    before = world.image()
    outcome = world.apply(kind(**world._stamp(), **fields))
    assert outcome.error
    assert world.image() == before
    return outcome.message


# Copies of a volume


def spare_copy():
    """Return a cluster whose volume has its main copy on A, and one on B that nothing uses."""
    cluster = split_cluster()
    scale(cluster, 1)
    return cluster


def test_copy_is_removed_only_from_a_node_that_has_one():
    assert "has no copy on that node" in spare_copy().refusal(RemoveVolume, volume=DATA, removal="r", copy_on=D)


def test_no_copy_is_removed_while_another_is_being_moved():
    cluster = spare_copy()
    cluster.do(MoveVolume, volume=DATA, move="m1", source=A, target=C)
    assert "is being moved" in cluster.refusal(RemoveVolume, volume=DATA, removal="r", copy_on=B)


def test_copy_of_a_replicated_database_is_not_removed_by_hand():
    site = Site(3)
    assert "replicates that volume itself" in site.command(
        RemoveVolume, volume=DATA, removal="r", copy_on=site.standbys[0]
    )
    assert not site.state.leftovers


# Replicated databases


def test_replication_is_not_reset_to_a_node_without_a_copy():
    """Every real copy would be set aside."""
    site = Site(3, standbys=1)
    group = site.group
    (spare,) = site.hosts.keys() - group.members.keys()
    assert "has no copy" in site.command(ResetReplication, service=SERVICE, node=spare)
    assert (site.group, site.state.leftovers) == (group, {})


def test_database_does_not_become_replicated_while_its_volume_is_being_moved():
    cluster = VolumeCluster.running()
    cluster.move("copying")
    spec = database(postgres=PostgresSpec())
    assert "is being moved" in cluster.refusal(PutServices, entries=(SpecEntry(spec=spec, template=template(spec)),))


# Pools and their history


def test_pooled_volume_is_not_linked_to_another_docker_volume():
    state = RestoreWorld.running().state
    assert "fails over with its project" in relink_conflict(state, "shop/data", "", "elsewhere")
    assert relink_conflict(state, "shop/data", "", None) == ""


def test_rollback_from_failover_to_history_alone_is_not_safe():
    history_only = app(failover=FailoverSpec(standbys=0, history=HistorySpec()))
    assert not is_safe_rollback(app(), history_only)
    assert is_safe_rollback(history_only, app())


def test_history_is_not_erased_while_a_volume_of_the_project_exists():
    world = RestoreWorld.running()
    world.order(RemoveServices, project="shop")
    assert "still exists" in rejection(world, ForgetReplacedData, project="shop", with_history=True)


@pytest.mark.parametrize("change", ["lost", "elsewhere"])
def test_restore_does_not_replace_a_volume_whose_data_has_left_the_owner(change):
    world = RestoreWorld.running()
    world.order(RemoveServices, project="shop")
    record = world.state.volumes["shop/data"]
    group = replace(world.group, volumes=())
    assert may_return_to_pool(world.state, group, record.id)

    if change == "lost":
        record = replace(record, locations=(VolumeLocation(node=group.owner, node_name="a", lost_at_ms=1),))
    else:
        record = replace(record, homes=(replace(record.homes[0], node=group.standbys[0]),))
    world.state.volumes[record.id] = record
    assert not may_return_to_pool(world.state, group, record.id)


def test_snapshot_of_another_pool_does_not_replace_a_volume():
    world = RestoreWorld.running()
    source = VolumeSource(
        volume="shop/data", origin="shop/data", kind=SourceKind.SNAPSHOT, at_ms=1, group="earlier", snapshot=KEPT
    )
    release = world.state.releases["shop"].number
    assert "has left the pool" in rejection(world, RestoreProject, project="shop", sources=(source,), release=release)


async def test_restore_does_not_push_the_data_of_an_earlier_one_out_of_the_history(monkeypatch):
    monkeypatch.setattr("consensus.state.handlers.restores.phases.REPLACED_MAX", 1)
    world = RestoreWorld.running()
    await world.complete(at_ms=world.at_ms)
    fields = {"sources": world.restore.sources, "release": world.state.releases["shop"].number}
    assert "keeps the data of 1 restores" in rejection(world, RestoreProject, project="shop", **fields)


# Updates


def test_update_that_started_earlier_does_not_end_a_later_one():
    world = UpdateWorld.running(version(1))
    command = world.begin_command(version(2))
    world.begin_update(version(3))
    running = world.update
    earlier = replace(
        command, request_id="earlier", release=replace(command.release, ticket=running.release.ticket - 1)
    )
    assert "started later" in world.apply(earlier).message
    assert world.update == running


def test_only_the_checkpoint_stops_services_once_it_has_begun():
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2))
    world.go_to(UpdatePhase.KEEPING)
    while "shop" not in world.state.restores:
        world.take_step()
    assert "only the checkpoint" in world.report_phase(stops=("shop/web",)).message


@pytest.mark.parametrize(("obstacle", "reason"), [("no volumes", "has left its pool"), ("change", "are being moved")])
def test_update_takes_no_checkpoint_of_a_pool_that_lacks_some_of_its_data(obstacle, reason):
    world = UpdateWorld.running(version(1))
    command = world.begin_command(version(2))
    assert not world.apply(command).error
    if obstacle == "no volumes":
        world.state.failover["shop"] = replace(world.group, volumes=())
    else:
        world.state.failover["shop"] = replace(world.group, change=VolumeChange(id="c1", volumes=world.group.volumes))

    with pytest.raises(CommandRejected, match=reason):
        begin_checkpoint(world.state, "shop", world.update.before, command)
    assert world.state.restores == {}
