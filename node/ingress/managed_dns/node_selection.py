"""Choose the addresses to publish. No I/O."""

from collections.abc import Collection, Mapping
from typing import Final

from node.core.ingress.public_address.eligibility import Candidate, Rank
from orca.model.ids import NodeId
from orca.timing.backoff import Backoff

HOLD: Final = Backoff(first_s=5.0, max_s=300.0)
FLAP_WINDOW_S: Final = 900.0
ADDRESSES_MAX: Final = 8
"""Of each family, so that a response fits in a UDP packet."""


class FlapDamping:
    """Holds back a node that returns, twice as long for each recent failure. A failure takes effect at once."""

    def __init__(self) -> None:
        self._healthy_from: dict[NodeId, float] = {}
        self._failures: dict[NodeId, tuple[int, float]] = {}

    def step(self, found: Mapping[NodeId, Candidate], now: float) -> dict[NodeId, Candidate]:
        """Return `found` with the nodes that are held back ranked as recovering."""
        self._failures = {node: one for node, one in self._failures.items() if now - one[1] < FLAP_WINDOW_S}
        healthy = {node: one for node, one in found.items() if one.rank is Rank.HEALTHY}
        for node in [one for one in self._healthy_from if one not in healthy]:
            del self._healthy_from[node]
            self._failures[node] = (min(self._count(node) + 1, 10), now)
        ranked = dict(found)
        for node, one in healthy.items():
            hold_s = HOLD.delay_s(count - 1) if (count := self._count(node)) else 0.0
            if now < self._healthy_from.setdefault(node, now + hold_s):
                ranked[node] = one._replace(rank=Rank.RECOVERING)
        return ranked

    def _count(self, node: NodeId) -> int:
        return self._failures[node][0] if node in self._failures else 0


def select_addresses(
    found: Mapping[NodeId, Candidate], published: Collection[str], *, allow_private: bool
) -> frozenset[str]:
    """Return the best-ranked addresses of each family, preferring those that are already `published`."""
    ranked = [(one.rank, address) for one in found.values() for address in one.addresses(allow_private=allow_private)]
    selected: list[str] = []
    for is_ipv6 in (False, True):
        family = [(rank, address) for rank, address in ranked if (":" in address) == is_ipv6]
        best = min((rank for rank, _ in family), default=None)
        addresses = {address for rank, address in family if rank is best}
        selected += sorted(addresses, key=lambda one: (one not in published, one))[:ADDRESSES_MAX]
    return frozenset(selected)
