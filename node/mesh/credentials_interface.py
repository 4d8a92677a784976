"""The interface through which the mesh gets its TLS identity and authorizes peers."""

import ssl
from typing import Final, Protocol

from orca.model.ids import NodeId

MESH_ALPN: Final = "orca-mesh/1"
JOIN_ALPN: Final = "orca-join/1"


class Credentials(Protocol):
    """Called for every connection, so that renewals apply immediately; implementations should cache."""

    def server_context(self) -> ssl.SSLContext:
        """Return a `server_context()` loaded with this node's chain and the cluster's CAs."""
        ...

    def client_context(self) -> ssl.SSLContext:
        """Return a `client_context()` loaded with this node's chain and the cluster's CAs."""
        ...

    def authorize(self, certificate: bytes) -> NodeId:
        """Return the node id for `certificate`, the peer's leaf in DER.

        Raises ForbiddenError if it is unknown, revoked, expired or from another cluster.
        """
        ...


def server_context() -> ssl.SSLContext:
    """Create the listener's TLS 1.3 context; the caller loads the chain and CAs.

    A client certificate is optional, because joining nodes have none. One not signed by the CAs fails the handshake.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_OPTIONAL
    context.num_tickets = 0  # no resumption, so revocation is checked on every connection
    context.set_alpn_protocols([MESH_ALPN, JOIN_ALPN])
    return context


def client_context(alpn: str = MESH_ALPN) -> ssl.SSLContext:
    """Create a TLS 1.3 client context without hostname checks; the caller loads the chain and CAs."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.set_alpn_protocols([alpn])
    return context
