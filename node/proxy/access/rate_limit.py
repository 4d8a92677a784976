"""Rate limiting with the generic cell rate algorithm (ITU-T I.371). No I/O.

Only the theoretical arrival time is stored for each key. This is equivalent to a token bucket, but needs no timer and 8
bytes per client.
"""

from functools import lru_cache
from ipaddress import ip_address
from typing import Final

from node.proxy.access.cluster_rate_limit import ClusterRates
from orca.model.spec.route_rules import RateSpec

KEYS_MAX: Final = 100_000
_ROUNDING_S: Final = 1e-9


class RateLimiter:
    """Tracks at most `KEYS_MAX` keys; an evicted key starts again with a full burst.

    With `demand`, limits are shared with other nodes.
    """

    def __init__(self, keys_max: int = KEYS_MAX, demand: ClusterRates | None = None) -> None:
        self._demand = demand
        self._due: dict[tuple[str, str], float] = {}
        self._keys_max = keys_max

    def take(self, key: tuple[str, str], rate: RateSpec, now: float) -> float:
        """Count a request for `key` and return 0 if it is allowed; otherwise return the seconds to wait."""
        if self._demand is not None:
            self._demand.count(key, rate.requests / rate.per_s)
        early_s = self.early_s(key, rate, now)
        interval_s, at_once = self._terms(key, rate)
        due = min(max(self._due.pop(key, now), now), now + at_once * interval_s)
        self._due[key] = due if early_s else due + interval_s
        if len(self._due) > self._keys_max:
            self._forget(now)
        return early_s

    def early_s(self, key: tuple[str, str], rate: RateSpec, now: float) -> float:
        """Return what `take` would, without counting the request."""
        interval_s, at_once = self._terms(key, rate)
        # Cap the debt at one burst, so that debt from when the share was small does not outlast its growth.
        early_s = min(self._due.get(key, now) - now, at_once * interval_s) - (at_once - 1) * interval_s
        return early_s if early_s > _ROUNDING_S else 0.0

    def _terms(self, key: tuple[str, str], rate: RateSpec) -> tuple[float, float]:
        """Return the request interval in seconds and the burst size for this node's share of the limit."""
        share = self._demand.shares.get(key, 1.0) if self._demand is not None and self._demand.shares else 1.0
        return rate.per_s / rate.requests / share, max(1.0, (rate.burst or rate.requests) * share)

    def __len__(self) -> int:
        return len(self._due)

    def _forget(self, now: float) -> None:
        """Evict a sixteenth of the keys, to amortize the cost: those with a full bucket first, then the oldest."""
        wanted = self._keys_max - self._keys_max // 16
        oldest = list(self._due.items())[: 2 * (self._keys_max - wanted) + 1]
        for key in (*(key for key, due in oldest if due <= now), *(key for key, _ in oldest)):
            if len(self._due) <= wanted:
                return
            self._due.pop(key, None)


@lru_cache(maxsize=4096)
def client_key(address: str) -> str:
    """Return the key that identifies a client: its IPv4 address or its IPv6 /64, which one household owns."""
    if ":" not in address:
        return address
    return ip_address(address.partition("%")[0]).exploded[:19]
