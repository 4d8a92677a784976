"""Records of the public certificate authority, and of the orders placed with it."""

from consensus.state.records.base import Record
from orca.model.ids import NodeId, SecretId
from orca.model.units import WallMs


class IssuerRecord(Record, frozen=True, kw_only=True):
    """The public CA, identified by its ACME directory URL. The user who set it agreed to its terms.

    `roots` (PEM) replace the host's trust store for the CA's HTTPS endpoint. `key_id` and `binding_secret` are for CAs
    that require external account binding (RFC 8555 §7.3.4).
    """

    directory: str
    agreed_at_ms: WallMs
    agreed_by: str
    contacts: tuple[str, ...] = ()
    roots: str = ""
    key_id: str = ""
    binding_secret: SecretId | None = None


class OrderClaim(Record, frozen=True, kw_only=True):
    """A claim on an order, held by `node` since `at_ms`."""

    node: NodeId
    at_ms: WallMs


class OrderRecord(Record, frozen=True, kw_only=True):
    """The status of the certificate for `domain`.

    The next order is due at `next_at_ms`. The current certificate, signed by `issuer`, expires at `until_ms`.
    `failures` counts consecutive failures; the last one was `failure`, at `failed_at_ms`.
    """

    domain: str
    next_at_ms: WallMs
    claim: OrderClaim | None = None
    issuer: str = ""
    until_ms: WallMs | None = None
    failures: int = 0
    failure: str = ""
    failed_at_ms: WallMs | None = None
