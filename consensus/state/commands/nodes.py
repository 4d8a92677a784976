"""Commands about nodes: admission, certificates, labels, drains, removal."""

from typing import ClassVar

import msgspec

from consensus.state.commands.base import FIRST_SCHEMA, Change, CommandStruct
from consensus.state.records.nodes import CertificateRecord
from orca.model.ids import NodeId, RequestId, TokenId
from orca.model.nodes.facts import NodeAddresses
from orca.model.units import WallMs


class AdmitNode(CommandStruct, frozen=True, kw_only=True, tag="admit_node"):
    """Admit a node or update its record.

    Used by the founding node, and by each node for itself at startup; new nodes use `RedeemJoinToken`. None, 0 and
    empty values leave a field unchanged. `key` is the hex SHA-256 of the node's public key and `wrap_key` its X25519
    key; each can be set once. `schema` is the latest that its `release` supports.
    """

    since: ClassVar[int] = FIRST_SCHEMA

    node: NodeId
    name: str
    request_id: RequestId | None = None
    actor: str = ""
    origin: str = ""
    addresses: NodeAddresses | None = None
    key: str = ""
    wrap_key: bytes = b""
    certificate: CertificateRecord | None = None
    schema: int = 0
    release: str = ""
    is_witness: bool | None = None


class RedeemJoinToken(Change, frozen=True, kw_only=True, tag="redeem_join_token"):
    """Admit a node that presented the secret of `token`, consuming one use.

    `secret_hash` is the SHA-256 of the presented secret. The same node with the same key may retry, for example after a
    lost response, without consuming another use.
    """

    token: TokenId
    secret_hash: bytes
    node: NodeId
    name: str
    key: str
    addresses: NodeAddresses
    certificate: CertificateRecord
    schema: int
    release: str = ""
    wrap_key: bytes = b""


class RecordCertificate(Change, frozen=True, kw_only=True, tag="record_certificate"):
    """Record a node's new certificate. `retires_others` invalidates its other certificates."""

    since: ClassVar[int] = FIRST_SCHEMA

    node: NodeId
    certificate: CertificateRecord
    retires_others: bool = False


class LabelNode(Change, frozen=True, kw_only=True, tag="label_node"):
    """Set and remove labels of a node."""

    node: NodeId
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    remove: tuple[str, ...] = ()


class CordonNode(Change, frozen=True, kw_only=True, tag="cordon_node"):
    """Stop placing new work on the node; its existing allocations stay."""

    node: NodeId
    reason: str = ""


class DrainNode(Change, frozen=True, kw_only=True, tag="drain_node"):
    """Stop placing new work on the node and move its allocations away, by `deadline_at_ms` if set."""

    node: NodeId
    reason: str = ""
    deadline_at_ms: WallMs | None = None
    with_volumes: bool = False


class UndrainNode(Change, frozen=True, kw_only=True, tag="undrain_node"):
    """Make a cordoned or drained node eligible for work again."""

    node: NodeId


class LeaveNode(Change, frozen=True, kw_only=True, tag="leave_node"):
    """Remove a node at its own request. Its certificates become invalid, but it can rejoin with a new token.

    Rejected while it has running allocations, unless `is_forced`.
    """

    node: NodeId
    is_forced: bool = False


class RemoveNode(Change, frozen=True, kw_only=True, tag="remove_node"):
    """Remove a node permanently, revoking its certificates and identity.

    Rejected while it has running allocations, unless `is_forced`.
    """

    since: ClassVar[int] = FIRST_SCHEMA

    node: NodeId
    reason: str = ""
    is_forced: bool = False


NodeCommand = (
    AdmitNode
    | RedeemJoinToken
    | RecordCertificate
    | LabelNode
    | CordonNode
    | DrainNode
    | UndrainNode
    | LeaveNode
    | RemoveNode
)
