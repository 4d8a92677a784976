"""Select the gossip members that are nodes of one cluster. Never blocks."""

from collections.abc import Iterable

from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.membership.tags import CLUSTER_TAG
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberView


def cluster_nodes(members: Iterable[MemberView], cluster: str) -> dict[NodeId, GossipNode]:
    """Return the nodes of `cluster`. If a node appears as two members, prefer the live one."""
    found: dict[NodeId, GossipNode] = {}
    for member in members:
        if member.id is None or member.tags.get(CLUSTER_TAG) != cluster:
            continue
        sighting = GossipNode(
            node=member.id,
            name=member.name,
            zone=member.zone,
            state=member.state,
            state_age_s=member.state_age_ms / 1000,
        )
        known = found.get(member.id)
        if known is None or not known.is_alive:
            found[member.id] = sighting
    return found
