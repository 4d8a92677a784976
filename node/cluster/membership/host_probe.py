"""Tell a stopped daemon from a failed host, whose containers are gone too.

Gossip reports both as a failed node. But the kernel of a running host still accepts or refuses a connection to the mesh
port, so the scheduler can give a restarting daemon more time; see `consensus.scheduler.placement.relocation_policy`.
"""

from collections.abc import Callable
from typing import Final

import trio

from consensus.scheduler.placement.relocation_policy import RESTART_GRACE_MS
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh.driver import MeshAddress
from orca.model.ids import NodeId
from orca.model.units import WallMs

INTERVAL_S: Final = 0.5
TIMEOUT_S: Final = 2.5
"""Long enough to resend a lost SYN."""


async def probe_departed_hosts(
    observed: WatchedObservedTable, address_of: Callable[[NodeId], MeshAddress | None]
) -> None:
    """Probe the host of each node that departs, until it returns, its host is silent or its grace period ends."""

    async def follow(node: NodeId, departed_at_ms: WallMs) -> None:
        with trio.move_on_after(RESTART_GRACE_MS / 1000):
            while (address := address_of(node)) is not None and await is_host_up(address):
                if observed.departed.get(node) != departed_at_ms:
                    return
                observed.host_responded(node)
                await trio.sleep(INTERVAL_S)

    followed: dict[NodeId, WallMs] = {}
    async with trio.open_nursery() as nursery:
        while True:
            for node, departed_at_ms in observed.departed.items() - followed.items():
                nursery.start_soon(follow, node, departed_at_ms)
            followed = dict(observed.departed)
            await observed.wait_change(observed.changes)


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
