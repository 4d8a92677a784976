"""Issue node certificates, committing each to the state before handing it out."""

from cryptography import x509

from consensus.driver import ReplicaDriver
from consensus.state.commands import RecordCertificate, RedeemJoinToken
from consensus.state.records.nodes import CertificateRecord
from node.cluster.pki.api_names import permitted_names
from node.cluster.pki.cluster_ca import (
    fingerprint_of,
    lifetime_of,
    load_certificate,
    names_in,
    read_request,
    sign_request,
)
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.messages import JoinRequest
from node.core.state.proposer import raise_if_rejected
from orca.errors import ForbiddenError
from orca.model.access.join_token import hash_secret
from orca.model.ids import ClusterId, NodeId, RequestId
from orca.timing.clock_rng_ids import Clock, IdSource


class Issuer:
    """Signs certificates for authorized nodes."""

    def __init__(
        self, cluster: ClusterId, data_keys: DataKeys, replica: ReplicaDriver, clock: Clock, ids: IdSource
    ) -> None:
        self._cluster = cluster
        self._data_keys = data_keys
        self._replica = replica
        self._clock = clock
        self._ids = ids

    async def admit(self, request: JoinRequest, key: str, origin: str) -> bytes:
        """Admit a new node to the cluster and return its certificate.

        Raises the state's rejection, or NotAvailableError if this node cannot sign or there is no quorum.
        """
        certificate, record = self._sign(request.node, request.csr, request.addresses.mesh)
        outcome = await self._replica.propose(
            RedeemJoinToken(
                request_id=self._request_id(),
                at_ms=self._clock.wall(),
                actor=f"token:{request.token}",
                origin=origin,
                token=request.token,
                secret_hash=hash_secret(request.secret),
                node=request.node,
                name=request.name,
                key=key,
                wrap_key=request.wrap_key,
                addresses=request.addresses,
                certificate=record,
                schema=request.schema,
                release=request.release,
            )
        )
        raise_if_rejected(outcome)
        return certificate

    async def renew(self, node: NodeId, csr: bytes) -> bytes:
        """Issue a node's next certificate. Raises ForbiddenError if the CSR is not for its registered key."""
        key = read_request(csr, self._cluster, node)
        record = self._replica.state.nodes.get(node)
        if record is None or record.key != key:
            raise ForbiddenError(f"{node} requested a certificate for a key that is not its own")
        certificate, listed = self.sign(node, csr)
        await self.record(node, listed)
        return certificate

    def sign(self, node: NodeId, csr: bytes) -> tuple[bytes, CertificateRecord]:
        """Return a signed certificate and its state record. Raises NotAvailableError if this node cannot sign."""
        record = self._replica.state.nodes.get(node)
        return self._sign(node, csr, "" if record is None else record.addresses.mesh)

    async def record(self, node: NodeId, listed: CertificateRecord) -> None:
        """Add a certificate to the list of `node`. Raises the state's rejection and the errors of `propose`."""
        outcome = await self._replica.propose(
            RecordCertificate(
                request_id=self._request_id(),
                at_ms=self._clock.wall(),
                actor=f"node:{node}",
                node=node,
                certificate=listed,
            )
        )
        raise_if_rejected(outcome)

    def _sign(self, node: NodeId, csr: bytes, mesh_address: str) -> tuple[bytes, CertificateRecord]:
        authority = self._data_keys.signing()
        at_ms = self._clock.wall()
        requested = names_in(x509.load_der_x509_csr(csr).extensions)
        names = permitted_names(requested, self._replica.state, node, mesh_address)
        certificate = sign_request(authority, node, csr, serial=x509.random_serial_number(), at_ms=at_ms, names=names)
        return certificate, certificate_record(certificate, authority.fingerprint)

    def _request_id(self) -> RequestId:
        return RequestId(self._ids.fresh())


def certificate_record(certificate: bytes, authority: str) -> CertificateRecord:
    """Return the state record of a certificate signed by the CA with fingerprint `authority`."""
    parsed = load_certificate(certificate)
    return CertificateRecord(
        serial=f"{parsed.serial_number:x}",
        fingerprint=fingerprint_of(certificate),
        not_after_ms=lifetime_of(parsed)[1],
        authority=authority,
    )
