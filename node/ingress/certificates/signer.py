"""Sign leaf certificates locally, or through a member if this node cannot decrypt the CA key."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

import msgspec
import trio
from cryptography import x509

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import Authority
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.ingress_ca import NAMES_MAX, sign_leaf
from node.ingress.certificates.ingress_ca_domains import own_names, served_domains
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_any
from node.mesh.stream_purpose import Purpose
from orca.errors import ErrorBody, InvalidRequestError, PeerProtocolError
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

LEAVES_MAX: Final = 64
"""Leaves per request."""
RESPONSE_TIMEOUT_S: Final = 10.0
Names = tuple[str, ...]
"""The names of one certificate."""


class LeafRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a certificate for the key in `csr` for each of `leaves`."""

    csr: bytes
    leaves: tuple[Names, ...]


class LeafResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One DER certificate per leaf, empty if it cannot be issued yet; or an error."""

    certificates: tuple[bytes, ...] = ()
    error: ErrorBody | None = None


read_request: Final = reader(msgspec.msgpack.Decoder(LeafRequest), "certificate request")
read_response: Final = reader(msgspec.msgpack.Decoder(LeafResponse), "certificate response")


def sign_all(
    authority: Authority, leaves: Sequence[Names], csr: bytes, at_ms: WallMs, is_right: Callable[[Names], bool]
) -> tuple[bytes, ...]:
    """Sign each of `leaves`; those that fail `is_right` yield empty bytes. Takes about 0.3 ms each."""
    return tuple(
        sign_leaf(authority, names, csr, serial=x509.random_serial_number(), at_ms=at_ms) if is_right(names) else b""
        for names in leaves
    )


class LeafSigner:
    """Signing server and client. `members` returns the other live nodes that can sign."""

    def __init__(
        self,
        state: Callable[[], ClusterState],
        mesh: Mesh,
        data_keys: DataKeys,
        clock: Clock,
        *,
        members: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._state = state
        self._data_keys = data_keys
        self._clock = clock
        self._members = members
        self._rpc = Rpc(
            mesh,
            Purpose.CERTIFICATES,
            self._sign_for,
            read_request,
            read_response,
            timeout_s=RESPONSE_TIMEOUT_S,
            refusal=lambda error: LeafResponse(error=error),
        )
        self.serve = self._rpc.serve

    async def certify(self, csr: bytes, leaves: Sequence[Names]) -> tuple[bytes, ...]:
        """Return certificates for up to `LEAVES_MAX` leaves of this node. Raises NotAvailableError."""
        if self._data_keys.can_sign_for_ingress:
            authority = self._data_keys.ingress_signing()
            return await trio.to_thread.run_sync(sign_all, authority, leaves, csr, self._clock.wall(), lambda _: True)
        _, certificates = await ask_any(
            self._members(),
            lambda node: self._request_from(node, LeafRequest(csr=csr, leaves=tuple(leaves))),
            lambda reasons: (
                "no node could sign certificates for this node: " + ("; ".join(reasons[:3]) or "no member is alive")
            ),
        )
        return certificates

    async def _request_from(self, node: NodeId, request: LeafRequest) -> tuple[bytes, ...]:
        certificates = (await self._rpc.call(node, request)).certificates
        if len(certificates) != len(request.leaves):
            raise PeerProtocolError(f"{node} signed {len(certificates)} of {len(request.leaves)} certificates")
        return certificates

    async def _sign_for(self, peer: NodeId, request: LeafRequest) -> LeafResponse:
        if len(request.leaves) > LEAVES_MAX or any(len(names) > NAMES_MAX for names in request.leaves):
            raise InvalidRequestError(f"a request is limited to {LEAVES_MAX} certificates of {NAMES_MAX} names each")
        state = self._state()
        right = {*served_domains(state), *own_names(state.nodes.get(peer))}
        sign = partial(sign_all, self._data_keys.ingress_signing(), request.leaves, request.csr, self._clock.wall())
        certificates = await trio.to_thread.run_sync(sign, lambda names: bool(names) and right.issuperset(names))
        return LeafResponse(certificates=certificates)
