"""What a node finds on its own disk: data from before the upgrade, and lost data that returns."""

import shutil
from types import SimpleNamespace

import pytest
import trio

from consensus.state.commands import AdmitNode, ConfirmVolume, ReportMissingVolume
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.volumes.volume_monitor import VolumeMonitor
from node.runtime.bind_source_inspection import inspect_path
from orca.model.spec.service import RuntimeKind
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.node.app_data.volumes.cluster import Cluster, bind


async def run_once(cluster, node, statuses=()):
    """Run the monitor of `node` until it waits for a change."""
    with trio.CancelScope() as scope:

        async def wait_change(_):
            scope.cancel()
            await trio.sleep_forever()

        await VolumeMonitor(
            node,
            cluster,
            SimpleNamespace(
                state=cluster.state, propose=cluster.propose, is_leader=False, read_barrier=trio.lowlevel.checkpoint
            ),
            SimpleNamespace(changes=0, statuses=dict(statuses), wait_change=wait_change),
            SimpleNamespace(retained=()),
            volumes={RuntimeKind.DOCKER: None},
            engine=None,
            restores=RestoreLocks(),
            fetch=None,
        ).run()
    cluster.settle()


async def test_service_that_was_stopped_during_the_upgrade_starts_where_its_data_is(tmp_path):
    (tmp_path / "rows").touch()
    cluster = Cluster.running(make_spec(mounts=(bind(str(tmp_path)),)), upgraded=False)
    cluster.stop("default/web")
    cluster.settle()
    cluster.upgrade()
    await run_once(cluster, "n-c")
    cluster.restart("default/web")
    cluster.settle()
    assert cluster.where() == ["n-c"]


@pytest.mark.parametrize("is_same_disk", [True, False])
async def test_host_that_joins_again_reclaims_only_the_original_directory(tmp_path, is_same_disk):
    (tmp_path / "rows").touch()
    cluster = Cluster.running(make_spec(mounts=(bind(str(tmp_path)),)))
    (volume,) = cluster.state.volumes
    fingerprint = (await inspect_path(str(tmp_path if is_same_disk else tmp_path.parent))).fingerprint
    cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, volume=volume, node="n-a", fingerprint=fingerprint))
    cluster.remove_node("n-a")
    cluster.nodes += (make_node("d"),)
    cluster.apply(AdmitNode(node="n-d", name="a", at_ms=cluster.at_ms, schema=cluster.state.schema))
    await run_once(cluster, "n-d")
    assert cluster.where() == (["n-d"] if is_same_disk else [])


async def recorded(directory, *, is_old=False):
    """Return a cluster that has recorded a bind with a file, optionally as an older release did."""
    directory.mkdir()
    (directory / "rows").touch()
    cluster = Cluster.running(make_spec(mounts=(bind(str(directory)),)))
    (volume,) = cluster.state.volumes
    found = (await inspect_path(str(directory))).fingerprint
    fingerprint = found.partition(" ")[0] if is_old else found
    cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, volume=volume, node="n-a", fingerprint=fingerprint))
    return cluster, volume, found


@pytest.mark.parametrize("is_running", [True, False])
async def test_volume_of_an_older_release_gets_its_identity_without_a_new_replica(tmp_path, is_running):
    cluster, volume, found = await recorded(tmp_path / "pg", is_old=True)
    if not is_running:
        cluster.stop("default/web")
        cluster.settle()
    before = dict(cluster.state.allocations)
    await run_once(cluster, "n-a", cluster.observed.statuses)
    assert cluster.state.volumes[volume].fingerprint("n-a") == found
    assert dict(cluster.state.allocations) == before


@pytest.mark.parametrize("is_old", [True, False])
async def test_directory_that_was_replaced_does_not_get_the_identity(tmp_path, is_old):
    cluster, volume, _ = await recorded(tmp_path / "pg", is_old=is_old)
    before = cluster.state.volumes[volume]
    shutil.rmtree(tmp_path / "pg")
    (tmp_path / "pg").mkdir()
    if not is_old:
        (tmp_path / "pg/fresh").touch()
    await run_once(cluster, "n-a", () if is_old else cluster.observed.statuses)
    assert cluster.state.volumes[volume] == before


async def test_lost_directory_returns_only_as_itself(tmp_path):
    cluster, volume, _ = await recorded(tmp_path / "pg")
    original = (tmp_path / "pg").rename(tmp_path / "original")
    cluster.apply(ReportMissingVolume(at_ms=cluster.at_ms, volume=volume, allocation=cluster.copies()[0].id))
    shutil.copytree(original, tmp_path / "pg")
    await run_once(cluster, "n-a")
    assert cluster.where() == []
    shutil.rmtree(tmp_path / "pg")
    original.rename(tmp_path / "pg")
    await run_once(cluster, "n-a")
    assert cluster.where() == ["n-a"]
