"""Wait until a zone's authoritative name servers have a TXT record, since a CA checks only once."""

import time
from collections.abc import Sequence
from typing import Final

import dns.exception
import dns.flags
import dns.message
import dns.query
import dns.resolver

from node.ingress.managed_dns.messages import AwaitText, ReadZone, RecordSet
from node.ingress.managed_dns.providers.interface import ProviderError
from node.ingress.managed_dns.providers.rfc2136 import primary_address
from orca.model.ingress.public_address import DnsProvider

WAIT_S: Final = 100.0
UNVERIFIED_S: Final = 30.0
"""The time allowed for a name server that this host cannot ask."""
ANYCAST_S: Final = 10.0
"""The CA may reach another site of a cloud provider than this host does."""


def wait_visible(opened: ReadZone, records: Sequence[RecordSet], text: AwaitText) -> None:
    """Raises ProviderError if a name server keeps responding without the record."""
    began, is_cloud = time.monotonic(), opened.account.provider is not DnsProvider.RFC2136
    servers = {one: 53 for name in _lookup(records, opened.zone, "NS") for one in _lookup(records, name, "A")}
    if not is_cloud:
        servers.update([primary_address(opened.account)])
    while True:
        answers = {host: _has_text(host, port, text) for host, port in servers.items()}
        lagging, waited_s = [host for host, answer in answers.items() if answer is False], time.monotonic() - began
        if (answers and all(answers.values())) or (not lagging and waited_s > UNVERIFIED_S):
            time.sleep(ANYCAST_S if is_cloud else 0)
            return
        if waited_s > WAIT_S:
            raise ProviderError(f"the name server {lagging[0]} does not serve {text.name} after {WAIT_S:g} s")
        time.sleep(1)


def _lookup(records: Sequence[RecordSet], name: str, kind: str) -> list[str]:
    name = name.lower().removesuffix(".")
    listed = [value for one in records if (one.name, one.type) == (name, kind) for value in one.values]
    try:
        return listed or [one.to_text() for one in dns.resolver.resolve(f"{name}.", kind)]
    except dns.exception.DNSException:
        return []


def _has_text(host: str, port: int, text: AwaitText) -> bool | None:
    try:
        response, _ = dns.query.udp_with_fallback(dns.message.make_query(text.name, "TXT"), host, 2, port)
    except OSError, EOFError, dns.exception.DNSException:
        return None
    if not response.flags & dns.flags.AA:
        return None
    return any(one.to_text() == f'"{text.value}"' for found in response.answer for one in found)
