"""Lease RPC: the leader serves requests, locally or over the mesh."""

from typing import Final, TypeVar

import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import Outcome
from node.core.request_to_command import raise_if_rejected
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from node.workloads.singletons.lease_claims_and_commands import LeaseCommand, command_of, response_of
from node.workloads.singletons.messages import (
    LeaseGiven,
    LeaseRefused,
    LeaseRequest,
    LeaseResponse,
    LeasesKept,
    encode,
    read_request,
    read_response,
)
from orca.clock_rng_ids import Clock
from orca.errors import (
    NotLeaderError,
    OrcaError,
    PeerProtocolError,
    from_body,
    to_body,
)
from orca.model.ids import NodeId

RESPONSE_TIMEOUT_S: Final = 5.0
T = TypeVar("T", LeaseGiven, LeasesKept)


class LeaseRpc:
    """Lease RPC server and client."""

    def __init__(self, node: NodeId, replica: ReplicaDriver, mesh: Mesh, clock: Clock) -> None:
        self._node = node
        self._replica = replica
        self._mesh = mesh
        self._clock = clock

    async def call(self, question: LeaseRequest, kind: type[T], *, timeout_s: float) -> T:
        """Send a request to the leader. Raises its rejection, NotLeaderError, NodeUnreachableError, TooSlowError."""
        leader = self._replica.leader
        if leader is None:
            raise NotLeaderError("no leader is available to grant a lease")
        with trio.fail_after(timeout_s):
            answer = await self._send(leader, question)
        if isinstance(answer, LeaseRefused):
            raise from_body(answer.error)
        if not isinstance(answer, kind):
            raise PeerProtocolError(f"{leader} sent an unexpected lease response")
        return answer

    async def _send(self, leader: NodeId, question: LeaseRequest) -> LeaseResponse:
        if leader == self._node:
            return await self._handle(self._node, question)
        async with self._mesh.connect(leader, Purpose.LEASES) as frames:
            await frames.send((encode(question),))
            return read_response(await frames.receive(), leader)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request from `peer`, which the mesh has authenticated."""
        question = read_request(await frames.receive(), peer)
        answer: LeaseResponse
        try:
            answer = await self._handle(peer, question)
        except OrcaError as error:
            answer = LeaseRefused(error=to_body(error))
        with trio.move_on_after(RESPONSE_TIMEOUT_S):
            await frames.send((encode(answer),))

    async def _handle(self, peer: NodeId, question: LeaseRequest) -> LeaseResponse:
        clock_ms = self._replica.lease_time_ms()
        if clock_ms is None:
            raise NotLeaderError(
                "this node is not the leader, or was only just elected, and cannot grant leases; try again"
            )
        order = command_of(self._replica.state, peer, question, clock_ms, self._clock.wall())
        return response_of(question, await self._propose(order))

    async def _propose(self, command: LeaseCommand) -> Outcome:
        outcome = await self._replica.propose(command, deadline_s=RESPONSE_TIMEOUT_S)
        raise_if_rejected(outcome)
        return outcome
