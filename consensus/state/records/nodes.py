"""Records of nodes: their certificates, addresses, drains and removal."""

import msgspec

from consensus.state.records.base import Record
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAddresses, NodeAvailability, Transport
from orca.model.units import WallMs


class CertificateRecord(Record, frozen=True, kw_only=True):
    """A node certificate from the cluster CA: its serial and SHA-256 fingerprint, both in hex.

    `authority` is the fingerprint of the signing CA.
    """

    serial: str
    fingerprint: str
    not_after_ms: WallMs
    authority: str = ""


class DrainRecord(Record, frozen=True, kw_only=True):
    """The actor, time and reason of a cordon or drain. A drain stops waiting at `deadline_at_ms`."""

    since_ms: WallMs
    actor: str
    reason: str = ""
    deadline_at_ms: WallMs | None = None
    with_volumes: bool = False


class TunnelEndpoint(Record, frozen=True, kw_only=True):
    """Where a node accepts tunnel traffic: an IP address and a UDP port. `public_key` is WireGuard's, in base64."""

    transport: Transport
    host: str
    port: int
    public_key: str = ""


class NodeRecord(Record, frozen=True, kw_only=True):
    """A member of the cluster.

    `key` is the hex SHA-256 of its public key, and `wrap_key` the X25519 key that data keys are wrapped for; both are
    empty until reported. Only the listed `certificates` are valid, even if the cluster CA signed others. `labels` are
    set by operators, in addition to those in the node's configuration. `schema` is the latest that its release
    supports. `subnets` are the parts of the cluster network that are routed to it, through `tunnel` if it has one.
    Since schema 6, a node that `is_witness` votes and does nothing else.
    """

    id: NodeId
    name: str
    admitted_at_ms: WallMs
    role: NodeRole = NodeRole.MEMBER
    addresses: NodeAddresses = NodeAddresses()
    key: str = ""
    wrap_key: bytes = b""
    certificates: tuple[CertificateRecord, ...] = ()
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    availability: NodeAvailability = NodeAvailability.ACTIVE
    drain: DrainRecord | None = None
    schema: int = 1
    release: str = ""
    subnets: tuple[str, ...] = ()
    tunnel: TunnelEndpoint | None = None
    is_witness: bool = False


class RevokedNode(Record, frozen=True, kw_only=True):
    """A removed node, whose identity can never be admitted again."""

    id: NodeId
    name: str
    at_ms: WallMs
    actor: str
    reason: str = ""
    key: str = ""
    certificates: tuple[CertificateRecord, ...] = ()
