"""Redial lost peers indefinitely, so that any partition heals automatically.

memberlist forgets dead members, and Serf gives up after a day and retries so rarely that a partition can persist for
hours. Here the retry period doubles from `PERIOD_MIN_S` to `PERIOD_MAX_S` and stays there. In a large cluster each of n
live members dials with probability `DIALLERS / n`, so about eight do per period, and the probability that none does
within a minute is e^-16. An isolated node sees few live members and always dials. A partition therefore heals within 60
s of its repair, however long it lasted.

The table is bounded and rate limited: `PEERS_MAX` peers at `DIALS_PER_S` fit in one period. When it is full, the peer
that was lost first is evicted; one survivor on the other side is enough to rediscover the rest.
"""

from typing import Final, NamedTuple

import msgspec

from gossip.swim_and_serf_messages import Address
from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

PERIOD_MIN_S: Final = 4.0
PERIOD_MAX_S: Final = 30.0
_PERIOD: Final = Backoff(first_s=PERIOD_MIN_S, max_s=PERIOD_MAX_S)
DIALLERS: Final = 8
DIALS_PER_S: Final = 8
PEERS_MAX: Final = 240
_NEVER: Final = Instant(float("inf"))


class Dial(NamedTuple):
    """One attempt to join `node` at `address`."""

    node: str
    address: Address


class _Lost(msgspec.Struct):
    """The mutable retry state of a lost peer."""

    address: Address
    lost_at: Instant
    due_at: Instant
    period_s: float


class Reconnector:
    """Schedules reconnection attempts to lost peers."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._lost: dict[str, _Lost] = {}
        self._free_at = Instant(float("-inf"))

    def __contains__(self, node: str) -> bool:
        return node in self._lost

    def peers(self) -> list[Dial]:
        """Return all lost peers, sorted by name."""
        return [Dial(node, self._lost[node].address) for node in sorted(self._lost)]

    def add(self, node: str, address: Address, now: Instant, *, is_urgent: bool = False) -> None:
        """Start redialing `node`, immediately if `is_urgent` (a peer saved before a restart).

        For a node that is already tracked, only the address is updated.
        """
        known = self._lost.get(node)
        if known is not None:
            known.address = address
            return
        if len(self._lost) >= PEERS_MAX:
            first = min(self._lost, key=lambda node: (self._lost[node].lost_at, node))
            del self._lost[first]
        delay_s = self._rng.uniform(0.0, 0.5) if is_urgent else self._jitter(PERIOD_MIN_S)
        self._lost[node] = _Lost(address=address, lost_at=now, due_at=Instant(now + delay_s), period_s=PERIOD_MIN_S)

    def remove(self, node: str) -> None:
        """Stop redialing `node`, which has returned or left."""
        self._lost.pop(node, None)

    def remove_at(self, address: Address) -> None:
        """Stop redialing any peer at `address`, where a member is alive, possibly under a new name."""
        for node in [node for node, peer in self._lost.items() if peer.address == address]:
            del self._lost[node]

    def deadline(self) -> Instant:
        """Return when to call `due` next."""
        if not self._lost:
            return _NEVER
        return max(self._free_at, min(peer.due_at for peer in self._lost.values()))

    def due(self, now: Instant, living: int) -> Dial | None:
        """Return a peer to dial now, if any. The `living` members, including this one, share the work.

        Call again at `deadline()` for the next one.
        """
        if now < self._free_at:
            return None
        for node in sorted(self._lost, key=lambda node: (self._lost[node].due_at, node)):
            peer = self._lost[node]
            if peer.due_at > now:
                return None
            peer.period_s = _PERIOD.after_s(peer.period_s)
            peer.due_at = Instant(now + self._jitter(peer.period_s))
            if self._rng.random() < DIALLERS / max(DIALLERS, living):
                self._free_at = Instant(now + 1.0 / DIALS_PER_S)
                return Dial(node, peer.address)
        return None

    def check_invariants(self) -> None:
        """Raise AssertionError if the table exceeds its limits."""
        assert len(self._lost) <= PEERS_MAX, f"{len(self._lost)} lost peers, {PEERS_MAX} allowed"
        assert all(peer.period_s <= PERIOD_MAX_S for peer in self._lost.values()), "retry period exceeds the maximum"

    def _jitter(self, period_s: float) -> float:
        """Add jitter, so that members that lost a peer together do not dial it together."""
        return self._rng.uniform(0.75 * period_s, period_s)
