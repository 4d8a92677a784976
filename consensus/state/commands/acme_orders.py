"""Commands that configure the public CA and coordinate ACME orders."""

from consensus.state.commands.base import Change, CommandPart, SystemCommand
from consensus.state.commands.credentials import EncryptedEntry
from orca.model.ids import NodeId, SecretId
from orca.model.units import WallMs


class PutIssuer(Change, frozen=True, kw_only=True, tag="put_issuer"):
    """Use the CA at `directory`, whose terms `actor` accepts. An empty `directory` disables ordering.

    Existing certificates are served until they expire.
    """

    directory: str
    contacts: tuple[str, ...] = ()
    roots: str = ""
    key_id: str = ""
    binding_secret: SecretId | None = None


class OrderNow(Change, frozen=True, kw_only=True, tag="order_now"):
    """Order a certificate for `domain` now, regardless of its schedule."""

    domain: str


class ClaimOrder(SystemCommand, frozen=True, kw_only=True, tag="claim_order"):
    """Give `node` the exclusive right to order a certificate for `domain`."""

    domain: str
    node: NodeId


class IssuedCertificate(CommandPart, frozen=True, kw_only=True):
    """An issued certificate and its key, encrypted, with its issuer and expiry."""

    sealed: EncryptedEntry
    issuer: str
    until_ms: WallMs


class SettleOrder(SystemCommand, frozen=True, kw_only=True, tag="settle_order"):
    """Record the certificate or failure from an order that `node` claimed. The next is due at `next_at_ms`."""

    domain: str
    node: NodeId
    next_at_ms: WallMs
    issued: IssuedCertificate | None = None
    failure: str = ""


class DropOrders(SystemCommand, frozen=True, kw_only=True, tag="drop_orders"):
    """Delete the certificates of domains that are no longer served."""

    domains: tuple[str, ...]


OrderCommand = PutIssuer | OrderNow | ClaimOrder | SettleOrder | DropOrders
