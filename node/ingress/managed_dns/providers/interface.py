"""The interface of a DNS provider."""

from collections.abc import Callable, Iterable
from ipaddress import ip_address
from typing import Final, NamedTuple, Protocol

from node.ingress.managed_dns.messages import RecordChange, RecordSet

TIMEOUT_S: Final = 10.0
type Steps = Iterable[Callable[[], object]]


class PendingAction(NamedTuple):
    """The result of a step that the provider carries out later. `wait` returns why it failed, or an empty string."""

    wait: Callable[[], str]


class ProviderError(Exception):
    """A failure with a message for the user. `retry_s` is the pause that a rate limit demands."""

    def __init__(self, message: str, retry_s: float = 0.0) -> None:
        super().__init__(message, retry_s)


class Provider(Protocol):
    """One zone."""

    def read(self) -> Iterable[RecordSet]:
        """Return all records."""

    def steps(self, change: RecordChange) -> Steps:
        """Return the calls that make a change. No prefix of them may empty a set that is to keep values."""


def plain_value(kind: str, text: str) -> str:
    """Return a record's value as `RecordSet` has it."""
    if kind == "AAAA":
        return str(ip_address(text))
    return text.removeprefix('"').removesuffix('"') if kind == "TXT" else text


def zone_file_values(records: RecordSet) -> list[str]:
    """Return the values as a zone file has them."""
    return [f'"{one}"' if records.type == "TXT" else one for one in sorted(records.values)]


def record_sets(records: Iterable[tuple[str, str, str, int]]) -> list[RecordSet]:
    """Group records, each a name, type, value and TTL."""
    groups: dict[tuple[str, str], dict[str, int]] = {}
    for name, kind, text, ttl_s in records:
        groups.setdefault((name.lower().removesuffix("."), kind), {})[plain_value(kind, text)] = ttl_s
    return [RecordSet(*key, frozenset(values), max(values.values())) for key, values in groups.items()]
