"""The jobs that each node derives from the state."""

import pytest

from consensus.state.commands import DrainNode
from consensus.state.commands.volume_transfers import CancelMove, FinishMove, ReportCleanup
from node.app_data.volumes.transfer.job_policy import Job, JobKind, pending_cleanups, wanted_jobs
from tests.unit.consensus.volume_cluster import DATA, WAL, A, B, C, VolumeCluster, database


def kinds(cluster, *nodes):
    return [[one.kind.value for one in wanted_jobs(cluster.state, node)] for node in nodes]


@pytest.mark.parametrize(
    ("phase", "source", "target", "standby"),
    [
        ("copying", ["watch target"], ["receive"], []),
        ("switching", ["watch target"], ["receive"], []),
        ("starting", [], ["clean up", "await health"], ["refresh"]),
        ("done", ["clean up"], ["clean up"], ["refresh"]),
    ],
)
def test_jobs_in_each_phase_of_a_move(phase, source, target, standby):
    cluster = VolumeCluster.running()
    cluster.set_standby(target=C)
    cluster.move(phase)
    assert kinds(cluster, A, B, C) == [source, target, standby]


def test_each_volume_is_uninstalled_before_its_copy_is_deleted():
    cluster = VolumeCluster.running(database("data", "wal"))
    cluster.move("switching")
    cluster.do(CancelMove, volume=DATA, move="m1")
    cluster.do(ReportCleanup, leftover=f"m1/uninstall/{DATA}@{B}")
    assert wanted_jobs(cluster.state, B) == [
        Job(JobKind.CLEAN_UP, f"m1/uninstall/{WAL}@{B}", "m1"),
        Job(JobKind.CLEAN_UP, f"m1/delete-copy/{DATA}@{B}", "m1"),
    ]
    assert len(pending_cleanups(cluster.state, B, (WAL,))) == 2


def test_promotion_replaces_the_refresh_in_the_same_directory_and_waits_for_cleanups():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    assert wanted_jobs(cluster.state, B) == [Job(JobKind.REFRESH, "s1", "s1")]
    cluster.begin_promotion()
    assert (wanted_jobs(cluster.state, A), wanted_jobs(cluster.state, B)) == ([], [Job(JobKind.PROMOTE, "p1", "s1")])
    cluster.do(CancelMove, volume=DATA, move="p1")
    assert kinds(cluster, B) == [["clean up"]]
    cluster.begin_promotion("p2")
    assert kinds(cluster, B) == [["clean up"]]
    cluster.clean_up()
    assert kinds(cluster, B) == [["promote"]]


def test_former_owner_refreshes_its_standby_only_once_its_old_data_is_out_of_the_way():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    cluster.move("starting")
    assert kinds(cluster, A) == [[]]
    cluster.do(FinishMove, move="m1", is_proven=False)
    assert kinds(cluster, A) == [["clean up"]]
    cluster.clean_up()
    assert kinds(cluster, A) == [["refresh"]]


@pytest.mark.parametrize(("with_volumes", "expected"), [(True, ["drain"]), (False, [])])
def test_only_a_drain_with_volumes_is_a_job(with_volumes, expected):
    cluster = VolumeCluster.running()
    cluster.do(DrainNode, node=A, with_volumes=with_volumes)
    assert kinds(cluster, A, B, "n-removed") == [expected, [], []]
