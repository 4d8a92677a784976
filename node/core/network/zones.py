"""The availability zone of a node. No I/O."""

from collections.abc import Mapping
from typing import Final

from consensus.state.cluster import ClusterState
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts

ZONE: Final = "zone"


def zone_of(state: ClusterState, alive: Mapping[NodeId, NodeFacts] | None, node: NodeId) -> str:
    """Return a node's `zone` label: the one set by an operator, else the configured one, else empty."""
    record, facts = state.nodes.get(node), None if alive is None else alive.get(node)
    own = "" if facts is None else facts.labels.get(ZONE, "")
    return own if record is None else record.labels.get(ZONE, own)
