"""Sign leaf certificates locally, or through a member if this node cannot decrypt the CA key."""

import random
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
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.stream_purpose import Purpose
from orca.clock_rng_ids import Clock
from orca.errors import (
    ErrorBody,
    InvalidRequestError,
    NotAvailableError,
    OrcaError,
    PeerProtocolError,
    from_body,
    to_body,
)
from orca.model.ids import NodeId
from orca.model.units import WallMs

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
        self._mesh = mesh
        self._data_keys = data_keys
        self._clock = clock
        self._members = members

    async def certify(self, csr: bytes, leaves: Sequence[Names]) -> tuple[bytes, ...]:
        """Return certificates for up to `LEAVES_MAX` leaves of this node. Raises NotAvailableError."""
        if self._data_keys.can_sign_for_ingress:
            authority = self._data_keys.ingress_signing()
            return await trio.to_thread.run_sync(sign_all, authority, leaves, csr, self._clock.wall(), lambda _: True)
        reasons = []
        for node in sorted(self._members(), key=lambda _: random.random()):
            try:
                return await self._request_from(node, LeafRequest(csr=csr, leaves=tuple(leaves)))
            except OrcaError as error:
                reasons.append(f"{node}: {error.message}")
        raise NotAvailableError(
            "no node could sign certificates for this node: " + ("; ".join(reasons[:3]) or "no member is alive")
        )

    async def _request_from(self, node: NodeId, request: LeafRequest) -> tuple[bytes, ...]:
        answer: LeafResponse | None = None
        with trio.move_on_after(RESPONSE_TIMEOUT_S):
            async with self._mesh.connect(node, Purpose.CERTIFICATES) as frames:
                await frames.send((msgspec.msgpack.encode(request),))
                answer = read_response(await frames.receive(), node)
        if answer is None:
            raise NotAvailableError(f"no response within {RESPONSE_TIMEOUT_S:g} s")
        if answer.error is not None:
            raise from_body(answer.error)
        if len(answer.certificates) != len(request.leaves):
            raise PeerProtocolError(f"{node} signed {len(answer.certificates)} of {len(request.leaves)} certificates")
        return answer.certificates

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Sign for `peer`, which the mesh has authenticated."""
        request = read_request(await frames.receive(), peer)
        try:
            answer = LeafResponse(certificates=await self._sign_for(peer, request))
        except OrcaError as error:
            answer = LeafResponse(error=to_body(error))
        await frames.send((msgspec.msgpack.encode(answer),))

    async def _sign_for(self, peer: NodeId, request: LeafRequest) -> tuple[bytes, ...]:
        if len(request.leaves) > LEAVES_MAX or any(len(names) > NAMES_MAX for names in request.leaves):
            raise InvalidRequestError(f"a request is limited to {LEAVES_MAX} certificates of {NAMES_MAX} names each")
        state = self._state()
        right = {*served_domains(state), *own_names(state.nodes.get(peer))}
        sign = partial(sign_all, self._data_keys.ingress_signing(), request.leaves, request.csr, self._clock.wall())
        return await trio.to_thread.run_sync(sign, lambda names: bool(names) and right.issuperset(names))
