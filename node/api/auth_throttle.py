"""Rate-limit authentication failures by address, in bounded memory. No I/O."""

from ipaddress import IPv6Address, ip_address
from typing import Final

from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

BURST: Final = 10
"""Failures per address that get a normal error response; enough for a user who mistypes a token."""
REFILL_PER_S: Final = 0.5
BURST_IN_ALL: Final = 200
REFILL_IN_ALL_PER_S: Final = 20.0
ADDRESSES_MAX: Final = 4096
_PREFIX_BITS: Final = 64


class FailureLimiter:
    """Counts authentication failures per address and in total.

    A valid token is never blocked: lookups take microseconds and 256 random bits cannot be guessed, so a lockout would
    only let an attacker deny service to others behind the same address. The limit bounds the cost of failures: a client
    over it gets a short response and is disconnected, and nothing is logged.
    """

    def __init__(self, now: Instant, *, addresses_max: int = ADDRESSES_MAX, burst: int = BURST) -> None:
        self._burst = burst
        self._addresses_max = addresses_max
        self._buckets: dict[str, TokenBucket] = {}
        self._all = TokenBucket(REFILL_IN_ALL_PER_S, BURST_IN_ALL, now)
        self.failures = 0
        """Failures within the limit since startup."""
        self.refused = 0
        """Failures over the limit since startup."""

    def __len__(self) -> int:
        return len(self._buckets)

    def fail(self, address: str, now: Instant) -> bool:
        """Count a failure from `address`; return False if it is over the limit."""
        key = client_key(address)
        bucket = self._buckets.pop(key, None) or TokenBucket(REFILL_PER_S, self._burst, now)
        self._buckets[key] = bucket  # most recently used last
        if len(self._buckets) > self._addresses_max:
            del self._buckets[next(iter(self._buckets))]
        is_within_limit = bucket.take(now) and self._all.take(now)
        self.failures += is_within_limit
        self.refused += not is_within_limit
        return is_within_limit


def client_key(address: str) -> str:
    """Return the key for `address`. IPv6 addresses are grouped by /64, since one host may own them all."""
    try:
        found = ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(found, IPv6Address):
        if found.ipv4_mapped is not None:
            return str(found.ipv4_mapped)
        return f"{int(found) >> (128 - _PREFIX_BITS):x}/{_PREFIX_BITS}"
    return str(found)
