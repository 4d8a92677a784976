"""PKI requests between nodes over the mesh: certificate renewal, gossip keys and leaving the cluster."""

from collections.abc import Callable, Iterable
from typing import Final

import structlog

from consensus.driver import ReplicaDriver
from consensus.state.commands import LeaveNode
from node.cluster.pki.certificate_issuer import Issuer
from node.cluster.pki.messages import (
    ErrorResponse,
    GossipKeys,
    KeysRequest,
    LeaveRequest,
    Left,
    Message,
    Renewed,
    RenewRequest,
    Seat,
    SeatRequest,
    decode_message,
    encode_message,
    error_of,
    error_response,
)
from node.cluster.replication.voter_controller import VoterController
from node.core.state.proposer import raise_if_rejected
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_any, exchange
from node.mesh.stream_purpose import Purpose
from orca.errors import NotAvailableError, NotLeaderError, OrcaError, PeerProtocolError
from orca.model.ids import NodeId, RequestId
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.trust")
CALL_TIMEOUT_S: Final = 15.0
REQUESTS_MAX: Final = 4
"""Requests per stream; no client needs more."""


class PkiRpc:
    """RPC server and client. The mesh has already authenticated each caller as a cluster node."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        node: NodeId,
        mesh: Mesh,
        replica: ReplicaDriver,
        issuer: Issuer,
        group: VoterController,
        clock: Clock,
        ids: IdSource,
        *,
        gossip_keys: Callable[[], GossipKeys],
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._node = node
        self._mesh = mesh
        self._replica = replica
        self._issuer = issuer
        self._group = group
        self._clock = clock
        self._ids = ids
        self._gossip_keys = gossip_keys
        self._others = others

    # ------------------------------------------------------------------------------ server

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one stream from `peer`."""
        for _ in range(REQUESTS_MAX):
            batch = await frames.receive_some()
            for payload in batch:
                try:
                    answer = await self._handle(peer, decode_message(payload))
                except OrcaError as error:
                    answer = error_response(error)
                await frames.send((encode_message(answer),))
            if not batch:
                return

    async def _handle(self, peer: NodeId, request: Message) -> Message:
        match request:
            case RenewRequest(csr=csr):
                return Renewed(certificate=await self._issuer.renew(peer, csr))
            case KeysRequest():
                return self._gossip_keys()
            case SeatRequest():
                return Seat(is_seated=self.release_voter(peer))
            case LeaveRequest(is_forced=is_forced):
                await self.remove_leaving_node(peer, is_forced=is_forced)
                return Left()
            case _:
                raise PeerProtocolError(f"{peer} sent a PKI message that is not valid on the mesh")

    def release_voter(self, node: NodeId) -> bool:
        """Start replacing `node`, which is about to leave, and return whether it is still in the Raft group.

        Raises NotLeaderError unless this node leads.
        """
        if not self._replica.is_leader:
            raise NotLeaderError("only the leader can replace a voter; try again")
        self._group.mark_leaving(node)
        return node in self._replica.raft.membership.members

    async def remove_leaving_node(self, node: NodeId, *, is_forced: bool) -> None:
        """Remove `node` from the cluster. Raises ConflictError while it is still needed."""
        outcome = await self._replica.propose(
            LeaveNode(
                request_id=RequestId(self._ids.fresh()),
                at_ms=self._clock.wall(),
                actor=f"node:{node}",
                node=node,
                is_forced=is_forced,
            )
        )
        raise_if_rejected(outcome)

    # ------------------------------------------------------------------------------ client

    async def renew(self, csr: bytes) -> bytes:
        """Request a certificate from any member that can sign. Raises NotAvailableError if none does."""
        _, answer = await self._call_any(RenewRequest(csr=csr), Renewed)
        return answer.certificate

    async def gossip_keys(self, version: int) -> GossipKeys:
        """Fetch the gossip keys from a peer that has at least `version`."""
        peer, found = await self._call_any(KeysRequest(), GossipKeys, fits=lambda keys: keys.version >= version)
        _log.info("fetched gossip keys from peer", peer=peer, version=found.version)
        return found

    async def call[T: Message](self, peer: NodeId, request: Message, kind: type[T]) -> T:
        """Send a request to `peer` and return the response. Raises its rejection or NodeUnreachableError."""
        response = decode_message(
            await exchange(self._mesh, peer, Purpose.TRUST, encode_message(request), CALL_TIMEOUT_S)
        )
        if isinstance(response, ErrorResponse):
            raise error_of(response)
        if not isinstance(response, kind):
            raise PeerProtocolError(f"expected {kind.__name__} from {peer}; install the same release on both nodes")
        return response

    async def _call_any[T: Message](
        self, request: Message, kind: type[T], fits: Callable[[T], bool] = lambda _: True
    ) -> tuple[NodeId, T]:
        async def ask(peer: NodeId) -> T:
            response = await self.call(peer, request, kind)
            if not fits(response):
                raise NotAvailableError("has no newer version")
            return response

        return await ask_any(
            (peer for peer in self._others() if peer != self._node),
            ask,
            lambda reasons: "no other node could serve the request: " + ("; ".join(reasons[:5]) or "none is alive"),
        )
