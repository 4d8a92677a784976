"""Schedule the probes of each peer and judge the results. No I/O.

Unanswered probes are counted, not timed, so that a stalled daemon does not take its own silence for the peer's.
"""

import math
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

FIRST_RETRY_S: Final = 0.1
FIRST_RETRIES: Final = 20
"""A new peer configures its end at about the same time, so it is probed rapidly at first."""
RETRY_S: Final = 0.5
MTU_CHECK_S: Final = 5.0
MTU_PROBES_PER_S: Final = 10
UNANSWERED_MAX: Final = 5
"""With the regular interval of one second, this tolerates about 3 s of silence."""


class _Target(msgspec.Struct):
    due_at: float = 0.0
    unanswered: int = 0


class Reachability:
    """Tracks which tunnel addresses respond. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._targets: dict[str, _Target] = {}
        self.responding: set[str] = set()

    def watch(self, addresses: Collection[str]) -> None:
        """Probe exactly `addresses` from now on."""
        self._targets = {one: self._targets.get(one) or _Target() for one in addresses}
        self.responding.intersection_update(addresses)

    def deadline(self) -> float:
        """Return when the next probe is due."""
        return min((one.due_at for one in self._targets.values()), default=math.inf)

    def take_due(self, now: float) -> list[str]:
        """Return the addresses to probe now, and give up on those that have been silent for too long."""
        due = [address for address, target in self._targets.items() if target.due_at <= now]
        for address in due:
            target = self._targets[address]
            if address in self.responding and target.unanswered >= UNANSWERED_MAX:
                self.responding.remove(address)
                target.unanswered = FIRST_RETRIES
            target.unanswered += 1
            if address in self.responding:
                target.due_at = now + RETRY_S
            else:
                target.due_at = now + FIRST_RETRY_S if target.unanswered < FIRST_RETRIES else _next_round(now)
        return due

    def responded(self, addresses: Iterable[str], now: float) -> None:
        """Record responses from `addresses`."""
        for address in addresses:
            if address in self._targets:
                self._targets[address] = _Target(due_at=_next_round(now))
                self.responding.add(address)


def mtu_pause_s(failed_before: Collection[str], failed: Collection[str], peers: int) -> float:
    """Return the pause after a full-size probe. A new failure is rechecked at once, since it may be a burst of loss."""
    return max(MTU_CHECK_S, peers / MTU_PROBES_PER_S) if all(one in failed_before for one in failed) else 0.0


def _next_round(now: float) -> float:
    """All peers are probed on the full second, so that an idle node wakes rarely however many there are."""
    return math.floor(now) + 1
