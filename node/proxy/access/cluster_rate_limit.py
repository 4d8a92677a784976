"""Approximate cluster-wide rate limiting. No I/O.

Each node counts requests per *key* (a client on a route, or a whole route) and reports the keys that are busy enough
for the cluster to exceed the limit. It then allows a share of the limit equal to its share of the total demand, with
each node's demand capped at the limit. The shares sum to one, so the cluster allows the limit without any coordination
on the request path.

During the first one to three `SPAN_S` of a flood, until reports have spread, each node allows the full limit and burst.
Demand spread thinly over many nodes, at most a quarter of the limit, is not reported. A node whose reports are lost is
ignored, so what it allows comes on top of the limit.
"""

import math
from collections.abc import Mapping
from hashlib import blake2b
from typing import Final

from orca.model.ids import NodeId

SPAN_S: Final = 2.0
KEYS_MAX: Final = 2048
"""Keys counted per span; a per-client limit would not slow an attacker with more addresses anyway."""
REPORTED_KEYS_MAX: Final = 32
"""Keys per report: 20 KB/s with 100 busy nodes."""
type Key = tuple[str, str]
type RateReport = dict[int, int]
"""Hundredths of a request per second, by key hash, which does not reveal the client."""


class ClusterRates:
    """Local request rates and those reported by other nodes."""

    def __init__(self) -> None:
        self.shares: dict[Key, float] = {}
        """This node's share of each key's limit, where that is less than one."""
        self._counts: dict[Key, int] = {}
        self._limits: dict[Key, float] = {}
        self._rates: dict[Key, float] = {}
        self._others: dict[NodeId, RateReport] = {}

    @property
    def is_quiet(self) -> bool:
        """Whether there were no recent requests."""
        return not (self._counts or self._rates)

    def count(self, key: Key, limit_per_s: float) -> None:
        """Count one request for `key`."""
        known = self._counts.get(key, 0)
        if known or len(self._counts) < KEYS_MAX:
            self._counts[key] = known + 1
            self._limits[key] = limit_per_s

    def update_peer(self, node: NodeId, told: Mapping[int, int]) -> None:
        """Store the rates reported by `node`; an empty report removes the node."""
        if told:
            self._others[node] = dict(list(told.items())[:REPORTED_KEYS_MAX])
        else:
            self._others.pop(node, None)

    def end_span(self, nodes: int) -> RateReport:
        """End the current span and return the report for other nodes; `nodes` includes this one."""
        asked, self._counts = self._counts, {}
        wanted: dict[Key, float] = {}
        for key in {**self._rates, **asked}:
            # Cap at the limit, so that a flood at one node neither starves the others nor takes longer to decay.
            now = min(asked.get(key, 0) / SPAN_S, self._limits[key])
            wanted[key] = (self._rates.get(key, 0.0) + now) / 2
        self._rates = {key: rate for key, rate in wanted.items() if rate >= self._limits[key] / (4 * nodes)}
        self._limits = {key: self._limits[key] for key in self._rates}
        self.shares = {}
        heard: dict[int, int] = {}
        for one in self._others.values():
            for name, hundredths in one.items():
                heard[name] = heard.get(name, 0) + hundredths
        told: dict[int, tuple[float, float]] = {}
        for key, rate in self._rates.items():
            limit, name = self._limits[key], key_hash(key)
            others = heard.get(name, 0) / 100
            if others:
                self.shares[key] = rate / (rate + others)
            if nodes > 1 and (rate >= limit / nodes or (others and rate + others >= limit / 2)):
                told[name] = (asked.get(key, 0) / limit, rate)
        worst = sorted(told.items(), key=lambda one: (-one[1][0], one[0]))[:REPORTED_KEYS_MAX]
        return {name: _rounded(rate) for name, (_, rate) in worst}


def key_hash(key: Key) -> int:
    """Return the hash that identifies `key` in reports."""
    return int.from_bytes(blake2b("\0".join(key).encode(), digest_size=8, person=b"orca-rates").digest())


def _rounded(rate: float) -> int:
    """Return `rate` in hundredths, rounded coarsely so that small changes need no new report."""
    hundredths = max(1.0, rate * 100)
    step = math.pow(10, math.floor(math.log10(hundredths))) / 2
    return int(round(hundredths / step) * step) or 1
