"""Have every node confirm that it no longer sends to replicas or subnets that have left the cluster state."""

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
import trio

from consensus.state.cluster import ClusterState
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from node.proxy.routing.cluster_drain import AppliedLog
from orca.model.ids import LogIndex, NodeId

CONFIRM_S: Final = 3.0
_CONFIRMED: Final = b"\x01"


class _Request(msgspec.Struct, frozen=True, kw_only=True):
    """Apply the log up to `after`, and route by nothing older."""

    after: LogIndex


_read_request: Final = reader(msgspec.msgpack.Decoder(_Request), "request to drop stale routes")


class StaleRoutes:
    """Client and server. `drop` makes this node's proxy and kernel follow its state, and returns whether they do."""

    def __init__(
        self,
        mesh: Mesh,
        log: AppliedLog,
        state: Callable[[], ClusterState],
        drop: Callable[[], Awaitable[bool]],
    ) -> None:
        self._mesh = mesh
        self._log = log
        self._state = state
        self._drop = drop

    async def drop_everywhere(self) -> list[str]:
        """Ask all admitted nodes, alive or not. Return the sorted names of those that have not confirmed."""
        request = msgspec.msgpack.encode(_Request(after=self._log.applied_index))
        records, own = tuple(self._state().nodes.values()), self._mesh.node

        async def ask(node: NodeId) -> bool:
            if node == own:
                return await self._drop()
            return await exchange(self._mesh, node, Purpose.STALE_ROUTES, request, CONFIRM_S) == _CONFIRMED

        confirmed = await ask_all([record.id for record in records], ask, CONFIRM_S)
        return sorted(record.name or record.id for record in records if not confirmed.get(record.id))

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Handle one peer's request. Raises PeerProtocolError or RuntimeUnavailableError."""
        request = _read_request(await frames.receive(), peer)
        with trio.move_on_after(CONFIRM_S):
            await self._log.wait_applied(request.after)
            if await self._drop():
                await frames.send((_CONFIRMED,))
