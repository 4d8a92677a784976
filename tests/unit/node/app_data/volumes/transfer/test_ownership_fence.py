"""A node starts no replica on a volume that may have been taken from it."""

import pytest

from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from node.core.services.permit import Permit
from orca.model.spec.service import PlacementSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.volume_cluster import A, VolumeCluster, database

ON_A = PlacementSpec(node="a")


def promoting(cluster):
    cluster.set_standby()
    cluster.begin_promotion()


SITUATIONS = {
    "plain": lambda _: None,
    "copying": lambda cluster: cluster.move("copying"),
    "switching": lambda cluster: cluster.move("switching"),
    "standby": lambda cluster: cluster.set_standby(is_refreshed=False),
    "promoting": promoting,
}


@pytest.mark.parametrize(
    ("situation", "is_behind", "before", "after"),
    [
        ("plain", False, [], []),
        ("plain", True, ["other", "web"], []),
        ("copying", False, [], []),
        ("switching", False, ["web"], []),
        ("standby", False, ["web"], []),
        ("promoting", False, ["web"], ["web"]),
    ],
)
def test_replicas_held_before_and_after_the_state_is_confirmed(situation, is_behind, before, after):
    cluster = VolumeCluster.running(
        database(), database("wal", name="other", placement=ON_A), make_spec("stateless", placement=ON_A)
    )
    SITUATIONS[situation](cluster)
    state = cluster.state
    fence = OwnershipFence(A, state.revision + is_behind)
    for expected in (before, after):
        permits = fence.restrict(state, {})
        assert sorted(state.spec_of(state.allocations[one]).name for one in permits) == expected
        assert all(one.must_wait and one.why and not one.is_over for one in permits.values())
        fence.is_confirmed = True


def test_node_that_never_served_a_transfer_is_fenced_by_a_standby_after_a_move():
    cluster = VolumeCluster.running()
    cluster.set_standby(target="n-c")
    cluster.move("done")
    assert list(OwnershipFence("n-b", 0).restrict(cluster.state, {})) == [cluster.copies()[0].id]


def test_lease_and_revocation_are_kept():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    fence, name = OwnershipFence(A, 1), cluster.copies()[0].id
    held = fence.restrict(cluster.state, {name: Permit(fence=7)})[name]
    assert (held.fence, held.must_wait) == (7, True)
    revoked = {name: Permit(is_over=True, why="isolated")}
    assert fence.restrict(cluster.state, revoked) == revoked
