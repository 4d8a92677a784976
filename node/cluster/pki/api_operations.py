"""PKI operations of the API: join tokens, CA rotation, leaving the cluster and removing nodes."""

import os
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Final

import msgspec
import structlog
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, CreateJoinToken, RemoveNode, RevokeJoinToken, StopService
from consensus.state.handlers.nodes import unfinished_replicas
from consensus.state.queries.volumes.locations import volumes_on
from consensus.state.records.nodes import NodeRecord
from consensus.state.schema_changes import SchemaChange
from node.cluster.node_admin_and_placement import find_node
from node.cluster.pki.cluster_ca import cross_sign, encode_key, make_authority
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.ingress_ca import make_ingress_authority
from node.cluster.pki.local_key_store import KeyStore
from node.cluster.pki.local_node_removal import Removal
from node.cluster.pki.messages import LeaveRequest, Left, Seat, SeatRequest
from node.cluster.pki.peer_rpc import PkiRpc
from node.cluster.pki.rotation_policy import ca_rotation_of, signing_authority
from node.cluster.pki.tls_credentials import NodeCredentials, pem_of
from node.core.state.proposer import raise_if_rejected
from orca.errors import (
    ConflictError,
    ForbiddenError,
    InvalidRequestError,
    NodeUnreachableError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
)
from orca.model.access.join_token import JoinToken, encode_random, short_fingerprint
from orca.model.access.join_tokens_and_cas import (
    AuthoritiesReply,
    AuthorityView,
    CreateTokenRequest,
    JoinTokenView,
    NodeRemoval,
    TokenReply,
    TokensReply,
)
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import NodeId, RequestId, ServiceId, TokenId, display_name
from orca.model.images.pins import image_of
from orca.model.observation import Observation
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.trust")
TTL_S_MAX: Final = 30 * 86_400.0
VOTER_HANDOFF_S: Final = 90.0
LEAVE_STOP_S: Final = 60.0
"""Half of the time for which the client waits."""
LEAVE_RETRY_S: Final = 0.5
LEAVE_TRIES: Final = 10
STOP_AFTER_S: Final = 0.5


class PkiService:
    """The service behind the PKI endpoints. Every change is audited with its actor."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        credentials: NodeCredentials,
        kept: KeyStore,
        data_keys: DataKeys,
        service: PkiRpc,
        replica: ReplicaDriver,
        clock: Clock,
        ids: IdSource,
        *,
        removal: Removal,
        observation: Callable[[], Observation],
        mesh_address: Callable[[], str],
        leave_gossip: Callable[[], None],
        plain_agents: Callable[[], list[str]],
        stop: Callable[[], None],
    ) -> None:
        self._credentials = credentials
        self._store = kept
        self._data_keys = data_keys
        self._service = service
        self._replica = replica
        self._clock = clock
        self._ids = ids
        self._removal = removal
        self._observation = observation
        self._mesh_address = mesh_address
        self._leave_gossip = leave_gossip
        self._plain_agents = plain_agents
        self._stop = stop
        self.has_left = False
        self.leaving: Callable[[float], AbstractAsyncContextManager[None]] = lambda _limit_s: nullcontext()
        """Surrounds this node's removal. The workloads set it, to stop replicas first for at most the given time."""
        self._node = credentials.keys.node

    @property
    def _state(self) -> ClusterState:
        return self._replica.state

    def check_member(self) -> None:
        """Raise RemovedError if this node was removed from its cluster."""
        self._removal.check()

    # ------------------------------------------------------------------------------- tokens

    async def create_token(self, request: CreateTokenRequest, *, by: Author) -> TokenReply:
        """Create a join token. Its secret appears only in this response."""
        if not 0 < request.ttl_s <= TTL_S_MAX:
            raise InvalidRequestError(
                f"invalid token TTL {request.ttl_s:g} s: must be more than 0 and at most {TTL_S_MAX / 86_400:g} days"
            )
        authority = signing_authority(self._state)
        if authority is None:
            raise NotAvailableError("the cluster has no CA yet; try again in a few seconds")
        token = JoinToken(
            fingerprint=short_fingerprint(authority.fingerprint),
            id=TokenId(encode_random(os.urandom(5))),
            secret=encode_random(os.urandom(16)),
        )
        command = CreateJoinToken(
            request_id=self._request_id(),
            at_ms=self._clock.wall(),
            actor=by.actor,
            origin=by.origin,
            token=token.id,
            secret_hash=token.secret_hash,
            expires_at_ms=WallMs(self._clock.wall() + round(request.ttl_s * 1000)),
            uses=request.uses,
            role=request.role,
            note=request.note,
        )
        await self._propose(command)
        return TokenReply(
            observation=self._observation(),
            token=token.text(),
            id=token.id,
            role=request.role,
            uses=request.uses,
            expires_at_ms=command.expires_at_ms,
            peer=self._mesh_address(),
        )

    def tokens(self) -> TokensReply:
        """List the join tokens, newest first, without their secrets."""
        found = sorted(self._state.join_tokens.values(), key=lambda one: (-one.created_at_ms, one.id))
        return TokensReply(
            observation=self._observation(),
            tokens=tuple(
                JoinTokenView(
                    id=one.id,
                    role=one.role,
                    uses_left=one.uses_left,
                    created_at_ms=one.created_at_ms,
                    created_by=one.created_by,
                    expires_at_ms=one.expires_at_ms,
                    is_expired=self._clock.wall() >= one.expires_at_ms,
                    nodes=tuple(self._name_of(used.node) for used in one.redeemed),
                    note=one.note,
                )
                for one in found
            ),
        )

    async def revoke_token(self, token: TokenId, *, by: Author) -> None:
        """Revoke a join token. Raises NotFoundError."""
        if token not in self._state.join_tokens:
            present = ", ".join(self._state.join_tokens) or "none"
            raise NotFoundError(f"join token {token[:80]!r} not found; available tokens: {present}")
        await self._propose(
            RevokeJoinToken(
                request_id=self._request_id(),
                at_ms=self._clock.wall(),
                actor=by.actor,
                origin=by.origin,
                token=token,
            )
        )

    # -------------------------------------------------------------------------------- nodes

    async def remove_node(self, name: str, *, is_forced: bool, by: Author) -> NodeRemoval:
        """Permanently remove a node by name or ID. Raises ConflictError while it is still needed."""
        record = self.find_node(name)
        had_keys = any(record.id in key.wrapped for key in self._state.data_keys.values())
        if record.id == self._node:
            raise ConflictError(
                f"{record.name} cannot remove itself; send the request to another node, or use `orca leave`"
            )
        volume_notes = await self._protect_volumes(record.id, is_forced=is_forced, by=by)
        await self._propose(
            RemoveNode(
                request_id=self._request_id(),
                at_ms=self._clock.wall(),
                actor=by.actor,
                origin=by.origin,
                node=record.id,
                is_forced=is_forced,
            )
        )
        notes = ["all nodes will reject it within seconds, and the gossip key is being rotated", *volume_notes]
        if agents := self._plain_agents():
            notes.append(
                f"these Serf agents are not Orca nodes and do not receive the new key: {', '.join(agents)}; "
                "install the key from `orca gossip keys show` on them"
            )
        if had_keys:
            notes.append(
                "it had access to the cluster's secrets and CA key, so the data key is being rotated; if the "
                "node may be compromised, also run `orca ca rotate` and `orca ca rotate --ingress`, and change "
                "the secret values"
            )
        return NodeRemoval(observation=self._observation(), node=record.id, name=record.name, notes=tuple(notes))

    async def _protect_volumes(self, node: NodeId, *, is_forced: bool, by: Author) -> list[str]:
        """Describe the data lost by removing `node`, and keep its services from starting without that data."""
        state = self._state
        volumes = volumes_on(state, node)
        notes = [f"volume {label} is lost with the node" for label in volumes]
        if not is_forced and unfinished_replicas(state, node):
            return notes  # the removal will be rejected

        users = {one for found in volumes.values() for one in found}
        if state.schema < SchemaChange.STORAGE:
            # That state does not record the `VOLUME` of an image, and no other node has a container that shows it.
            users |= _containers_only_on(state, node)
        for service in sorted(one for one in users if not state.services[one].spec.is_global):
            name = display_name(service)
            if state.schema >= SchemaChange.STORAGE:
                notes.append(f"{name} waits for its data; `orca status {name}` names the command that brings it back")
                continue
            # A lost node has to go before a state of schema 1 can be migrated, and that state forgets its volumes.
            await self._propose(
                StopService(
                    request_id=self._request_id(),
                    at_ms=self._clock.wall(),
                    actor=by.actor,
                    origin=by.origin,
                    service=service,
                )
            )
            notes.append(f"{name} was stopped; `orca start {name}` starts it without any data that it had there")
        return notes

    def find_node(self, name: str) -> NodeRecord:
        """Find a node by name, ID or ID prefix. Raises NotFoundError, AmbiguousNameError."""
        return find_node(self._state, name)

    async def leave(self, *, is_forced: bool) -> None:
        """Leave the Raft group, then the cluster, then shut down shortly afterwards.

        Raises ConflictError, without changing anything, on the last node or on one that still has replicas or owns
        the volumes of a project that fails over.
        """
        state = self._state
        if set(state.nodes) <= {self._node}:
            raise ConflictError(
                "cannot leave: this is the only node of the cluster",
                hint="stop it instead; its data directory has the only copy of the cluster's state and secrets",
            )
        running = unfinished_replicas(state, self._node)
        if running and not is_forced:
            raise ConflictError(
                f"{running} replicas are assigned to this node; move them and their data first with `orca drain "
                f"{state.nodes[self._node].name} --with-volumes`. Leaving with --force gives up its volumes"
            )
        owned = sorted(name for name, group in state.failover.items() if group.owner == self._node and group.volumes)
        if owned and not is_forced:
            raise ConflictError(
                f"this node owns the volumes of {', '.join(owned)}", hint=f"run `orca switchover {owned[0]}/` first"
            )
        await self._leave_raft_group()
        async with self.leaving(LEAVE_STOP_S):
            await self._request_removal(is_forced=is_forced)
        await self._store.save_own(msgspec.structs.replace(self._credentials.own, has_left=True))
        self.has_left = True
        _log.info("left the cluster")
        self._leave_gossip()
        trio.lowlevel.spawn_system_task(self._stop_soon)

    async def _stop_soon(self) -> None:
        await trio.sleep(STOP_AFTER_S)  # let the response go out first
        self._stop()

    async def _leave_raft_group(self) -> None:
        reason = "no leader is known"
        with trio.move_on_after(VOTER_HANDOFF_S):
            while True:
                leader = self._replica.leader
                try:
                    if leader == self._node:
                        self._service.release_voter(self._node)
                    elif leader is not None and not (await self._service.call(leader, SeatRequest(), Seat)).is_seated:
                        return
                except ForbiddenError:
                    return  # already removed
                except OrcaError as error:
                    reason = error.message
                await trio.sleep(LEAVE_RETRY_S)
        raise NotAvailableError(
            f"no other node replaced this voter within {VOTER_HANDOFF_S:g} s ({reason}); it stays in the cluster",
            hint="`orca quorum` shows the eligible nodes",
        )

    async def _request_removal(self, *, is_forced: bool) -> None:
        """Retry until the removal is certain: a removed node is disconnected immediately and may miss the response."""
        reason = "no other node is the leader"
        for _ in range(LEAVE_TRIES):
            leader = self._replica.leader
            if leader is not None and leader != self._node:
                try:
                    await self._service.call(leader, LeaveRequest(is_forced=is_forced), Left)
                except ForbiddenError:
                    return  # already removed
                except (NodeUnreachableError, NotAvailableError) as error:
                    reason = error.message
                else:
                    return
            await trio.sleep(LEAVE_RETRY_S)
        raise NotAvailableError(f"failed to leave the cluster: {reason}; try again")

    # ----------------------------------------------------------------------------- authorities

    def authorities(self) -> AuthoritiesReply:
        """List the trusted CAs and the progress of a rotation."""
        due = ca_rotation_of(self._state)
        by_id = {one.fingerprint: one for one in self._state.authorities.values()}
        return AuthoritiesReply(
            observation=self._observation(),
            authorities=tuple(
                AuthorityView(
                    fingerprint=one.fingerprint,
                    token_fingerprint=short_fingerprint(one.fingerprint),
                    state=one.state,
                    created_at_ms=one.created_at_ms,
                    certificate=pem_of(one.certificate),
                    nodes=sum(
                        any(certificate.authority == one.fingerprint for certificate in node.certificates)
                        for node in self._state.nodes.values()
                    ),
                )
                for one in sorted(by_id.values(), key=lambda one: (-one.created_at_ms, one.fingerprint))
            ),
            is_changing=len(by_id) > 1,
            waiting=due.waiting,
            ingress="" if self._state.ingress_authority is None else pem_of(self._state.ingress_authority.certificate),
        )

    async def rotate(self, *, by: Author) -> AuthoritiesReply:
        """Start a CA rotation. Nodes renew their certificates automatically, then the old CA is dropped.

        Raises ConflictError during another rotation, NotAvailableError if this node cannot decrypt the CA key.
        """
        if len(self._state.authorities) > 1:
            waiting = ", ".join(ca_rotation_of(self._state).waiting) or "no node"
            raise ConflictError(
                f"a CA rotation is already in progress, waiting for {waiting}",
                hint="start those nodes, or remove the ones that will not return with `orca nodes rm`",
            )
        older = self._data_keys.signing()
        at_ms = self._clock.wall()
        key = encode_key(ec.generate_private_key(ec.SECP256R1()))
        newer = make_authority(older.cluster, key, serial=x509.random_serial_number(), at_ms=at_ms)
        cross = cross_sign(older, newer, serial=x509.random_serial_number(), at_ms=at_ms)
        await self._propose(
            self._data_keys.put_authority(
                newer, at_ms=at_ms, actor=by.actor, origin=by.origin, request_id=self._request_id(), cross=cross
            )
        )
        return self.authorities()

    async def rotate_ingress(self, *, by: Author) -> AuthoritiesReply:
        """Replace the ingress CA. All nodes switch to certificates from the new CA immediately.

        Clients that trust the old CA need the new one. Raises ConflictError after a concurrent rotation,
        NotAvailableError if this node cannot decrypt the CA key.
        """
        older = self._data_keys.ingress_signing()
        at_ms = self._clock.wall()
        key = encode_key(ec.generate_private_key(ec.SECP256R1()))
        newer = make_ingress_authority(older.cluster, key, serial=x509.random_serial_number(), at_ms=at_ms)
        command = self._data_keys.put_ingress_authority(
            newer, at_ms=at_ms, actor=by.actor, request_id=self._request_id()
        )
        await self._propose(msgspec.structs.replace(command, origin=by.origin, replaces=older.fingerprint))
        return self.authorities()

    # --------------------------------------------------------------------------------- helpers

    def _name_of(self, node: NodeId) -> str:
        known = self._state.nodes.get(node)
        gone = self._state.revoked.get(node)
        return known.name if known is not None else gone.name if gone is not None else str(node)

    def _request_id(self) -> RequestId:
        return RequestId(self._ids.fresh())

    async def _propose(self, command: Command) -> None:
        raise_if_rejected(await self._replica.propose(command))


def _containers_only_on(state: ClusterState, node: NodeId) -> set[ServiceId]:
    """Return the services that run an image on `node`, and have no replica elsewhere."""
    running = [one for one in state.allocations.values() if one.desired is DesiredStatus.RUNNING]
    here = {one.service for one in running if one.node == node and image_of(state.spec_of(one))}
    elsewhere = {one.service for one in running if one.node != node}
    return here - elsewhere
