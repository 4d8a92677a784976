"""What the daemon and its ACME process exchange, one JSON message a line. No I/O.

The daemon sends one request. During an order, it responds to each `ServeChallenge` with an empty line once the response
is published. Any other reply is the last.
"""

import msgspec

from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from orca.model.units import WallMs


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """An account at the CA at `directory`, with its P-256 `key` (PKCS #8, DER).

    `key_id` and `binding` are the optional external account binding. `roots` (PEM), if given, replace the host's
    authorities for the CA's HTTPS endpoint.
    """

    directory: str
    key: bytes
    contacts: tuple[str, ...] = ()
    key_id: str = ""
    binding: str = ""
    roots: str = ""


class OrderCertificate(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Order a certificate with the first of `kinds` that the CA offers. It renews `predecessor` (PEM), if given."""

    account: Account
    domain: str
    kinds: tuple[ChallengeType, ...]
    predecessor: bytes = b""


class QueryRenewal(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Ask when the CA wants `certificate` (PEM) to be renewed (RFC 9773)."""

    account: Account
    certificate: bytes


class ServeChallenge(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Publish `response`; the CA is about to validate it."""

    response: ChallengeResponse


class Issued(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The new private key, followed by its certificate chain."""

    pem: bytes


class RenewalTime(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """A time within the CA's renewal window; None if it suggests none."""

    at_ms: WallMs | None


class Failed(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The request has failed. `kind` is the CA's error type (RFC 8555 §6.7), and `retry_s` its Retry-After."""

    message: str
    kind: str = ""
    retry_s: float = 0.0


type Request = OrderCertificate | QueryRenewal
type Reply = ServeChallenge | Issued | RenewalTime | Failed
