"""Suspicions that are worth a word: those that last, and those that hit this node again and again. Pure."""

from collections import deque
from collections.abc import Iterable
from typing import Final

from orca.model.event import EventKind, Severity
from orca.model.member_view import MemberState, MemberView
from orca.model.units import Instant

LASTING_MS: Final = 10_000
"""Most suspicions end sooner, one way or the other: to tell those would announce every failure twice."""
REFUTES_WINDOW_S: Final = 600.0


class Doubts:
    """Is shown what gossip believes every few seconds."""

    def __init__(self) -> None:
        self._told: set[str] = set()
        self._refutes: deque[tuple[Instant, int]] = deque()

    def news(self, members: Iterable[MemberView]) -> list[tuple[EventKind, str, Severity]]:
        """Events of who has been suspect for long, and of who answers again; failures are told by the chronicle."""
        found = []
        before, self._told = self._told, set()
        for one in members:
            who = f"{one.name} ({one.address})"
            if one.state is MemberState.SUSPECT and (who in before or one.state_age_ms >= LASTING_MS):
                self._told.add(who)
                if who not in before:
                    found.append((EventKind.MEMBER_SUSPECTED, f"{who} is suspected to have failed", Severity.WARNING))
            elif one.state is MemberState.ALIVE and who in before:
                found.append((EventKind.MEMBER_REFUTED, f"{who} is suspected no more", Severity.INFO))
        return found

    def refutes_lately(self, total: int, now: Instant) -> int:
        """How often this node had to say that it lives within `REFUTES_WINDOW_S`; `total` counts from its start."""
        self._refutes.append((now, total))
        while now - self._refutes[0][0] > REFUTES_WINDOW_S:
            self._refutes.popleft()
        return total - self._refutes[0][1]
