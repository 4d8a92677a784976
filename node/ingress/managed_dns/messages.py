"""Record sets, and the JSON lines that the daemon and its provider process exchange."""

import msgspec

from orca.model.ingress.public_address import DnsAccount


class RecordSet(msgspec.Struct, frozen=True):
    """All records of one name and type. Names are lower-case and have no final dot; TXT values have no quotes.

    A set that `is_proxied` sends clients through the provider's own servers, and the provider chooses its TTL.
    """

    name: str
    type: str
    values: frozenset[str] = frozenset()
    ttl_s: int = 0
    is_proxied: bool = False


class RecordChange(msgspec.Struct, frozen=True):
    """Replaces a record set. One without values does not exist."""

    before: RecordSet
    after: RecordSet


class ReadZone(msgspec.Struct, frozen=True, tag=True):
    """The first request."""

    zone: str
    account: DnsAccount


class WriteChange(msgspec.Struct, frozen=True, tag=True):
    """Starts a change. Nothing is sent after `deadline` on the boot clock."""

    change: RecordChange
    deadline: float


class AwaitChanges(msgspec.Struct, frozen=True, tag=True):
    """Wait until the provider has carried out the changes that were started."""


class AwaitText(msgspec.Struct, frozen=True, tag=True):
    """Wait until the zone's name servers serve a TXT record."""

    name: str
    value: str


type Request = ReadZone | WriteChange | AwaitChanges | AwaitText


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """`retry_s` is the pause that a rate limit demands. `rejected` says, by record name, why a change failed."""

    rejected: dict[str, str] = {}
    records: tuple[RecordSet, ...] = ()
    problem: str = ""
    retry_s: float = 0.0
