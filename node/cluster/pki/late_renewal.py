"""Renew the expired certificate of a node that cannot sign one itself.

The mesh rejects that node, so it asks a member's join listener. Its signing request proves that it has the key that the
state registers for it, which neither a stranger nor a removed node does.
"""

from contextlib import closing
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.cluster.pki.messages import (
    RESPONSE_BYTES_MAX,
    ErrorResponse,
    Renewed,
    RenewRequest,
    decode_message,
    encode_message,
    error_of,
)
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.network.listen_addresses import split_host_port
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_any
from node.mesh.tls_socket import TlsStream, connect
from orca.errors import NodeUnreachableError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId

TIMEOUT_S: Final = 10.0


async def renew_expired(credentials: NodeCredentials, state: ClusterState, csr: bytes) -> bytes:
    """Return a certificate from the first member that issues one. Raises NotAvailableError."""
    addresses = {}
    for node, record in state.nodes.items():
        address = split_host_port(record.addresses.mesh)
        if address is not None and record.role is NodeRole.MEMBER and node != credentials.keys.node:
            addresses[node] = address

    async def ask(node: NodeId) -> bytes:
        with (
            trio.move_on_after(TIMEOUT_S),
            closing(await connect(*addresses[node], credentials.renewal_context())) as pipe,
        ):
            credentials.authorize(pipe.certificate or b"")
            frames = FrameStream(TlsStream(pipe, RESPONSE_BYTES_MAX), bytes_max=RESPONSE_BYTES_MAX)
            await frames.receive()  # the offer, which only a new node needs
            await frames.send((encode_message(RenewRequest(csr=csr, node=credentials.keys.node)),))
            response = decode_message(await frames.receive())
            if isinstance(response, ErrorResponse):
                raise error_of(response)
            if isinstance(response, Renewed):
                return response.certificate
        raise NodeUnreachableError(f"sent no certificate within {TIMEOUT_S:g} s")

    _, certificate = await ask_any(addresses, ask, lambda reasons: f"no member renewed it: {'; '.join(reasons[:5])}")
    return certificate
