"""Find the addresses of the host names in `ingress.unheld_calls`. A call to an address that is missing is just held."""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.core.clock.polling import sleep_until_poll
from node.network.packet_hold.policy import exempt_names
from orca.model.ids import AllocationId, NodeId, ServiceId

type ResolveInCluster = Callable[[AllocationId, str], list[str] | None]
"""Returns what a name in the cluster means to a replica; None for any other name."""

REFRESH_S: Final = 15.0
LOOKUP_S: Final = 5.0
CHECK_S: Final = 1.0


class ExemptNames:
    """Keeps `addresses` up to date for the replicas of node `own`, and calls `on_change`."""

    def __init__(
        self, own: NodeId, state: Callable[[], ClusterState], resolve: ResolveInCluster, on_change: Callable[[], None]
    ) -> None:
        self._own = own
        self._state = state
        self._resolve = resolve
        self._on_change = on_change
        self.addresses: dict[tuple[ServiceId, str], list[str]] = {}

    async def run(self) -> None:
        """Look the names up until cancelled."""
        refresh_at = 0.0
        while True:
            wanted = self._wanted()
            if wanted.keys() != self.addresses.keys() or trio.current_time() >= refresh_at:
                refresh_at = trio.current_time() + REFRESH_S
                before = self.addresses
                self.addresses = {key: before.get(key, []) for key in wanted}
                async with trio.open_nursery() as nursery:
                    for (service, name), caller in wanted.items():
                        nursery.start_soon(self._look_up, service, name, caller)
            await sleep_until_poll(CHECK_S)

    def _wanted(self) -> dict[tuple[ServiceId, str], AllocationId]:
        state = self._state()
        wanted: dict[tuple[ServiceId, str], AllocationId] = {}
        for allocation in state.allocation_table.of_node(self._own).values():
            if (record := state.services.get(allocation.service)) is not None:
                wanted |= {(record.id, name): allocation.id for name in exempt_names(record.spec)}
        return wanted

    async def _look_up(self, service: ServiceId, name: str, caller: AllocationId) -> None:
        found = self._resolve(caller, name)
        if found is None:
            with trio.move_on_after(LOOKUP_S), suppress(OSError):  # the last result stands
                results = await trio.socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
                found = [str(address[0]) for *_, address in results]

        if found is not None and sorted(found) != self.addresses[service, name]:
            self.addresses[service, name] = sorted(found)
            self._on_change()
