"""Failure detection for nodes that use a sidecar Serf agent. No I/O.

The agent only proves its own liveness: the node can crash or hang while the agent keeps running. So such a node sends a
heartbeat to every other node over the mesh each `HEARTBEAT_S`, and is considered failed after `SILENT_S` without one.
That costs n small frames per node and interval, so nodes with embedded gossip rely on its probes instead.
"""

from typing import Final

from orca.model.ids import NodeId
from orca.model.units import Instant

HEARTBEAT_S: Final = 2.0
SILENT_S: Final = 8.0
"""Four heartbeats; about as long as Serf's `lan` profile takes to detect a dead agent."""
STALL_S: Final = 3 * HEARTBEAT_S
"""A longer gap between checks means that this node was stalled, so it cannot blame its peers."""


class HeartbeatTracker:
    """Tracks the last heartbeat of each node that uses a sidecar agent."""

    def __init__(self, now: Instant) -> None:
        self._heard: dict[NodeId, Instant] = {}
        self._silent: dict[NodeId, Instant] = {}
        self._looked_at = now

    def __bool__(self) -> bool:
        """Return whether any node is tracked."""
        return bool(self._heard)

    def expect(self, node: NodeId, now: Instant) -> None:
        """Start tracking a node whose agent is alive."""
        self._heard.setdefault(node, now)

    def forget(self, node: NodeId) -> None:
        """Stop tracking a node whose agent has left or failed."""
        self._heard.pop(node, None)
        self._silent.pop(node, None)

    def record(self, node: NodeId, now: Instant) -> bool:
        """Record a frame from `node`. Return whether it had timed out."""
        if node not in self._heard:
            return False
        self._heard[node] = now
        return self._silent.pop(node, None) is not None

    def silent_since(self, node: NodeId) -> Instant | None:
        """Return when a timed-out node was last heard from; None for any other node."""
        return self._silent.get(node)

    def heard_at(self, node: NodeId) -> Instant | None:
        """Return when the node was last heard from, or when tracking started."""
        return self._heard.get(node)

    def check_timeouts(self, now: Instant) -> list[NodeId]:
        """Return the nodes that have just timed out. Call every `HEARTBEAT_S`."""
        if now - self._looked_at > STALL_S:
            self._heard = dict.fromkeys(self._heard, now)
        self._looked_at = now
        silent = [
            node for node, heard_at in self._heard.items() if now - heard_at > SILENT_S and node not in self._silent
        ]
        self._silent |= {node: self._heard[node] for node in silent}
        return silent
