"""Removing volumes, and the nodes' reports about leftovers."""

import pytest

from consensus.state.commands.volume_transfers import FinishMove, RemoveVolume, ReportCleanup
from consensus.state.commands.volumes import RecordVolumeBackup
from tests.unit.consensus.volume_cluster import DATA, A, B, C, VolumeCluster, database, mount
from tests.unit.node.app_data.volumes.cluster import stateful

REMOVE = {"volume": DATA, "removal": "r1"}


def orphaned(*specs):
    cluster = VolumeCluster.running(*specs)
    cluster.remove("default/web")
    cluster.settle()
    return cluster


def test_volume_is_in_use_until_its_last_replica_has_stopped():
    cluster = VolumeCluster.running()
    cluster.stop("default/web")
    assert "in use by web; remove the service" in cluster.refusal(RemoveVolume, **REMOVE)
    cluster.remove("default/web")
    assert "wait until the old replicas have stopped" in cluster.refusal(RemoveVolume, **REMOVE)
    cluster.settle()
    cluster.do(RemoveVolume, nodes=(C, "n-x"), **REMOVE)
    assert (cluster.state.volumes, cluster.leftovers()) == ({}, [("delete", C), ("delete", A)])


def test_reader_move_and_standby_each_prevent_removal():
    read = orphaned(database(), database(mount("data", read_only=True), name="reader"))
    assert "in use by reader" in read.refusal(RemoveVolume, **REMOVE)
    moved, copied = orphaned(), orphaned()
    moved.move("copying")
    assert "is being moved" in moved.refusal(RemoveVolume, **REMOVE)
    copied.set_standby()
    assert "has a standby" in copied.refusal(RemoveVolume, **REMOVE)


def test_bind_is_forgotten_but_never_deleted():
    cluster = orphaned(stateful("bind"))
    (volume,) = cluster.state.volumes
    cluster.do(RemoveVolume, volume=volume, removal="r1", nodes=(A,))
    assert (cluster.state.volumes, cluster.leftovers()) == ({}, [])


def test_new_volume_of_that_name_avoids_the_node_that_has_yet_to_delete_the_old_one():
    cluster = orphaned()
    cluster.do(RemoveVolume, **REMOVE)
    cluster.deploy(database())
    assert cluster.where() == [B]


def test_failed_cleanup_stays_pending_and_set_aside_data_is_kept_until_it_is_removed():
    cluster = VolumeCluster.running()
    assert cluster.refusal(RemoveVolume, is_set_aside=True, **REMOVE).startswith("not_found")
    cluster.move("starting")
    cluster.clean_up()
    cluster.do(FinishMove, move="m1", is_proven=False)
    (key,) = cluster.state.leftovers
    cluster.do(ReportCleanup, leftover=key, failure="busy")
    assert cluster.state.leftovers[key].failure == "busy"
    for _ in range(2):
        cluster.do(ReportCleanup, leftover=key, place="/aside")
    assert [(one.action.value, one.place, one.failure) for one in cluster.state.leftovers.values()] == [
        ("keep", "/aside", "")
    ]
    cluster.do(RemoveVolume, is_set_aside=True, **REMOVE)
    assert (cluster.leftovers(), cluster.owners()) == ([("delete-set-aside", A)], [B])


@pytest.mark.parametrize("volume", [DATA, "default/unknown"])
def test_backup_time_is_recorded_only_for_a_known_volume(volume):
    cluster = VolumeCluster.running()
    cluster.do(RecordVolumeBackup, volume=volume)
    times = {name: one.backup_at_ms for name, one in cluster.state.volumes.items()}
    assert times == {DATA: cluster.at_ms if volume == DATA else None}
