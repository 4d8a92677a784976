"""Serve secrets to nodes without the data key. A worker gets only the values that it needs."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import Final

import msgspec
import structlog

from consensus.state.cluster import ClusterState
from consensus.state.commands.spec_credentials import KEY_PREFIX
from consensus.state.queries.secrets.pins import allocation_pins
from consensus.state.queries.services.served_specs import served_spec
from consensus.state.queries.updates.status import rehearsed_project
from node.cluster.secrets.resolver import SecretFetcher, SecretValues
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_any
from node.mesh.stream_purpose import Purpose
from orca.errors import ErrorBody, ForbiddenError, OrcaError, PeerProtocolError
from orca.model.ids import AllocationId, NodeId, SecretId, ServiceId
from orca.model.images.pins import image_of
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import split_login_secret
from orca.model.replicas.allocation import DesiredStatus
from orca.model.secrets.references import SSO_CLIENT_SECRET, certificate_secret, find_secret, ingress_secrets_of

_log = structlog.get_logger("orca.secrets")
RESPONSE_TIMEOUT_S: Final = 5.0
SECRETS_MAX: Final = 2_000


class SecretRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests `secrets` for the sender's `allocation`, or for the ingress of `service`."""

    allocation: AllocationId = AllocationId("")
    service: ServiceId = ServiceId("")
    secrets: tuple[SecretId, ...]


class SecretResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All requested values, or an error."""

    values: dict[SecretId, bytes] = {}
    error: ErrorBody | None = None

    def __repr__(self) -> str:
        return f"SecretAnswer(values of {sorted(self.values)}, error={self.error})"


read_request: Final = reader(msgspec.msgpack.Decoder(SecretRequest), "secret request")
read_response: Final = reader(msgspec.msgpack.Decoder(SecretResponse), "secret response", is_secret=True)


def authorize_peer(state: ClusterState, peer: NodeId, request: SecretRequest) -> None:
    """Raise ForbiddenError unless the allocation is assigned to `peer` and its spec uses the secrets. No I/O.

    Every node serves every domain, so any node may read ingress, ACME certificate and webhook secrets. It may
    also read the credential keys and the client secret of single sign-on, because it serves the whole API.
    """
    if request.service:
        record = state.services.get(request.service)
        spec = None if record is None else served_spec(record)
        exists = state.secrets.__contains__
        used = [] if spec is None else [find_secret(spec.project, name, exists) for name in ingress_secrets_of(spec)]
        _check_used(peer, request, request.service, used)
        return
    if not request.allocation:
        foreign = set(request.secrets) - {certificate_secret(domain) for domain in state.orders}
        foreign -= {secret for hook in state.webhooks.values() for secret in (hook.secret, hook.credentials) if secret}
        foreign = {secret for secret in foreign if not _may_use_login(state, peer, secret)}
        foreign = {secret for secret in foreign if not secret.startswith(KEY_PREFIX)}
        foreign.discard(SSO_CLIENT_SECRET)
        if foreign:
            raise ForbiddenError(f"{peer} may not read {min(foreign)}: it is not a certificate or webhook secret")
        return
    allocation = state.allocations.get(request.allocation)
    if allocation is None or allocation.node != peer or allocation.desired is not DesiredStatus.RUNNING:
        raise ForbiddenError(f"{peer} may not read the secrets of {request.allocation}: it is not assigned to run it")
    _check_used(
        peer, request, allocation.service, [one.secret for one in allocation_pins(state, allocation.id).values()]
    )


def _may_use_login(state: ClusterState, peer: NodeId, secret: SecretId) -> bool:
    """Allow cluster-wide registry logins for any node, and a project's for nodes assigned an image that needs it."""
    login = split_login_secret(secret)
    if login is None:
        return False
    own = (
        state.spec_of(one)
        for one in state.allocation_table.of_node(peer).values()
        if one.desired is DesiredStatus.RUNNING
    )
    needed = (
        (parse_reference(image_of(spec)).registry, rehearsed_project(state, spec.project))
        for spec in own
        if image_of(spec)
    )
    return login[1] is None or any(login == one for one in needed)


def _check_used(peer: NodeId, request: SecretRequest, user: ServiceId, used: Collection[SecretId | None]) -> None:
    """Raise ForbiddenError unless every requested secret is among `used`."""
    foreign = [secret for secret in request.secrets if secret not in used]
    if foreign:
        raise ForbiddenError(f"{peer} may not read the secret {foreign[0]}: {user} does not use it")


class SecretSharing(SecretFetcher):
    """Secret RPC server and client. `members` returns the other live nodes that have the data key."""

    def __init__(
        self,
        state: Callable[[], ClusterState],
        mesh: Mesh,
        *,
        members: Callable[[], Iterable[NodeId]],
        values: Callable[[], SecretValues] | None = None,
        create_if_due: Callable[[SecretId], Awaitable[None]] | None = None,
    ) -> None:
        self._create_if_due = create_if_due
        self._state = state
        self._members = members
        self._values = values
        self._rpc = Rpc(
            mesh,
            Purpose.SECRETS,
            self._handle,
            read_request,
            read_response,
            timeout_s=RESPONSE_TIMEOUT_S,
            refusal=lambda error: SecretResponse(error=error),
        )

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request from `peer`, which the mesh has authenticated."""
        await self._rpc.serve(peer, frames)

    async def _handle(self, peer: NodeId, request: SecretRequest) -> SecretResponse:
        try:
            if self._create_if_due is not None and len(request.secrets) == 1:
                await self._create_if_due(request.secrets[0])  # a worker cannot create a credential key
            return SecretResponse(values=self._open(peer, request))
        except OrcaError as error:
            _log.warning("denied secrets to peer", peer=peer, reason=error.message)
            raise

    def _open(self, peer: NodeId, request: SecretRequest) -> dict[SecretId, bytes]:
        assert self._values is not None, "only a node with `values` serves secrets"
        if len(request.secrets) > SECRETS_MAX:
            raise ForbiddenError(f"too many secrets in one request: {len(request.secrets)}, the limit is {SECRETS_MAX}")
        authorize_peer(self._state(), peer, request)
        # A request for the ingress is not authorized for any allocation that it also names.
        return self._values().open_for(AllocationId("") if request.service else request.allocation, request.secrets)

    async def ask(self, allocation: AllocationId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """Fetch `secrets` from the first member that serves them all. Raises NotAvailableError."""
        return await self._fetch_from_any(SecretRequest(allocation=allocation, secrets=secrets))

    async def ask_for_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """Fetch the secrets that the ingress needs for `service`."""
        return await self._fetch_from_any(SecretRequest(service=service, secrets=secrets))

    async def _fetch_from_any(self, request: SecretRequest) -> Mapping[SecretId, bytes]:
        async def fetch(node: NodeId) -> Mapping[SecretId, bytes]:
            response = await self._rpc.call(node, request)
            if not set(request.secrets) <= set(response.values):
                raise PeerProtocolError(f"{node} returned only some of the secrets")
            return response.values

        _, values = await ask_any(
            self._members(), fetch, lambda reasons: "; ".join(reasons) or "no other node with the data key is alive"
        )
        return values
