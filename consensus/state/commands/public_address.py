"""Commands for managed DNS zones and floating IPs."""

import msgspec

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.records.public_address import DomainStatus
from orca.model.ids import StateRevision
from orca.model.ingress.public_address import DnsProvider


class PutZone(Change, frozen=True, kw_only=True, tag="put_zone"):
    """Manage a zone or change its settings. `ciphertext` is its encrypted account."""

    zone: str
    provider: DnsProvider
    ttl_s: int
    key_version: int
    ciphertext: bytes
    allow_private: bool = False


class RemoveZone(Change, frozen=True, kw_only=True, tag="remove_zone"):
    """Forget a zone and its account. Its records stay."""

    zone: str


class AdoptDomain(Change, frozen=True, kw_only=True, tag="adopt_domain"):
    """Take over the A and AAAA records of a routed domain."""

    pattern: str


class ReportZone(SystemCommand, frozen=True, kw_only=True, tag="report_zone"):
    """Record the result of an update that began at the zone's `version`."""

    zone: str
    version: StateRevision
    epoch: int = 0
    domains: dict[str, DomainStatus] = msgspec.field(default_factory=dict)
    failure: str = ""


class PutFloatingIp(Change, frozen=True, kw_only=True, tag="put_floating_ip"):
    """Add a floating IP or change its interface."""

    floating_ip: str
    interface: str = ""


class RemoveFloatingIp(Change, frozen=True, kw_only=True, tag="remove_floating_ip"):
    """Remove a floating IP."""

    floating_ip: str


PublicAddressCommand = PutZone | RemoveZone | AdoptDomain | ReportZone | PutFloatingIp | RemoveFloatingIp
