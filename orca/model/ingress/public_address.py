"""API bodies for managed DNS zones and floating IPs."""

import enum

import msgspec

from orca.model.ids import RequestId
from orca.model.observation import Observation


class DnsProvider(enum.Enum):
    """The service or protocol through which a zone is changed."""

    CLOUDFLARE = "cloudflare"
    HETZNER = "hetzner"
    RFC2136 = "rfc2136"
    ROUTE53 = "route53"


class DnsAccount(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Access to a zone. `server` is the primary name server for RFC 2136, and otherwise replaces the API's URL.

    `key_id` is the TSIG key as `[ALGORITHM:]NAME`, or the AWS access key ID.
    """

    provider: DnsProvider
    secret: str
    key_id: str = ""
    server: str = ""

    def __repr__(self) -> str:
        return f"DnsAccount({self.provider.value})"


class ZoneRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Manage a zone. With `allow_private`, a node without a public address is published with its private one."""

    account: DnsAccount
    ttl_s: int | None = None
    allow_private: bool = False
    request_id: RequestId | None = None


class FloatingIpRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Add a floating IP. By default each node uses its interface on the address's network."""

    interface: str = ""
    request_id: RequestId | None = None


class ZoneView(msgspec.Struct, frozen=True, kw_only=True):
    """A managed zone. `problem` says why its last update failed."""

    zone: str
    provider: DnsProvider
    ttl_s: int
    allow_private: bool = False
    problem: str = ""


class ManagedDomainView(msgspec.Struct, frozen=True, kw_only=True):
    """A domain in a managed zone, with its records as of the last update. `is_pending` while one is awaited."""

    domain: str
    zone: str
    addresses: tuple[str, ...] = ()
    is_owned: bool = False
    is_pending: bool = False
    problem: str = ""
    fix: str = ""


class FloatingIpView(msgspec.Struct, frozen=True, kw_only=True):
    """A floating IP, with the names of the node that holds it and of those that can."""

    address: str
    interface: str = ""
    holder: str = ""
    candidates: tuple[str, ...] = ()
    problem: str = ""


class PublicNodeView(msgspec.Struct, frozen=True, kw_only=True):
    """A node's addresses for DNS. `problem` says why clients should not be sent to it."""

    name: str
    addresses: tuple[str, ...] = ()
    problem: str = ""


class PublicAddressReply(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that sends clients to the cluster."""

    observation: Observation
    zones: tuple[ZoneView, ...] = ()
    domains: tuple[ManagedDomainView, ...] = ()
    floating_ips: tuple[FloatingIpView, ...] = ()
    nodes: tuple[PublicNodeView, ...] = ()
