"""Records of managed DNS zones and floating IPs (schema 3)."""

import msgspec

from consensus.state.records.base import Record
from orca.model.ids import StateRevision
from orca.model.ingress.public_address import DnsProvider


class DomainStatus(Record, frozen=True, kw_only=True):
    """The A and AAAA records of a name, whether this cluster owns them, and why it cannot keep them up to date."""

    addresses: tuple[str, ...] = ()
    is_owned: bool = False
    problem: str = ""
    fix: str = ""


class ZoneRecord(Record, frozen=True, kw_only=True):
    """A zone whose account is in the secret `zone_secret(name)`. `version` changes with every request of an admin.

    `adopting` lists the names to take over once. `domains` is the result of the last complete update, which ran in Raft
    epoch `epoch`, and `failure` says why a later one failed. The last attempt saw `reported_version`.
    """

    name: str
    provider: DnsProvider
    ttl_s: int
    version: StateRevision
    allow_private: bool = False
    adopting: tuple[str, ...] = ()
    domains: dict[str, DomainStatus] = msgspec.field(default_factory=dict)
    epoch: int | None = None
    failure: str = ""
    reported_version: StateRevision = StateRevision(0)


class FloatingIpRecord(Record, frozen=True, kw_only=True):
    """An address that one node at a time holds."""

    address: str
    interface: str = ""
