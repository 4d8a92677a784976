"""Only admitted cluster members may become voters."""

from typing import Any

from consensus.log_store_interface import Membership
from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import Peer, SubgroupConfig, next_change
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_candidates import make_peers
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState
from orca.model.units import WallMs

ONE, TWO, THREE = NodeId("n-1"), NodeId("n-2"), NodeId("n-3")


def record(node: NodeId, role: NodeRole = NodeRole.MEMBER) -> NodeRecord:
    return NodeRecord(id=node, name=str(node), admitted_at_ms=WallMs(0), role=role)


def sight(node: NodeId) -> GossipNode:
    return GossipNode(node=node, name=str(node), zone="", state=MemberState.ALIVE, state_age_s=100.0)


def peers(*records: NodeRecord, **more: Any) -> dict[NodeId, Peer]:
    made = make_peers(
        {one.id: one for one in records},
        {node: sight(node) for node in (ONE, TWO, THREE)},
        more.pop("membership", Membership(voters=(ONE,))),
        {},
        own=ONE,
        unseen_for_s=0.0,
        loads={},
        learner_for_s={},
        **more,
    )
    return {one.node: one for one in made}


def test_node_seen_only_by_gossip_is_not_a_peer() -> None:
    assert set(peers(record(ONE), record(TWO))) == {ONE, TWO}


def test_worker_is_never_asked_to_vote() -> None:
    found = peers(record(ONE), record(TWO, NodeRole.WORKER), record(THREE, NodeRole.WORKER))
    assert [found[node].may_vote for node in (ONE, TWO, THREE)] == [True, False, False]
    assert next_change(list(found.values()), ONE, SubgroupConfig(wanted=3)) is None


def test_removed_or_excused_voter_is_demoted() -> None:
    membership = Membership(voters=(ONE, TWO, THREE))
    removed = peers(record(ONE), record(TWO), membership=membership)
    assert removed[THREE].is_leaving
    excused = peers(record(ONE), record(TWO), record(THREE), membership=membership, excused={TWO})
    assert excused[TWO].is_leaving
    assert not excused[THREE].is_leaving
