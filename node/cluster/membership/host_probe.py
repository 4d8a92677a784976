"""Tell a stopped daemon from a failed host, whose containers are gone too.

Gossip reports both as a failed node. But the kernel of a running host still accepts or refuses a connection to the mesh
port, so the scheduler knows that its containers still run; see `consensus.scheduler.placement.relocation_policy`.
"""

from collections.abc import Callable, Collection
from typing import Final

import trio

from consensus.scheduler.placement.relocation_policy import RESTART_GRACE_MS, UNHEARD_MS
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh.driver import MeshAddress
from orca.model.ids import NodeId
from orca.model.units import WallMs

INTERVAL_S: Final = 0.5
LATE_INTERVAL_S: Final = 2.0
"""Once the time for a restart of the daemon has passed."""
LATE_ATTEMPTS: Final = 3
"""An outage can last for days, and one lost probe in that time must not start a second scheduler."""
TIMEOUT_S: Final = 2.5
"""Long enough to resend a lost SYN."""


async def probe_absent_hosts(
    observed: WatchedObservedTable,
    peers: Callable[[], Collection[NodeId]],
    address_of: Callable[[NodeId], MeshAddress | None],
    changed: Callable[[], None],
) -> None:
    """Probe the host of each of the `peers` that is absent, until that returns or its host is silent.

    `changed` is called when a host is no longer known to be up.
    """

    async def follow(node: NodeId, departed_at_ms: WallMs | None) -> None:
        hurries_until = trio.current_time() + (0 if departed_at_ms is None else RESTART_GRACE_MS / 1000)
        while True:
            is_early = trio.current_time() < hurries_until
            address = address_of(node) if node in peers() else None
            is_up = address is not None and await _responds(address, attempts=1 if is_early else LATE_ATTEMPTS)
            if node in observed.nodes or observed.departed.get(node) != departed_at_ms:
                return
            observed.set_host_up(node, is_up=is_up)
            if not is_up:
                changed()
                return
            if is_early:
                observed.host_responded(node)
            await trio.sleep(INTERVAL_S if is_early else LATE_INTERVAL_S)

    async def follow_unheard() -> None:
        """A node that was down before this daemon started never departs."""
        await trio.sleep(UNHEARD_MS / 2000)
        for node in peers():
            if node not in observed.nodes and node not in observed.departed:
                nursery.start_soon(follow, node, None)

    followed: dict[NodeId, WallMs] = {}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow_unheard)
        while True:
            for node, departed_at_ms in observed.departed.items() - followed.items():
                nursery.start_soon(follow, node, departed_at_ms)
            followed = dict(observed.departed)
            await observed.wait_change(observed.changes)


async def _responds(address: MeshAddress, attempts: int) -> bool:
    for attempt in range(attempts):
        if attempt:
            await trio.sleep(INTERVAL_S)
        if await is_host_up(address):
            return True
    return False


async def is_host_up(address: MeshAddress) -> bool:
    """Return whether a connection to `address` is accepted or refused, as opposed to unanswered."""
    with trio.move_on_after(TIMEOUT_S):
        try:
            stream = await trio.open_tcp_stream(address.host, address.port)
        except OSError as error:
            causes = error.__cause__
            return isinstance(causes, BaseExceptionGroup) and causes.subgroup(ConnectionRefusedError) is not None
        stream.socket.close()
        return True
    return False
