"""Share the relay's connections fairly between services. No I/O."""

from collections import Counter
from typing import Final

from orca.model.ids import NodeId, ServiceId

PER_PEER: Final = 900
"""Below the streams that the mesh allows per peer, which the ingress and the API need as well."""
LOCAL: Final = 4096
HEADROOM: Final = 8
"""A service may hold this many times the connections that are still free, so it always leaves some for the others."""


class RelayLimits:
    """Counts the relayed connections from node `own` to each node and service."""

    def __init__(self, own: NodeId) -> None:
        self._own = own
        self._by_node: Counter[NodeId] = Counter()
        self._by_service: Counter[tuple[NodeId, ServiceId]] = Counter()

    def acquire(self, node: NodeId, service: ServiceId) -> bool:
        """Count a connection and return True, or return False if the service has used up its share."""
        free = (LOCAL if node == self._own else PER_PEER) - self._by_node[node]
        if self._by_service[node, service] >= free * HEADROOM:
            return False
        self._by_node[node] += 1
        self._by_service[node, service] += 1
        return True

    def release(self, node: NodeId, service: ServiceId) -> None:
        """Stop counting a connection."""
        self._by_node -= Counter([node])
        self._by_service -= Counter([(node, service)])
