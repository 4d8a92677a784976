"""Drain a replica on every live node before it stops.

The replica's node sends a request to all others over the mesh. Each acknowledges twice: when it has applied the stop
and removed the target from its route table, and when its last request to the replica has finished. A node that does not
respond in time is skipped, so a dead node cannot keep a replica running. An update skips nobody (`confirm`).
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol

import structlog
import trio

from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from node.proxy.routing.drain_messages import (
    DRAINED,
    NO_REPLICA,
    UNROUTED,
    UNROUTED_S,
    DrainRequest,
    encode_drain_request,
    read_drain_request,
)
from orca.errors import OrcaError
from orca.model.ids import AllocationId, LogIndex, NodeId

_log = structlog.get_logger("orca.proxy")


class AppliedLog(Protocol):
    """The local view of the replicated log."""

    @property
    def applied_index(self) -> LogIndex:
        """The index of the last applied entry."""
        ...

    async def wait_applied(self, index: LogIndex) -> None:
        """Wait until entry `index` is applied."""
        ...


class ClusterDrain:
    """Client and server of the drain protocol.

    `unrouted` waits until a replica has left this node's route table, and `drained` until its requests have finished or
    the given seconds have passed. `others` returns the nodes considered alive; `intent` is the local log.
    """

    def __init__(
        self,
        mesh: Mesh,
        unrouted: Callable[[AllocationId], Awaitable[None]],
        drained: Callable[[AllocationId, float], Awaitable[None]],
        *,
        others: Callable[[], Iterable[NodeId]],
        intent: AppliedLog,
    ) -> None:
        self._mesh = mesh
        self._unrouted = unrouted
        self._drained = drained
        self._others = others
        self._intent = intent

    async def drain_all(self, allocation: AllocationId, timeout_s: float, also: tuple[AllocationId, ...] = ()) -> None:
        """Wait until every other live node has drained `allocation` and `also`, or has timed out."""
        failures = await self.confirm(self._others(), (allocation, *also), timeout_s)
        for node, reason in failures.items():
            _log.warning("peer did not confirm replica drain", peer=node, copy=allocation, reason=reason)

    async def confirm(
        self, nodes: Iterable[NodeId], allocations: Sequence[AllocationId], timeout_s: float
    ) -> dict[NodeId, str]:
        """Ask other `nodes` to catch up and drain `allocations`. Return those that do not confirm it, with reasons."""
        first, *also = allocations or (NO_REPLICA,)
        request = DrainRequest(
            allocation=first, timeout_s=timeout_s, after=self._intent.applied_index, also=tuple(also)
        )
        failures: dict[NodeId, str] = {}
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(self._request_drain, node, request, failures)
        return failures

    async def _request_drain(self, node: NodeId, drain_request: DrainRequest, failures: dict[NodeId, str]) -> None:
        reason = "timed out"
        with trio.move_on_after(UNROUTED_S) as scope:
            try:
                async with self._mesh.connect(node, Purpose.FAREWELL) as frames:
                    await frames.send((encode_drain_request(drain_request),))
                    await frames.receive()
                    scope.deadline += drain_request.more_s
                    await frames.receive()
                    return
            except OrcaError as error:
                reason = error.message
        failures[node] = reason

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Handle one peer's drain request. Raises PeerProtocolError if it is malformed."""
        drain_request = read_drain_request(await frames.receive(), peer)
        with trio.move_on_after(UNROUTED_S) as scope:
            await self._intent.wait_applied(drain_request.after)
            for one in (drain_request.allocation, *drain_request.also):
                await self._unrouted(one)
        if scope.cancelled_caught:
            return  # The peer has timed out too.
        await frames.send((UNROUTED,))
        async with trio.open_nursery() as nursery:
            for one in (drain_request.allocation, *drain_request.also):
                nursery.start_soon(self._drained, one, drain_request.allowed_s)
        await frames.send((DRAINED,))
