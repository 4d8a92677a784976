"""A volume is restored only where, and when, that replaces nothing else."""

import pytest

from node.app_data.backups.restore_target import check_pooled_target, restore_target
from orca.errors import ConflictError
from orca.model.updates.progress import UpdatePhase
from tests.support.node.update_world import UpdateWorld, version
from tests.unit.consensus.scheduler.test_volume_sharing import split_cluster
from tests.unit.consensus.volume_cluster import DATA, A, B, C


def test_node_must_be_named_if_one_copy_is_lost_and_another_is_intact():
    cluster = split_cluster()
    cluster.remove_node(B)
    record = cluster.state.volumes[DATA]
    with pytest.raises(ConflictError, match="intact on another"):
        restore_target(cluster.state, record, None, A)
    assert restore_target(cluster.state, record, "c", A) == C


def test_pooled_volume_is_restored_on_its_owner_whichever_node_is_asked():
    world = UpdateWorld.running(version(1))
    group = world.group
    assert restore_target(world.state, world.state.volumes["shop/data"], None, group.standbys[0]) == group.owner


def test_pooled_volume_is_not_restored_behind_the_gate_of_an_update():
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2))
    world.go_to(UpdatePhase.APPLYING)
    with pytest.raises(ConflictError, match="is being updated"):
        check_pooled_target(world.state, "shop/data", world.group.owner, "inode=1")
