"""Decide which of this node's links to check, and which have failed. No I/O; shared with the simulator.

Gossip needs only small datagrams, and passes them around a broken link. So a peer can be alive although no data reaches
it in time: large packets are dropped, one direction is blocked, a certificate is rejected, or its host is starved. A
*check* sends data both ways over the mesh, and does not ask why that fails. Only a doubtful link is checked, so a
healthy cluster sends none.

Gossip loses and finds a starved peer every few seconds, so a link's failure outlasts a short absence. But the absence
itself never counts as the beginning of one, or every node that returns from a partition would be sick.
"""

import math
from collections.abc import Mapping
from typing import Final

from node.core.state.sick_nodes import LINK_FAILED_S, UNSTEADY_S
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts

CHECK_TIMEOUT_S: Final = 3.0
"""A check takes a few round trips. A peer that needs longer would keep clients waiting as well."""
SILENT_S: Final = LINK_FAILED_S - CHECK_TIMEOUT_S
"""A connection is in doubt after this silence. The mesh pings an idle one sooner."""
SLOW_ROUND_TRIP_S: Final = 0.4
"""So is one whose pings take this long on average."""
TRUSTED_S: Final = 10.0
"""The pause after a link has been found to work."""


class LinkHealth:
    """The results of the checks that `node` makes."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._failing_since: dict[NodeId, float] = {}
        self._passed_at: dict[NodeId, float] = {}
        self._recovering: set[NodeId] = set()
        """The failing peers that have passed their last check. A starved one does that now and then."""
        self._seen_at: dict[NodeId, float] = {}
        self._alive_since: dict[NodeId, float] = {}
        self.failed: tuple[NodeId, ...] = ()
        """The peers to report."""

    def due(self, alive: Mapping[NodeId, NodeFacts], doubts: Mapping[NodeId, float], now: float) -> dict[NodeId, float]:
        """Return the peers to check now, each with the time since which its link may have failed.

        `doubts` has the seconds for which this node has had trouble with a peer.
        """
        # A peer that has just returned is checked, because it may have been lost for being slow.
        doubts = dict.fromkeys(self._follow_membership(alive, now), 0.0) | dict(doubts)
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
                due[peer] = max(now - doubts[peer], self._alive_since[peer])
        return due

    def _follow_membership(self, alive: Mapping[NodeId, NodeFacts], now: float) -> list[NodeId]:
        """Note which peers are alive, and forget those that are long gone. Return the ones that have returned."""
        returned = [peer for peer in alive if peer in self._seen_at and peer not in self._alive_since]
        first_seen_at = now if self._seen_at else -math.inf
        self._alive_since = {peer: self._alive_since.get(peer, first_seen_at) for peer in alive}
        self._seen_at.update(dict.fromkeys(alive, now))

        for peer, seen_at in list(self._seen_at.items()):
            if now - seen_at > UNSTEADY_S:
                del self._seen_at[peer]
                self._forget_failure(peer)
        return returned

    def record(self, checked: Mapping[NodeId, float], passed: frozenset[NodeId], now: float) -> None:
        """Take in which of the checks from `due` have `passed`."""
        for peer, since in checked.items():
            if peer not in passed:
                self._failing_since[peer] = since
                self._recovering.discard(peer)
                if now - since >= LINK_FAILED_S:
                    self.failed = tuple(sorted({*self.failed, peer}))
            elif peer in self._failing_since and peer not in self._recovering:
                self._recovering.add(peer)
            else:
                self._passed_at[peer] = now
                self._forget_failure(peer)

    def _forget_failure(self, peer: NodeId) -> None:
        self._failing_since.pop(peer, None)
        self._recovering.discard(peer)
        self.failed = tuple(other for other in self.failed if other != peer)

    def cut_off_s(self, node_count: int, now: float) -> float:
        """Return for how long this node's links to most of the cluster have failed; 0 if they have not."""
        failing_since = [
            since
            for peer, since in self._failing_since.items()
            if peer in self._alive_since and peer not in self._recovering
        ]
        if 2 * len(failing_since) <= node_count:
            return 0.0
        return now - max(failing_since)
