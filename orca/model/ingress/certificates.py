"""API bodies for ACME certificates."""

import msgspec

from orca.model.ids import RequestId, ServiceId
from orca.model.observation import Observation
from orca.model.units import WallMs


class CertificateView(msgspec.Struct, frozen=True, kw_only=True):
    """Certificate status of `domain`.

    `issuer` signed the current certificate, which expires at `until_ms`; if it is empty, the cluster CA is used.
    `next_at_ms` is the time of the next order. `failures` counts consecutive failures.
    """

    domain: str
    service: ServiceId | None = None
    issuer: str = ""
    until_ms: WallMs | None = None
    next_at_ms: WallMs | None = None
    is_ordered: bool = False
    failures: int = 0
    failure: str = ""
    failed_at_ms: WallMs | None = None


class IssuerView(msgspec.Struct, frozen=True, kw_only=True):
    """The configured ACME CA. `agreed_by` accepted its terms of service."""

    directory: str
    contacts: tuple[str, ...]
    agreed_at_ms: WallMs
    agreed_by: str
    key_id: str = ""


class CertificatesReply(msgspec.Struct, frozen=True, kw_only=True):
    """Certificates, sorted by domain. `issuer` is null if ACME is not configured."""

    observation: Observation
    certificates: tuple[CertificateView, ...] = ()
    issuer: IssuerView | None = None


class UseIssuerRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the ACME CA by its directory URL. An empty `directory` disables ACME.

    `agree` accepts the CA's terms of service. `roots` (PEM) replaces the system trust store for its HTTPS endpoint.
    `key_id` and `key_secret` (the name of a cluster secret) configure external account binding.
    """

    directory: str
    agree: bool = False
    contacts: tuple[str, ...] = ()
    roots: str = ""
    key_id: str = ""
    key_secret: str = ""
    request_id: RequestId | None = None
