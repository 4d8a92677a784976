"""A cluster node as seen by gossip. No I/O."""

import msgspec

from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState

_ALIVE = frozenset({MemberState.ALIVE, MemberState.SUSPECT, MemberState.LEAVING})


class GossipNode(msgspec.Struct, frozen=True, kw_only=True):
    """The last known gossip state of a node."""

    node: NodeId
    name: str
    zone: str
    state: MemberState
    state_age_s: float

    @property
    def is_alive(self) -> bool:
        """Whether the node is considered alive."""
        return self.state in _ALIVE
