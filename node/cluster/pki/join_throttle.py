"""Rate limit invalid join tokens, per address and overall, in bounded memory. No I/O."""

from ipaddress import IPv4Address, ip_address
from typing import Final

from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

ADDRESS_BURST: Final = 10.0
ADDRESS_PER_S: Final = 1 / 6
"""Ten per minute and address: enough for typos, useless for guessing 128 bits."""
TOTAL_BURST: Final = 200.0
TOTAL_PER_S: Final = 20.0
ADDRESSES_MAX: Final = 1_024


class JoinThrottle:
    """Token buckets for failed attempts; successful ones are free.

    IPv6 addresses are grouped by /64, which one client typically controls. When the table is full, the address with the
    oldest failure is evicted; the global bucket keeps counting. An address without failures is never throttled, so a
    flood of invalid tokens from elsewhere locks no one out.
    """

    def __init__(self) -> None:
        self._addresses: dict[str, TokenBucket] = {}
        self._total = TokenBucket(TOTAL_PER_S, TOTAL_BURST, 0.0)
        self.failures = 0
        """Failed attempts since startup."""
        self.refused = 0
        """Attempts rejected without checking the token."""

    def wait_s(self, address: str, now: Instant) -> float:
        """Return how long `address` must wait; 0 if it may try now."""
        bucket = self._addresses.get(_group(address))
        if bucket is None:
            return 0.0
        waited = max(bucket.wait_s(now), self._total.wait_s(now))
        self.refused += waited > 0
        return waited

    def failed(self, address: str, now: Instant) -> None:
        """Record an invalid token from `address`."""
        self.failures += 1
        group = _group(address)
        bucket = self._addresses.pop(group, None) or TokenBucket(ADDRESS_PER_S, ADDRESS_BURST, now)
        bucket.charge(now)
        self._total.charge(now)
        if len(self._addresses) >= ADDRESSES_MAX:
            del self._addresses[next(iter(self._addresses))]
        self._addresses[group] = bucket

    def __len__(self) -> int:
        return len(self._addresses)


def _group(address: str) -> str:
    try:
        parsed = ip_address(address.partition("%")[0])
    except ValueError:
        return address[:64]
    if isinstance(parsed, IPv4Address):
        return str(parsed)
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return (int(parsed) >> 64).to_bytes(8, "big").hex()
