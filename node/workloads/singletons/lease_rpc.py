"""Lease RPC: the leader serves requests, locally or over the mesh."""

from typing import Final

import trio

from consensus.driver import ReplicaDriver
from node.core.state.proposer import raise_if_rejected
from node.mesh.driver import Mesh
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.workloads.singletons.lease_claims_and_commands import command_of, response_of
from node.workloads.singletons.messages import (
    LeaseGiven,
    LeaseRefused,
    LeaseRequest,
    LeaseResponse,
    LeasesKept,
    read_request,
    read_response,
)
from orca.errors import NotLeaderError, PeerProtocolError
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Clock

RESPONSE_TIMEOUT_S: Final = 5.0


class LeaseRpc:
    """Lease RPC server and client."""

    def __init__(self, replica: ReplicaDriver, mesh: Mesh, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._rpc = Rpc(
            mesh,
            Purpose.LEASES,
            self._handle,
            read_request,
            read_response,
            timeout_s=RESPONSE_TIMEOUT_S,
            refusal=lambda error: LeaseRefused(error=error),
        )
        self.serve = self._rpc.serve

    async def call[T: (LeaseGiven, LeasesKept)](self, question: LeaseRequest, kind: type[T], *, timeout_s: float) -> T:
        """Send a request to the leader. Raises its rejection, NotLeaderError, NodeUnreachableError, TooSlowError."""
        leader = self._replica.leader
        if leader is None:
            raise NotLeaderError("no leader is available to grant a lease")
        with trio.fail_after(timeout_s):
            response = await self._rpc.call(leader, question)
        if not isinstance(response, kind):
            raise PeerProtocolError(f"{leader} sent an unexpected lease response")
        return response

    async def _handle(self, peer: NodeId, question: LeaseRequest) -> LeaseResponse:
        clock_ms = self._replica.lease_time_ms()
        if clock_ms is None:
            raise NotLeaderError(
                "this node is not the leader, or was only just elected, and cannot grant leases; try again"
            )
        command = command_of(self._replica.state, peer, question, clock_ms, self._clock.wall())
        outcome = await self._replica.propose(command, deadline_s=RESPONSE_TIMEOUT_S)
        raise_if_rejected(outcome)
        return response_of(question, outcome)
