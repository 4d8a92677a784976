"""Outlier detection: temporarily eject replicas that keep failing. No I/O.

Probes show whether a replica is ready; real requests show whether it works. After `STREAK` consecutive failures
(connect error, timeout, 5xx) it is ejected for `EJECT_S`, doubling each time. Any other response ends the streak, and
staying healthy for as long as the last ejection resets the backoff. At most half of a route's replicas are ejected,
because ejection does not help when most are failing.

With a *circuit breaker*, all replicas can be ejected, for at most 30 s, and requests are rejected meanwhile. A
returning replica gets one trial request at a time. Refused connections do not trip the breaker: the replica has usually
just died, trying it is cheap, and requests can wait for its replacement.
"""

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from node.proxy.routing.route_table import Target
from orca.model.ids import AllocationId
from orca.model.units import Instant
from orca.timing.backoff import Backoff

STREAK: Final = 5
EJECT_S: Final = 10.0
EJECT_S_MAX: Final = 300.0
BREAK_S_MAX: Final = 30.0
"""Maximum ejection with a circuit breaker, when the service may have no replica left."""
TRIAL_S: Final = 5.0
"""Time allowed for a trial request before the next one is let through."""


class FailureRecord(msgspec.Struct):
    """A replica's recent failures: the streak, and the end and duration of its ejection.

    `has_refused`: the last failure was a refused connection. `is_on_trial`: it has not succeeded since its ejection.
    `asked_at`: the time of the last request.
    """

    streak: int = 0
    until: Instant = Instant(0.0)
    out_s: float = 0.0
    has_refused: bool = False
    is_on_trial: bool = False
    asked_at: Instant = Instant(float("-inf"))

    def breaker_open_s(self, now: Instant) -> float:
        """Return the seconds until the breaker lets a request through; 0 if it does now."""
        if self.has_refused:
            return 0.0
        end = self.until if self.until > now or not self.is_on_trial else self.asked_at + TRIAL_S
        return max(0.0, end - now)


class OutlierDetector:
    """Failure history per replica. `failing` is empty when all are healthy, which keeps the common case cheap."""

    def __init__(self) -> None:
        self.failing: dict[AllocationId, FailureRecord] = {}

    def failed(
        self, allocation: AllocationId, now: Instant, *, has_refused: bool = False, out_s_max: float = EJECT_S_MAX
    ) -> None:
        """Record a failed request, possibly ejecting `allocation` for up to `out_s_max`."""
        one = self.failing.setdefault(allocation, FailureRecord())
        if now < one.until:
            return  # sent before the ejection
        one.has_refused = has_refused
        if one.out_s and now >= one.until + one.out_s:
            one.out_s = 0.0
        one.streak += 1
        # A replica that has just returned is ejected on its first failure.
        if one.streak >= STREAK or (one.out_s and one.streak == 1):
            one.out_s = Backoff(first_s=EJECT_S, max_s=out_s_max).after_s(one.out_s)
            one.until, one.streak, one.is_on_trial = Instant(now + one.out_s), 0, True

    def succeeded(self, allocation: AllocationId, now: Instant) -> None:
        """Record a successful request to `allocation`, which must be in `failing`."""
        one = self.failing[allocation]
        one.streak, one.is_on_trial = 0, False
        if now >= one.until + one.out_s:
            del self.failing[allocation]

    def attempted(self, allocation: AllocationId, now: Instant) -> None:
        """Record that a request is being sent to `allocation`."""
        one = self.failing.get(allocation)
        if one is not None:
            one.asked_at = now

    def breaker_open_s(self, targets: Sequence[Target], now: Instant) -> float:
        """Return the seconds until the breaker lets a request through to any of `targets`; 0 if it does now."""
        found = [self.failing.get(one.allocation) for one in targets]
        return min((0.0 if one is None else one.breaker_open_s(now) for one in found), default=0.0)

    def allowed_by_breaker(self, targets: Sequence[Target], now: Instant) -> Sequence[Target]:
        """Return the `targets` that the breaker lets requests through to, possibly none."""
        return [one for one in targets if not self.breaker_open_s((one,), now)]

    def not_ejected(self, targets: Sequence[Target], now: Instant) -> Sequence[Target]:
        """Return the `targets` that are not ejected, keeping at least half."""
        out = [one for one in targets if self.ejected_until(one.allocation) > now]
        if not out:
            return targets
        out.sort(key=lambda one: self.failing[one.allocation].until)
        left_out = {one.allocation for one in out[-(len(targets) // 2) :]} if len(targets) > 1 else set[AllocationId]()
        return [one for one in targets if one.allocation not in left_out]

    def ejected_until(self, allocation: AllocationId) -> Instant:
        """Return the end of the ejection; a time in the past if the replica is not ejected."""
        one = self.failing.get(allocation)
        return Instant(0.0) if one is None else one.until

    def ejected(self, now: Instant) -> tuple[AllocationId, ...]:
        """Return the currently ejected allocations."""
        return tuple(one for one, found in self.failing.items() if found.until > now)

    def keep_only(self, allocations: Collection[AllocationId]) -> None:
        """Forget all replicas except `allocations`."""
        for allocation in [one for one in self.failing if one not in allocations]:
            del self.failing[allocation]


class RetryBudget:
    """Limits retries to a fifth of the requests, plus a few, over the last 10 to 20 seconds.

    Retries help when one replica dies, but only add load when all are overloaded.
    """

    SHARE: Final = 0.2
    EXTRA: Final = 20
    WINDOW_S: Final = 10.0

    def __init__(self) -> None:
        self._before = self._since = (float("-inf"), 0, 0)

    def allows(self, now: Instant, requests: int, retries: int) -> bool:
        """Return whether another retry is allowed, given the cumulative `requests` and `retries`."""
        if now - self._since[0] >= 2 * self.WINDOW_S:
            self._before = self._since = (now, requests, retries)
        elif now - self._since[0] >= self.WINDOW_S:
            self._before, self._since = self._since, (now, requests, retries)
        _, requests_before, retries_before = self._before
        return retries - retries_before < self.EXTRA + self.SHARE * (requests - requests_before)
