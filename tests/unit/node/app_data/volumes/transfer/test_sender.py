"""The source of a move sends only data that it still has in full, and only to that move's target."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.records.volumes import VolumeLocation
from node.app_data.volumes.transfer.sender import Sender
from orca.errors import ConflictError
from tests.unit.consensus.volume_cluster import DATA, A, B, C, VolumeCluster


@pytest.fixture
def cluster():
    cluster = VolumeCluster.running()
    cluster.move("copying")
    return cluster


def transfer_to(cluster, peer, *, is_being_restored=False):
    context = SimpleNamespace(state=cluster.state, node=A)
    restores = SimpleNamespace(is_incomplete=lambda _project, _volume: is_being_restored)
    return Sender(context, None, None, restores)._transfer("m1", peer)


def test_volume_is_sent_only_to_the_target(cluster):
    assert transfer_to(cluster, B) == cluster.state.volume_moves["m1"]
    with pytest.raises(ConflictError, match="has ended"):
        transfer_to(cluster, C)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"engine_name": "another"}, "is no longer here"),
        ({"locations": (VolumeLocation(node=A, node_name="a", lost_at_ms=1),)}, "is lost"),
    ],
)
def test_volume_that_was_replaced_or_lost_is_not_sent(cluster, changes, reason):
    cluster.state.volumes[DATA] = replace(cluster.state.volumes[DATA], **changes)
    with pytest.raises(ConflictError, match=reason):
        transfer_to(cluster, B)


def test_volume_that_is_half_restored_is_not_sent(cluster):
    with pytest.raises(ConflictError, match="is being restored"):
        transfer_to(cluster, B, is_being_restored=True)
