"""Check this node's links as `link_health` decides, and publish those that have failed."""

from collections.abc import Callable, Collection
from typing import Final

import trio

from node.cluster.membership.link_health import CHECK_TIMEOUT_S, SILENT_S, SLOW_ROUND_TRIP_S, LinkHealth
from node.core.clock.polling import sleep_until_poll
from node.core.state.observed_state import ObservedTable
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from orca.model.ids import NodeId

INTERVAL_S: Final = 2.0
_PAYLOAD: Final = bytes(16 * 1024)
"""It fills a packet even on a link with jumbo frames."""


class LinkChecks:
    """Both sides of the check. `report` receives the peers whose links have failed."""

    def __init__(
        self,
        mesh: Mesh,
        observed: ObservedTable,
        report: Callable[[tuple[NodeId, ...]], None],
    ) -> None:
        self._mesh = mesh
        self._observed = observed
        self._report = report
        self._health = LinkHealth(mesh.node)
        self.lossy_tunnels: Callable[[], Collection[NodeId]] = tuple
        """Returns the peers whose tunnel drops large packets. A quiet mesh sends none, and would not notice."""

    def cut_off_s(self) -> float:
        """Return for how long this node's links to most of the cluster have failed; 0 if they have not."""
        return self._health.cut_off_s(len(self._observed.nodes), trio.current_time())

    async def serve(self, _peer: NodeId, frames: FrameStream) -> None:
        """Respond to a peer's check."""
        with trio.move_on_after(CHECK_TIMEOUT_S):
            await frames.receive()
            await frames.send((_PAYLOAD,))

    async def run(self) -> None:
        """Check until cancelled."""
        health = self._health
        while True:
            await sleep_until_poll(INTERVAL_S)
            before = health.failed
            due = health.due(self._observed.nodes, self._doubts(), trio.current_time())
            passed = await ask_all(due, self._check, CHECK_TIMEOUT_S) if due else {}
            health.record(due, frozenset(passed), trio.current_time())
            if health.failed != before:
                self._report(health.failed)

    def _doubts(self) -> dict[NodeId, float]:
        doubts = dict.fromkeys(self.lossy_tunnels(), SILENT_S)
        for peer in self._mesh.peers():
            if peer.silent_s >= SILENT_S:
                doubts[peer.node] = SILENT_S
            elif (peer.last_error and not peer.is_connected) or (peer.round_trip_s or 0) >= SLOW_ROUND_TRIP_S:
                doubts.setdefault(peer.node, 0.0)
        return doubts

    async def _check(self, peer: NodeId) -> bytes:
        return await exchange(self._mesh, peer, Purpose.LINK_CHECK, _PAYLOAD, CHECK_TIMEOUT_S)
