"""Probe the peers through the tunnel."""

from collections.abc import Callable, Collection, Mapping
from typing import Final

import trio

from node.network.tunnel.icmp_echo import EchoSocket
from node.network.tunnel.probe_schedule import Reachability
from orca.model.ids import NodeId

BATCH_S: Final = 0.02
"""Lets responses accumulate, so that hundreds of peers do not cause hundreds of wake-ups."""
FULL_SIZE_TRIES: Final = 4
FULL_SIZE_WAIT_S: Final = 0.5


class Prober:
    """Calls `changed` when `reachable` changes, and `vanished` when `interface` disappears."""

    def __init__(self, interface: str, changed: Callable[[], None], vanished: Callable[[], None]) -> None:
        self._interface = interface
        self._changed = changed
        self._vanished = vanished
        self._nodes: Mapping[str, NodeId] = {}
        self._reachability = Reachability()
        self._waiting = trio.CancelScope()
        self.has_peers = trio.Event()
        self.reachable: frozenset[NodeId] = frozenset()

    def watch(self, nodes: Mapping[str, NodeId], *, are_reachable: bool = False) -> None:
        """Probe `nodes`, which are keyed by tunnel address. With `are_reachable`, assume so until probes fail."""
        self._nodes = nodes
        self._reachability.watch(nodes)
        if are_reachable:
            self._reachability.responded(nodes, trio.current_time())
        if nodes:
            self.has_peers.set()
        self._waiting.cancel()
        self._publish()

    async def run(self) -> None:
        """Probe until cancelled."""
        await self.has_peers.wait()
        with EchoSocket(self._interface) as echo:
            existed = True
            while True:
                now = trio.current_time()
                self._reachability.responded(echo.responders(), now)
                if due := self._reachability.take_due(now):
                    exists = echo.probe(due)
                    if existed and not exists:
                        self._vanished()
                    existed = exists
                self._publish()
                with trio.CancelScope(deadline=self._reachability.deadline()) as self._waiting:
                    await trio.lowlevel.wait_readable(echo)
                    await trio.sleep(BATCH_S)

    async def failing_at(self, packet_bytes: int, nodes: Collection[NodeId]) -> set[NodeId]:
        """Return those of `nodes` that do not respond to packets of this size."""
        silent = {address for address, node in self._nodes.items() if node in nodes}
        watched = self._nodes
        with EchoSocket(self._interface, packet_bytes) as echo:
            for _ in range(FULL_SIZE_TRIES):
                echo.probe(silent)
                with trio.move_on_after(FULL_SIZE_WAIT_S):
                    while silent:
                        await trio.lowlevel.wait_readable(echo)
                        silent.difference_update(echo.responders())
        return {watched[address] for address in silent}

    def _publish(self) -> None:
        reachable = frozenset(self._nodes[address] for address in self._reachability.responding)
        if reachable != self.reachable:
            self.reachable = reachable
            self._changed()
