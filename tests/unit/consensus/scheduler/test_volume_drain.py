"""A drain with volumes moves one group at a time, and says why the others remain."""

import pytest

from consensus.scheduler.moves.volume_drain import next_drain_move, volumes_left
from consensus.state.commands import ConfirmVolume, DrainNode, ReportMissingVolume, UndrainNode
from consensus.state.commands.volume_transfers import BeginSwitch, FailMove, FinishMove
from orca.model.spec.connectivity import following, with_network, with_options
from orca.model.spec.service import PlacementSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes
from tests.unit.consensus.volume_cluster import DATA, WAL, A, B, C, VolumeCluster, database


def draining(*specs):
    cluster = VolumeCluster.running(*specs)
    cluster.order(DrainNode, node=A, with_volumes=True)
    return cluster


def next_move(cluster):
    return next_drain_move(cluster.situation(), A)


def left(cluster):
    return [(one.volume, one.reason, one.is_stuck) for one in volumes_left(cluster.situation(), A)]


def test_groups_move_one_at_a_time_until_their_replicas_are_healthy():
    cluster = VolumeCluster.running(database(), database("wal", name="other", placement=PlacementSpec(node="a")))
    cluster.deploy(database("wal", name="other"))
    cluster.order(DrainNode, node=A, with_volumes=True)
    assert next_move(cluster) == (DATA, B)
    cluster.move("copying")
    assert next_move(cluster) is None
    assert left(cluster) == [(DATA, "copying to b", False), (WAL, "waiting for its turn", False)]
    cluster.do(BeginSwitch, move="m1")
    cluster.settle()
    cluster.switch()
    cluster.settle()
    assert next_move(cluster) == (WAL, B)
    cluster.move("done", name="m2", volume=WAL, target=C)
    assert left(cluster) == [(DATA, "starting on b", False)]
    cluster.do(FinishMove, move="m1", is_proven=True)
    assert (next_move(cluster), left(cluster)) == (None, [])


@pytest.mark.parametrize("skew_ms", [0, -60_000, 60_000])
def test_failed_move_is_retried_only_by_the_next_drain_whatever_the_clock_of_the_target(skew_ms):
    cluster = draining()
    cluster.move("copying")
    cluster.apply(FailMove(at_ms=cluster.at_ms + skew_ms, move="m1", failure="no space"))
    assert (next_move(cluster), left(cluster)) == (None, [(DATA, "the move to b failed: no space", True)])
    cluster.at_ms += 1
    cluster.order(UndrainNode, node=A)
    cluster.order(DrainNode, node=A, with_volumes=True)
    assert next_move(cluster) == (DATA, B)


def test_group_that_fits_nowhere_does_not_hold_up_the_next():
    cluster = VolumeCluster.running(database("wal", name="other"), database(placement=PlacementSpec(node="a")))
    cluster.order(DrainNode, node=A, with_volumes=True)
    assert next_move(cluster) == (WAL, B)
    volume, reason, is_stuck = left(cluster)[0]
    assert (volume, is_stuck) == (DATA, True)
    assert "web.1 cannot run on b" in reason


def test_unreachable_node_moves_nothing():
    cluster = draining()
    cluster.lose("a")
    assert (next_move(cluster), left(cluster)) == (None, [(DATA, "a is unreachable", True)])


def test_lost_volume_is_not_waited_for():
    cluster = draining()
    cluster.do(ConfirmVolume, volume=DATA, node=A, fingerprint="f")
    cluster.do(ReportMissingVolume, volume=DATA, allocation=cluster.copies()[0].id)
    assert (next_move(cluster), left(cluster)) == (None, [])


def test_owner_of_a_namespace_follows_the_data_of_its_guest():
    cluster = draining(make_spec("vpn"), following(with_network(database(networks=()), mode="service:vpn")))
    assert (cluster.where("vpn"), next_move(cluster)) == ([A], (DATA, B))
    cluster.move("done")
    assert {one.node for one in cluster.state.allocations.values()} == {B}
    assert len(cluster.state.allocations) == 2


def test_data_stays_with_the_device_of_its_service():
    cluster = ThreeNodes.running()
    cluster.deploy(with_options(database(), devices=("/dev/ttyUSB0",)), node=A)
    cluster.order(DrainNode, node=A, with_volumes=True)
    ((_, reason, is_stuck),) = left(cluster)
    assert is_stuck
    assert "/dev/ttyUSB0" in reason
