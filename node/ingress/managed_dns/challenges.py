"""Publish DNS-01 challenge responses in managed zones."""

from collections.abc import Awaitable, Callable

import trio

from consensus.state.records.public_address import ZoneRecord
from node.ingress.managed_dns.messages import RecordChange, RecordSet
from node.ingress.managed_dns.zone_session import zone_session
from orca.model.ingress.public_address import DnsAccount


class ZoneChallenges:
    """`account` decrypts the account of a zone."""

    def __init__(self, account: Callable[[str], Awaitable[DnsAccount]]) -> None:
        self._account = account
        self._lock = trio.Lock()  # a domain and its wildcard share one record set

    async def change(self, zone: ZoneRecord, action: str, name: str, value: str) -> None:
        """`add` a TXT value and wait until it is served, or `remove` it. Raises NotAvailableError."""
        async with zone_session() as session:
            async with self._lock:
                records = await session.read(zone.name, await self._account(zone.name))
                before = next((one for one in records if (one.name, one.type) == (name, "TXT")), RecordSet(name, "TXT"))
                values = before.values | {value} if action == "add" else before.values - {value}
                if values != before.values:
                    await session.write(
                        RecordChange(before, RecordSet(name, "TXT", values, before.ttl_s or zone.ttl_s))
                    )
            if action == "add":
                await session.wait_visible(name, value)
