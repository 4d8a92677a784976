"""`orca join`, before the node starts: contact a member, get admitted and store the result atomically."""

import ssl
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import SCHEMA
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.pki.api_names import valid_names
from node.cluster.pki.clone_detection import check_before_rejoining
from node.cluster.pki.join_protocol import JoinParameters, request_join
from node.cluster.pki.local_key_store import KeyStore, OwnTrust
from node.cluster.pki.messages import RESPONSE_BYTES_MAX, JoinResponse
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.network.listen_addresses import api_names, join_host_port, split_host_port, with_addresses
from node.mesh.credentials_interface import JOIN_ALPN, client_context
from node.mesh.tls_socket import TlsStream, connect
from node.store.lmdb_environment import Environment
from node.store.node_identity import adopt_identity, read_identity
from node.store.transaction import WriteView
from orca.config import MESH_PORT, GossipBackend, NodeConfig
from orca.errors import (
    InvalidConfigError,
    InvalidRequestError,
    NodeUnreachableError,
    NotAvailableError,
    NotLeaderError,
    OrcaError,
    ProposalLostError,
)
from orca.model.access.join_token import JoinOptions, parse_join_token
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAddresses
from orca.timing.clock_rng_ids import Clock, IdSource
from orca.version import VERSION

_log = structlog.get_logger("orca.trust")
CONNECT_S: Final = 10.0
JOIN_TIMEOUT_S: Final = 30.0
"""Long enough for hosts that are started together to find each other."""
RETRY_S: Final = 1.0
_RETRYABLE: Final = (NodeUnreachableError, NotAvailableError, NotLeaderError, ProposalLostError)
"""Retryable errors. Leaders change, and a node that was already admitted can safely join again."""


async def join_cluster(
    config: NodeConfig, options: JoinOptions, environment: Environment, clock: Clock, ids: IdSource, name: str
) -> None:
    """Join the token's cluster and return once the result is stored in `environment`.

    An existing member rejoins with the same identity, or continues unchanged if no peer responds. Raises
    InvalidRequestError for a malformed token or address, ConflictError on a clone, and the errors of `request_join`.
    """
    try:
        token = parse_join_token(options.token)
    except ValueError as error:
        raise InvalidRequestError(str(error)) from error
    kept = KeyStore(environment)
    identity = read_identity(environment)
    own = kept.own()
    keys = kept.load_or_create_keys(ids, None if identity is None else identity.node)
    if identity is not None and own is not None and not own.has_left:
        credentials = NodeCredentials(
            identity.cluster, keys, own, state=ClusterState, clock=clock, is_current=lambda: False
        )
        await check_before_rejoining(environment, clock, credentials)
    order = JoinParameters(
        token=token,
        keys=keys,
        name=name,
        schema=SCHEMA,
        release=VERSION,
        own_cluster=None if identity is None else identity.cluster,
        api_names=valid_names(api_names(config)),
    )
    try:
        answer = await _join_any(options.peers, order, config, clock)
        if config.gossip.encrypt != bool(answer.gossip_keys):
            _raise_encryption_mismatch(is_sealed=bool(answer.gossip_keys))
    except _RETRYABLE as error:
        if own is None or own.has_left:
            raise
        _log.warning("failed to rejoin; continuing with the existing membership", reason=error.message)
        return
    _persist(environment, kept, keys.node, answer)
    _log.info("joined", cluster=answer.cluster, node=keys.node)


def _raise_encryption_mismatch(*, is_sealed: bool) -> None:
    how, other = ("encrypted", "false") if is_sealed else ("not encrypted", "true")
    raise InvalidConfigError(
        f"the cluster's gossip is {how}, but this node has gossip.encrypt = {other}; change the setting",
        hint="then join again with the same data directory; this does not consume the token again",
    )


def _persist(environment: Environment, kept: KeyStore, node: NodeId, answer: JoinResponse) -> None:
    """Store everything in one write, so that after a crash the node has either joined or can retry."""
    gossip = GossipStore(environment)
    own = OwnTrust(
        certificate=answer.certificate,
        authorities=answer.authorities,
        cross=answer.cross,
        peers=answer.peers,
        gossip_key_version=answer.gossip_key_version,
        identifies_local_users=answer.identifies_local_users,
    )

    def write(view: WriteView) -> None:
        adopt_identity(view, environment, node, answer.cluster)
        kept.put_own(view, own)
        if answer.gossip_keys:
            gossip.put_keys(view, answer.gossip_keys)

    environment.write_blocking(write)


async def _join_any(peers: tuple[str, ...], order: JoinParameters, config: NodeConfig, clock: Clock) -> JoinResponse:
    """Return the response of the first peer that admits this node, retrying unreachable peers for a while."""
    targets = [(peer, split_host_port(peer, MESH_PORT)) for peer in peers]
    for peer, target in targets:
        if target is None:
            raise InvalidRequestError(f"invalid peer address {peer!r}: expected HOST or HOST:PORT (mesh port, 6881)")
    give_up_at = clock.now() + JOIN_TIMEOUT_S
    is_told = False
    while True:
        reasons = []
        failure: OrcaError | None = None
        for peer, target in targets:
            assert target is not None, "checked above"
            try:
                return await _join(peer, target, order, config, clock)
            except _RETRYABLE as error:
                failure = error
                reasons.append(error.message)
        assert failure is not None, "there is at least one peer"
        if clock.now() >= give_up_at:
            failure.message = "; ".join(reasons)
            raise failure
        if not is_told:
            _log.warning("failed to join; retrying", reason="; ".join(reasons), seconds=JOIN_TIMEOUT_S)
            is_told = True
        await trio.sleep(RETRY_S)


async def _join(
    peer: str, target: tuple[str, int], order: JoinParameters, config: NodeConfig, clock: Clock
) -> JoinResponse:
    pipe = None
    context = client_context(JOIN_ALPN)
    context.verify_mode = ssl.CERT_NONE  # the CA is checked against the token in `verify_offer`
    with trio.move_on_after(CONNECT_S):
        pipe = await connect(*target, context)
    if pipe is None:
        raise NodeUnreachableError(f"{peer} did not respond within {CONNECT_S:g} s; check for a firewall")
    stream = TlsStream(pipe, RESPONSE_BYTES_MAX)
    try:
        leaf = pipe.certificate
        if pipe.alpn != JOIN_ALPN or leaf is None:
            raise InvalidRequestError(f"{peer} does not accept joins; is it the mesh port (6881) of an Orca node?")
        addresses = addresses_of(with_addresses(config, reached_by=str(pipe.socket.getsockname()[0])))
        return await request_join(stream, leaf, order, addresses, peer=peer, clock=clock)
    finally:
        with trio.move_on_after(1), suppress(trio.BrokenResourceError):
            await stream.aclose()


def addresses_of(config: NodeConfig, mesh_port: int = 0, gossip_port: int = 0) -> NodeAddresses:
    """Return the addresses that a node advertises. Ports chosen by the OS are known only once it runs.

    A node with a sidecar Serf agent has no gossip address.
    """
    host, is_delegated = config.gossip.advertise, config.gossip.backend is GossipBackend.SERF
    mesh = mesh_port or (config.mesh_port and config.mesh_port + config.port_offset)
    gossip = gossip_port or (config.gossip.port and config.gossip.port + config.port_offset)
    return NodeAddresses(
        mesh=join_host_port(host, mesh) if mesh else "",
        gossip=join_host_port(host, gossip) if gossip and not is_delegated else "",
    )
