"""The scheduler's view of a node: its self-reported facts combined with operator settings."""

from collections.abc import Mapping
from typing import Final

import msgspec

from consensus.state.records.nodes import NodeRecord
from orca.model.ids import NodeId
from orca.model.nodes.facts import WITNESS_REFUSAL, NodeAvailability, NodeFacts

NODE_REPLICAS_MAX: Final = 2500
"""2,000 replicas, and room to update them. Gossip must carry the status of each, and of those that have ended."""


class NodeSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A live node. `labels` are those from its configuration, overridden by those that operators set.

    `machines` has the kernel's name for the architecture of each known node. All snapshots of a cluster share it.
    """

    facts: NodeFacts
    record: NodeRecord | None
    labels: dict[str, str]
    machines: Mapping[NodeId, str] = {}

    @property
    def id(self) -> NodeId:
        """The node's ID."""
        return self.facts.id

    @property
    def availability(self) -> NodeAvailability:
        """The availability set by an operator."""
        return NodeAvailability.ACTIVE if self.record is None else self.record.availability

    @property
    def is_witness(self) -> bool:
        """Whether the node only votes. While its role changes, either its facts or its record says so first."""
        return self.facts.is_witness or (self.record is not None and self.record.is_witness)

    @property
    def is_draining(self) -> bool:
        """Whether the node is being drained."""
        return self.availability is NodeAvailability.DRAINING

    @property
    def ineligible_reason(self) -> str:
        """The reason an operator made the node ineligible for new work; empty if it is eligible."""
        if self.is_witness:
            return WITNESS_REFUSAL
        if self.record is None or self.availability is NodeAvailability.ACTIVE:
            return ""
        reason = "" if self.record.drain is None else self.record.drain.reason
        return ("is drained" if self.is_draining else "is cordoned") + (f" ({reason})" if reason else "")


def snapshot_node(
    facts: NodeFacts, record: NodeRecord | None, machines: Mapping[NodeId, str] | None = None
) -> NodeSnapshot:
    """Combine a node's `facts` with its cluster `record`."""
    set_here = {} if record is None else record.labels
    labels = {**facts.labels, **set_here} if set_here else facts.labels
    return NodeSnapshot(facts=facts, record=record, labels=labels, machines=machines or {})


def snapshot_nodes(nodes: Mapping[NodeId, NodeFacts], records: Mapping[NodeId, NodeRecord]) -> list[NodeSnapshot]:
    """Return all live nodes, sorted by ID."""
    machines = {node: facts.architecture for node, facts in nodes.items()}
    return [snapshot_node(nodes[node], records.get(node), machines) for node in sorted(nodes)]
