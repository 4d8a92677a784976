"""Decide when a zone is updated. No I/O."""

import math
from typing import Final

from orca.timing.backoff import Backoff

RECHECK_S: Final = (30.0, 300.0)
"""The first look after a change catches a former leader's late request, which Hetzner may need 17 s to carry
out. Later ones catch manual edits, and a token that has expired before it is needed.
"""
_RETRY: Final = Backoff(first_s=1.0, max_s=60.0)
RATE_LIMIT_S_MAX: Final = 900.0


class UpdateSchedule:
    """A new goal skips the backoff, so that one rejected name never delays a failover. Nothing skips a rate limit."""

    def __init__(self) -> None:
        self._goal: object = None
        self._due_at = self._not_before = -math.inf
        self._failures = 0

    def is_due(self, goal: object, now: float) -> bool:
        """Return whether to update the zone now."""
        return now >= self._not_before and (goal != self._goal or now >= self._due_at)

    def succeeded(self, goal: object, now: float) -> None:
        """Record that the zone matches `goal`."""
        self._due_at = now + RECHECK_S[goal == self._goal]
        self._goal = goal
        self._failures = 0

    def failed(self, goal: object, now: float, retry_s: float = 0.0) -> None:
        """Record a failed attempt. `retry_s` is the pause that the provider demands."""
        self._goal = goal
        self._due_at = now + _RETRY.delay_s(self._failures)
        self._failures += 1
        self._not_before = now + min(max(1.0, retry_s), RATE_LIMIT_S_MAX)
