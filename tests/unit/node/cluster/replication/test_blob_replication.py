"""A deploy goes ahead only once a second node has its blobs, or no such node can exist."""

import pytest
import trio

from node.cluster.replication.blob_holders import held_blobs, ranked_holders
from node.cluster.replication.blob_replication import BlobReplication
from orca.errors import NotAvailableError, StoreFullError
from orca.model.spec.service import FileSpec, MountKind, MountSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.latest_schema import Upgraded

NODES = ["n-a", "n-b", "n-c", "n-d"]


def spec(version):
    bundle = MountSpec(target="/etc/app", kind=MountKind.BIND, source="/conf", content=f"bundle-{version}")
    return make_spec(files=(FileSpec(target="/f", content=f"file-{version}"),), mounts=(bundle,))


def four_nodes():
    cluster = Upgraded(nodes=tuple(map(make_node, "abcd")))
    cluster.upgrade()
    return cluster


class Peers:
    """Each node that is asked behaves as the next of `behaviors` says."""

    def __init__(self, *behaviors):
        self.behaviors, self.kept = list(behaviors), []

    async def ask_to_keep(self, node, digests):
        match self.behaviors.pop(0):
            case "full":
                raise StoreFullError("no disk space")
            case "hung":
                await trio.sleep_forever()
        self.kept += digests


async def secure(cluster, peers, others=NODES[1:]):
    return await BlobReplication("n-a", lambda: cluster.state, peers, lambda: others).secure([spec(1)])


async def test_deploy_passes_over_full_and_hung_nodes(autojump_clock):
    peers = Peers("full", "hung", "well")
    assert await secure(four_nodes(), peers) == ()
    assert peers.kept == ["file-1", "bundle-1"]


async def test_deploy_fails_if_no_live_node_takes_a_copy(autojump_clock):
    with pytest.raises(NotAvailableError, match="no disk space"):
        await secure(four_nodes(), Peers("full", "hung", "full"))


async def test_deploy_warns_if_the_other_nodes_are_down():
    assert await secure(four_nodes(), Peers(), others=[])


def test_two_live_nodes_hold_the_blobs_of_every_retained_revision():
    cluster = four_nodes()
    cluster.deploy(spec(1))
    cluster.deploy(spec(2))
    lost = ranked_holders(cluster.state, NODES, "default")[0]
    for alive in (NODES, [one for one in NODES if one != lost]):
        held = [blobs for node in alive if (blobs := held_blobs(cluster.state, alive, node))]
        assert held == [["file-2", "bundle-2", "file-1", "bundle-1"]] * 2
