"""Decide how long a round waits for more tickets. No I/O; shared with the simulator.

Clients whose responses were just released usually send their next requests at once. A round that waits for those
confirms them all with one commit. It also finds the data at rest, which a patch needs. But waiting pays only while it
is shorter than another round would be, and only for clients that are known to exist.
"""

import math
from typing import Final

GAP_S_MAX: Final = 0.02
"""A round waits for the next ticket for as long as the last round took, up to this."""
GAPS_MAX: Final = 4
"""How many such times it waits in all."""


class Gathering:
    """The tickets that wait for the next round, and how many are expected."""

    def __init__(self) -> None:
        self._waiting = 0
        self._first_at = math.inf
        self._last_at = -math.inf
        self._covered = 0
        """The number of tickets in the last round."""
        self._began_at = -math.inf
        self._expected = 0
        self._released_at = -math.inf
        self._gap_s = 0.0

    def on_ticket(self, now: float) -> None:
        """Record that a ticket was taken."""
        self._waiting += 1
        self._first_at = min(self._first_at, now)
        self._last_at = now

    def on_round_begun(self, now: float) -> None:
        """Record that a round covers the waiting tickets. Nothing is expected unless `on_writes_confirmed` follows."""
        self._covered = self._waiting
        self._waiting = 0
        self._expected = 0
        self._first_at = math.inf
        self._began_at = now

    def on_writes_confirmed(self, now: float) -> None:
        """Record that the last round has found changes, and that its tickets are confirmed."""
        self._expected = self._covered + self._waiting
        self._released_at = now
        self._gap_s = min(now - self._began_at, GAP_S_MAX)

    def ends_at(self) -> float:
        """Return when the next round has waited enough."""
        has_paused = self._first_at > self._released_at + self._gap_s
        if self._waiting >= self._expected or has_paused:
            return -math.inf
        next_ticket_due_at = max(self._last_at, self._released_at) + self._gap_s
        return min(next_ticket_due_at, self._released_at + GAPS_MAX * self._gap_s)
