"""Gossip key distribution over the mesh, including concurrent rotation and removal."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from consensus.state.cluster import ClusterState
from consensus.state.commands import ChangeSettings, RemoveNode
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.membership.keyring import GossipKeyring
from node.cluster.pki.gossip_key_distribution import GossipKeyController
from node.cluster.pki.local_key_store import OwnTrust
from node.cluster.pki.messages import GossipKeys
from node.core.state.proposer import raise_if_rejected
from orca.config import GossipSection
from orca.errors import ConflictError, NotAvailableError
from orca.model.ids import NodeId
from tests.support.consensus.desired_state import Cluster
from tests.support.consensus.state.command_builders import admit, ask, done
from tests.unit.node.cluster.pki.test_local_key_store import store

OLD, NEW = b"o" * 32, b"n" * 32


class Node:
    """All that a keeper works on, in a group that decides at once while it `has_quorum`."""

    def __init__(self, cluster: Cluster, ring: GossipKeyring) -> None:
        self.cluster = cluster
        self.ring = ring
        self.own = OwnTrust(certificate=b"", authorities=(), gossip_key_version=1)
        self.is_leader = True
        self.has_quorum = True
        self.others: list[GossipKeyController] = []
        self.keeper = GossipKeyController(
            ring,
            self,
            self,
            self,
            change_own=self.change_own,
            change_settings=self.change_settings,
            wake=lambda: None,
        )

    @property
    def state(self) -> ClusterState:
        return self.cluster.state

    async def gossip_keys(self, version: int) -> GossipKeys:
        found = [other.offered for other in self.others if other.offered.version >= version]
        if not found:
            raise NotAvailableError("nobody has it")
        return found[0]

    async def change_own(self, *, gossip_key_version: int) -> None:
        self.own = msgspec.structs.replace(self.own, gossip_key_version=gossip_key_version)

    async def change_settings(self, *, version: int, removals: int | None) -> None:
        if not self.has_quorum:
            raise NotAvailableError("no leader")
        more = {} if removals is None else {"gossip_key_removals": removals}
        raise_if_rejected(ask(self.cluster, ChangeSettings, gossip_key_version=version, **more))


@pytest.fixture
def two(tmp_path: Path) -> Iterator[list[Node]]:
    """Two nodes of one cluster, which have `OLD`; the first leads."""
    cluster = Cluster()
    for number in range(3):
        admit(cluster, f"n-{number}")
    with ExitStack() as stack:
        found = []
        for number in range(2):
            path = tmp_path / str(number)
            path.mkdir()
            kept = GossipStore(stack.enter_context(store(path)))
            kept.save_keys_blocking((OLD,))
            ring = GossipKeyring(GossipSection(host="127.0.0.1"), kept)
            ring.load()
            found.append(Node(cluster, ring))
        one, other = found
        one.others, other.others = [other.keeper], [one.keeper]
        other.is_leader = False
        yield found


def remove(node: Node, name: str) -> None:
    done(node.cluster, RemoveNode, node=NodeId(name))


async def test_removal_creates_a_fresh_key_that_the_other_node_fetches(autojump_clock, two: list[Node]) -> None:
    one, other = two
    remove(one, "n-2")
    await one.keeper.rotate_for_removed()
    await one.keeper.rotate_for_removed()
    (key,) = one.ring.keys
    assert key != OLD
    await other.keeper.sync()
    assert other.ring.keys == (key,)
    assert other.own.gossip_key_version == 2


async def test_rotation_reaches_nodes_without_gossip_and_a_later_removal_rekeys(
    autojump_clock,
    two: list[Node],
) -> None:
    one, other = two
    await one.keeper.rotated(NEW, one.keeper.version)
    assert one.ring.keys == (NEW,)
    await other.keeper.sync()
    assert other.ring.keys == (NEW,)
    remove(one, "n-2")
    await one.keeper.rotate_for_removed()
    (key,) = one.ring.keys
    assert key not in (OLD, NEW), "who was removed may know both"


async def test_removal_wins_over_a_concurrent_rotation(autojump_clock, two: list[Node]) -> None:
    one, other = two
    since = other.keeper.version
    remove(one, "n-2")
    await one.keeper.rotate_for_removed()
    with pytest.raises(ConflictError, match="replaced concurrently"):
        await other.keeper.rotated(NEW, since)
    await other.keeper.sync()
    assert other.ring.keys == one.ring.keys
    assert NEW not in other.ring.keys


async def test_rotation_is_committed_as_soon_as_raft_is_available(autojump_clock, two: list[Node]) -> None:
    one, other = two
    one.has_quorum = False
    with pytest.raises(NotAvailableError):
        await one.keeper.rotated(NEW, one.keeper.version)
    assert one.ring.keys == (NEW,)
    one.has_quorum = True
    await one.keeper.sync()
    await other.keeper.sync()
    assert other.ring.keys == (NEW,)


async def test_uncommitted_key_is_not_offered(autojump_clock, two: list[Node]) -> None:
    one, _ = two
    remove(one, "n-2")
    one.has_quorum = False
    with pytest.raises(NotAvailableError):
        await one.keeper.rotate_for_removed()
    assert one.keeper.offered == GossipKeys(keys=(OLD,), version=1)
