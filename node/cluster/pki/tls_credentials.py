"""The node's TLS contexts and peer authorization, based on the current cluster state."""

import ssl
from collections.abc import Callable
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import fingerprint_of, is_signed_by, lifetime_of, load_certificate, load_key
from node.cluster.pki.local_key_store import NodeKeys, OwnTrust
from node.cluster.pki.peer_verification import verify_certificate
from node.cluster.pki.renewal_policy import Lifetime
from node.core.clock.node_clock import earliest_time
from node.core.host.tls_key_loading import chain_file
from node.mesh import credentials_interface as mesh
from orca.errors import StoreCorruptError
from orca.model.access.sessions import RELAY_ALPN
from orca.model.ids import ClusterId, NodeId
from orca.timing.clock_rng_ids import Clock

_NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. It would use the host's clock, so `authorize` checks the dates instead."""


class NodeCredentials:
    """The mesh's `Credentials`, built from the node's keys and the replicated state.

    `is_current` returns whether the local state is up to date; see `peer_verification`. Contexts are rebuilt when the
    certificate or the CAs change.
    """

    def __init__(
        self,
        cluster: ClusterId,
        keys: NodeKeys,
        own: OwnTrust,
        *,
        state: Callable[[], ClusterState],
        clock: Clock,
        is_current: Callable[[], bool],
    ) -> None:
        self.cluster = cluster
        self.keys = keys
        self.own = own
        self._state = state
        self._clock = clock
        self._is_current = is_current
        self._made_for: tuple[object, ...] = ()
        self._lifetime: tuple[object, Lifetime] | None = None
        self._contexts: tuple[ssl.SSLContext, ssl.SSLContext, ssl.SSLContext] | None = None

    def anchors(self) -> tuple[bytes, ...]:
        """Return the trusted CAs: those in the state, or those from the join while the state is empty."""
        known = self._state().authorities
        return tuple(one.certificate for one in known.values()) or self.own.authorities

    def cross_certificates(self) -> tuple[bytes, ...]:
        """Return the certificates that link newer CAs to older ones."""
        known = self._state().authorities
        return tuple(one.cross for one in known.values() if one.cross) if known else self.own.cross

    def server_context(self) -> ssl.SSLContext:
        """Return the context for incoming mesh connections."""
        return self._fresh_contexts()[0]

    def client_context(self) -> ssl.SSLContext:
        """Return the context for outgoing mesh connections."""
        return self._fresh_contexts()[1]

    def web_context(self) -> ssl.SSLContext:
        """Return the context for the API, whose clients authenticate with tokens instead of certificates."""
        return self._fresh_contexts()[2]

    def probe_context(self) -> ssl.SSLContext:
        """Return a context that presents this node's certificate to a join listener, and accepts any in return."""
        context = mesh.client_context(mesh.JOIN_ALPN)
        context.verify_mode = ssl.CERT_NONE  # the caller compares the peer's key
        with chain_file(self._chain()) as path:
            context.load_cert_chain(path)
        return context

    def renewal_context(self) -> ssl.SSLContext:
        """Return a context that presents no certificate to a join listener. The caller authorizes the peer's."""
        context = mesh.client_context(mesh.JOIN_ALPN)
        context.load_verify_locations(cadata=b"".join(self.anchors()))
        context.verify_flags |= _NO_CHECK_TIME
        return context

    def authorize(self, certificate: bytes) -> NodeId:
        """Return the node that owns the certificate. Raises ForbiddenError."""
        return verify_certificate(
            certificate,
            self._state(),
            self.anchors(),
            cluster=self.cluster,
            now_ms=self._clock.wall(),
            earliest_ms=earliest_time(self._clock),
            is_current=self._is_current(),
        )

    def lifetime(self) -> Lifetime:
        """Return the validity period and issuer of this node's certificate."""
        known = (*self.anchors(), *self.own.authorities)
        read_from = (self.own.certificate, known)
        if self._lifetime is None or self._lifetime[0] != read_from:  # cached: a signature check takes 0.5 ms
            parsed = load_certificate(self.own.certificate)
            begins, ends = lifetime_of(parsed)
            signer = next((one for one in known if is_signed_by(parsed, load_certificate(one))), b"")
            authority = fingerprint_of(signer) if signer else ""
            self._lifetime = (read_from, Lifetime(not_before_ms=begins, not_after_ms=ends, authority=authority))
        return self._lifetime[1]

    def _fresh_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext, ssl.SSLContext]:
        wanted = (self.own.certificate, self.anchors(), self.cross_certificates())
        if self._contexts is None or wanted != self._made_for:
            contexts = (mesh.server_context(), mesh.client_context(), _web_context())
            authorities = "".join(pem_of(one) for one in self.anchors())
            with chain_file(self._chain()) as path:
                for context in contexts:
                    context.load_cert_chain(path)
                    context.load_verify_locations(cadata=authorities)
                    context.verify_flags |= _NO_CHECK_TIME
            self._contexts, self._made_for = contexts, wanted
        return self._contexts

    def _chain(self) -> bytes:
        key = load_key(self.keys.tls_key).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        shown = [self.own.certificate, *self.cross_certificates()]
        return key + "".join(pem_of(one) for one in shown).encode()


def _web_context() -> ssl.SSLContext:
    """Return a server context for browsers, `curl` and Orca clients. The caller loads the chain."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols([RELAY_ALPN, "http/1.1"])
    return context


def pem_of(certificate: bytes) -> str:
    """Convert a DER certificate to PEM. Raises StoreCorruptError if it is invalid."""
    try:
        return x509.load_der_x509_certificate(certificate).public_bytes(Encoding.PEM).decode()
    except ValueError as error:
        raise StoreCorruptError("a certificate in this node's store is unreadable") from error
