"""The server and client sides of the join protocol."""

from collections.abc import Callable
from typing import Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from node.cluster.pki.certificate_issuer import Issuer
from node.cluster.pki.cluster_ca import (
    certified_key,
    fingerprint_of,
    identity_in,
    key_fingerprint,
    load_certificate,
    make_request,
)
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.join_throttle import JoinThrottle
from node.cluster.pki.local_key_store import NodeKeys
from node.cluster.pki.messages import (
    REQUEST_BYTES_MAX,
    RESPONSE_BYTES_MAX,
    ErrorResponse,
    GossipKeys,
    JoinRequest,
    JoinResponse,
    Message,
    Offer,
    PeerAddress,
    Renewed,
    RenewRequest,
    decode_message,
    encode_message,
    error_of,
    error_response,
)
from node.cluster.pki.peer_verification import verify_join_request, verify_offer, verify_token
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.clock.node_clock import time_for_token
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.release_check import too_old_error
from orca.errors import (
    ConflictError,
    ForbiddenError,
    NodeUnreachableError,
    NotAvailableError,
    OrcaError,
    PeerProtocolError,
)
from orca.model.access.join_token import JoinToken
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import ClusterId, LogIndex
from orca.model.nodes.facts import NodeAddresses
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.trust")
REQUEST_S: Final = 10.0
RESPONSE_TIMEOUT_S: Final = 40.0
KEY_WAIT_S: Final = 5.0
"""Time to wait for the data key on a member that has just joined."""
SEND_TIMEOUT_S: Final = 2.0


class JoinServer:
    """Serves join requests, one per connection. Nothing changes until a request is validated.

    `gossip_keys` and `peers` supply the values sent to a new node.
    """

    def __init__(
        self,
        credentials: NodeCredentials,
        data_keys: DataKeys,
        issuer: Issuer,
        replica: ReplicaDriver,
        clock: Clock,
        *,
        gossip_keys: Callable[[], GossipKeys],
        peers: Callable[[], tuple[PeerAddress, ...]],
    ) -> None:
        self._credentials = credentials
        self._data_keys = data_keys
        self._issuer = issuer
        self._replica = replica
        self._clock = clock
        self._gossip_keys = gossip_keys
        self._peers = peers
        self.attempts = JoinThrottle()

    async def serve(self, stream: trio.abc.Stream, address: str) -> None:
        """Serve one TLS connection from `address`. The caller closes the stream."""
        frames = FrameStream(stream, bytes_max=REQUEST_BYTES_MAX)
        try:
            await frames.send((encode_message(self._offer()),))
            with trio.move_on_after(REQUEST_S) as scope:
                request = decode_message(await frames.receive())
            if scope.cancelled_caught:
                return
            answer = await self._respond(request, address)
        except NodeUnreachableError as error:
            _log.debug("joining node disconnected", address=address, reason=error.message)
            return
        except OrcaError as error:
            answer = error_response(error)
        with trio.move_on_after(SEND_TIMEOUT_S):
            await frames.send((encode_message(answer),))

    def _offer(self) -> Offer:
        return Offer(
            cluster=self._credentials.cluster,
            authorities=self._credentials.anchors(),
            cross=self._credentials.cross_certificates(),
            wall_ms=self._clock.wall(),
        )

    async def _respond(self, request: Message, address: str) -> Message:
        if isinstance(request, JoinRequest):
            return await self._handle(request, address)
        if not isinstance(request, RenewRequest) or request.node is None:
            raise PeerProtocolError("expected a join request")

        self._check_throttle(address)
        self.attempts.failed(address, self._clock.now())  # a node needs only one, so every attempt counts
        if request.node not in self._replica.state.nodes:
            raise ForbiddenError("only a node of this cluster can renew its certificate; join with a token")
        return Renewed(certificate=await self._issuer.renew(request.node, request.csr))

    def _check_throttle(self, address: str) -> None:
        wait_s = self.attempts.wait_s(address, self._clock.now())
        if wait_s > 0:
            raise NotAvailableError(
                f"too many invalid join tokens; try again in {wait_s:.0f} s",
                hint="check the token; `orca token ls` on a cluster node lists the valid ones",
            )

    async def _handle(self, request: JoinRequest, address: str) -> JoinResponse:
        self._check_throttle(address)
        try:
            verify_token(request, self._replica.state, time_for_token(self._clock, request.token))
        except ForbiddenError as error:
            self.attempts.failed(address, self._clock.now())
            _log.warning("join rejected", address=address, token=request.token[:16], reason=error.message)
            raise
        try:
            if request.schema < OLDEST_WORKING_SCHEMA:
                raise too_old_error(request.name[:64])
            key = verify_join_request(request, self._replica.state, self._credentials.cluster, self._clock.wall())
            await self._wait_for_key()
            certificate = await self._issuer.admit(request, key, address)
        except OrcaError as error:
            _log.warning("join rejected", address=address, name=request.name[:64], reason=error.message)
            raise
        _log.info("node joined", name=request.name, node=request.node, address=address, token=request.token)
        keys = self._gossip_keys()
        return JoinResponse(
            cluster=self._credentials.cluster,
            certificate=certificate,
            authorities=self._credentials.anchors(),
            cross=self._credentials.cross_certificates(),
            gossip_keys=keys.keys,
            gossip_key_version=keys.version,
            peers=self._peers(),
            identifies_local_users=self._credentials.own.identifies_local_users,
        )

    async def _wait_for_key(self) -> None:
        nodes = self._replica.state.nodes
        own = nodes.get(self._credentials.keys.node)
        if own is not None and own.role is NodeRole.WORKER:
            members = [one.addresses.mesh or one.name for one in nodes.values() if one.role is NodeRole.MEMBER]
            raise ForbiddenError(
                f"{own.name} is a worker and cannot sign certificates; nothing was changed",
                hint=f"join through a member: {', '.join(sorted(members)[:5])}",
            )
        with trio.move_on_after(KEY_WAIT_S):
            while not self._data_keys.can_sign:
                await self._replica.wait_applied(LogIndex(self._replica.applied_index + 1))
            return
        raise NotAvailableError(
            "this node has just joined and cannot sign certificates yet; nothing was changed",
            hint="try again in a few seconds, or join through another node (see `orca nodes`)",
        )


class JoinParameters(msgspec.Struct, frozen=True, kw_only=True):
    """Parameters of a join. `own_cluster` is the cluster that the data directory already belongs to."""

    token: JoinToken
    keys: NodeKeys
    name: str
    schema: int
    release: str
    own_cluster: ClusterId | None = None
    api_names: tuple[str, ...] = ()


async def request_join(
    stream: trio.abc.Stream, leaf: bytes, order: JoinParameters, addresses: NodeAddresses, *, peer: str, clock: Clock
) -> JoinResponse:
    """Join over `stream`, on which `peer` has proved ownership of the DER certificate `leaf`.

    Raises the peer's rejection or NodeUnreachableError. Before sending anything, raises ForbiddenError if the peer is
    not in the token's cluster, and ConflictError if the data directory belongs to another cluster.
    """
    frames = FrameStream(stream, bytes_max=RESPONSE_BYTES_MAX)
    with trio.move_on_after(REQUEST_S) as scope:
        offer = decode_message(await frames.receive())
    if scope.cancelled_caught:
        raise NodeUnreachableError(f"{peer} did not respond; is it the mesh port (6881) of a node?")
    if not isinstance(offer, Offer):
        raise PeerProtocolError(f"{peer} did not start the join with an offer; install the same release on both nodes")
    verify_offer(offer, leaf, order.token, peer, clock.wall())
    if order.own_cluster not in (None, offer.cluster):
        raise ConflictError(
            f"this data directory belongs to cluster {order.own_cluster}, but {peer} to {offer.cluster}; nothing "
            "was changed",
            hint="join with an empty directory (--data-dir), or move this one away if its cluster is no longer needed",
        )
    keys = order.keys
    request = JoinRequest(
        token=order.token.id,
        secret=order.token.secret,
        csr=make_request(offer.cluster, keys.node, keys.tls_key, order.api_names),
        wrap_key=keys.wrap_public,
        node=keys.node,
        name=order.name,
        addresses=addresses,
        schema=order.schema,
        release=order.release,
        wall_ms=clock.wall(),
    )
    await frames.send((encode_message(request),))
    with trio.move_on_after(RESPONSE_TIMEOUT_S) as scope:
        answer = decode_message(await frames.receive())
    if scope.cancelled_caught:
        raise NodeUnreachableError(
            f"{peer} did not respond within {RESPONSE_TIMEOUT_S:g} s; join again with the same data directory, "
            "which does "
            "not consume the token again"
        )
    if isinstance(answer, ErrorResponse):
        raise error_of(answer)
    if not isinstance(answer, JoinResponse):
        raise PeerProtocolError(f"{peer} sent an unexpected join response; install the same release on both nodes")
    _check_response(answer, offer, keys, peer)
    return answer


def _check_response(answer: JoinResponse, offer: Offer, keys: NodeKeys, peer: str) -> None:
    certificate = load_certificate(answer.certificate)
    is_own = identity_in(certificate) == (offer.cluster, keys.node)
    is_own = is_own and certified_key(certificate) == key_fingerprint(keys.tls_key)
    known = {fingerprint_of(one) for one in offer.authorities}
    if answer.cluster != offer.cluster or not is_own or not known & {fingerprint_of(one) for one in answer.authorities}:
        raise PeerProtocolError(f"{peer} sent a certificate that is not for this node; nothing was stored")
