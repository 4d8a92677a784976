"""Decide which of this node's links to check, and which have failed. No I/O; shared with the simulator.

Gossip needs only small datagrams, and passes them around a broken link. So a peer can be alive although no data reaches
it: large packets are dropped, one direction is blocked, or a certificate is rejected. A *check* sends data both ways
over the mesh, and does not ask why that fails. Only a doubtful link is checked, so a healthy cluster sends none.
"""

import math
from collections.abc import Mapping
from typing import Final

from node.core.sick_nodes import LINK_FAILED_S
from orca.model.ids import NodeId
from orca.model.node import NodeFacts

CHECK_TIMEOUT_S: Final = 5.0
SILENT_S: Final = LINK_FAILED_S - CHECK_TIMEOUT_S
"""A connection is in doubt after this silence. The mesh pings an idle one sooner."""
TRUSTED_S: Final = 10.0
"""The pause after a check has succeeded."""


class LinkHealth:
    """The results of the checks that `node` makes."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._failing_since: dict[NodeId, float] = {}
        self._passed_at: dict[NodeId, float] = {}
        self.failed: tuple[NodeId, ...] = ()
        """The peers to report."""

    def due(self, alive: Mapping[NodeId, NodeFacts], doubts: Mapping[NodeId, float], now: float) -> dict[NodeId, float]:
        """Return the peers to check now, each with the time since which its link may have failed.

        `doubts` has the seconds for which this node has had trouble with a peer.
        """
        doubts = dict(doubts)
        for node, facts in alive.items():
            # Checking both ends of another node's link shows which of them is at fault. A node that has been given up
            # may list every peer, and must not make them all check each other.
            if facts.failed_links and node != self._node:
                ends = (node, *facts.failed_links) if facts.accepts_work else (node,)
                doubts.update(dict.fromkeys(ends, SILENT_S))

        due = {}
        for peer in alive:
            if peer in self._failing_since:
                due[peer] = self._failing_since[peer]
            elif peer in doubts and peer != self._node and now - self._passed_at.get(peer, -math.inf) >= TRUSTED_S:
                due[peer] = now - doubts[peer]
        return due

    def record(self, checked: Mapping[NodeId, float], passed: frozenset[NodeId], now: float) -> None:
        """Take in which of the checks from `due` have `passed`."""
        self._passed_at.update(dict.fromkeys(passed, now))
        self._failing_since = {peer: since for peer, since in checked.items() if peer not in passed}
        self.failed = tuple(sorted(peer for peer, since in self._failing_since.items() if now - since >= LINK_FAILED_S))

    def cut_off_s(self, node_count: int, now: float) -> float:
        """Return for how long this node's links to most of the cluster have failed; 0 if they have not."""
        if 2 * len(self._failing_since) <= node_count:
            return 0.0
        return now - max(self._failing_since.values())
