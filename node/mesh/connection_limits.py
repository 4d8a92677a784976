"""Rate and concurrency limits for peers. No I/O."""

from collections import OrderedDict, deque
from typing import Final

from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

ADDRESSES_MAX: Final = 4096


class AddressRates:
    """A token bucket per source address, with least recently used eviction."""

    def __init__(self, rate_per_s: float, burst: float) -> None:
        self._rate_per_s = rate_per_s
        self._burst = burst
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def take(self, address: str, now: Instant) -> bool:
        """Take a token for `address`; return whether one was available."""
        bucket = self._buckets.get(address)
        if bucket is None:
            bucket = self._buckets[address] = TokenBucket(self._rate_per_s, self._burst, now)
            if len(self._buckets) > ADDRESSES_MAX:
                self._buckets.popitem(last=False)
        self._buckets.move_to_end(address)
        return bucket.take(now)

    def __len__(self) -> int:
        return len(self._buckets)


class PendingConnections[T]:
    """A bounded set of unauthenticated connections that no single address can monopolize.

    When it is full, the oldest entry of the address with the most entries is evicted. A legitimate handshake takes a
    few milliseconds, so eviction hits connections that only hold a slot.
    """

    def __init__(self, places: int) -> None:
        self._places = places
        self._by_address: dict[str, deque[T]] = {}
        self._count = 0

    def enter(self, address: str, guest: T) -> T | None:
        """Add `guest` and return the entry evicted for it, if any."""
        evicted = None
        if self._count >= self._places:
            longest = max(self._by_address, key=lambda one: len(self._by_address[one]) + (one == address))
            evicted = self._by_address[longest][0]
            self.leave(longest, evicted)
        self._by_address.setdefault(address, deque()).append(guest)
        self._count += 1
        return evicted

    def leave(self, address: str, guest: T) -> None:
        """Remove `guest`, unless it was already evicted."""
        waiting = self._by_address.get(address)
        if waiting is None or guest not in waiting:
            return
        waiting.remove(guest)
        self._count -= 1
        if not waiting:
            del self._by_address[address]

    def __len__(self) -> int:
        return self._count
