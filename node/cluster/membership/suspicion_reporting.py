"""Report lasting suspicions of members, and count how often this node is suspected. No I/O."""

from collections import deque
from collections.abc import Iterable
from typing import Final

from node.cluster.cut_off import cut_off_wording
from node.core.monitoring.event_identity import EventDraft, Wording
from orca.model.events import EventKind, Severity
from orca.model.nodes.members import MemberState, MemberView
from orca.model.units import Instant

LASTING_MS: Final = 10_000
"""Most suspicions end sooner; reporting those would announce every failure twice."""
REFUTES_WINDOW_S: Final = 600.0
RETURN_S: Final = 15.0
"""For this long after its return, a peer may spread the suspicions that it formed while it was away."""


class SuspicionFilter:
    """Inspects the member list every few seconds. Several nodes record its events; see `event_identity`."""

    def __init__(self) -> None:
        self._reported: set[str] = set()
        self._refutes: deque[tuple[Instant, int]] = deque()
        self._total = self._excused = 0

    def new_events(self, members: Iterable[MemberView], cut_off_observer: str = "") -> list[EventDraft]:
        """Return events for members that have been suspect for long, and for those that recovered."""
        found = []
        before, self._reported = self._reported, set()
        for one in members:
            who = f"{one.name} ({one.address})"
            if one.state is MemberState.SUSPECT and (who in before or one.state_age_ms >= LASTING_MS):
                self._reported.add(who)
                if who not in before:
                    found.append(_suspected(one.name, who, cut_off_observer))
            elif one.state is MemberState.ALIVE and who in before:
                cleared = Wording(f"{who} is no longer suspected", f"{who} is suspected no more")
                found.append(EventDraft(kind=EventKind.MEMBER_REFUTED, message=cleared, subject=one.name))
        return found

    def recent_refutes(self, total: int, now: Instant, peer_returned_at: Instant | None = None) -> int:
        """Return how many suspicions this node refuted within `REFUTES_WINDOW_S`; `total` counts from its start.

        Those that came with the return of a failed peer do not count.
        """
        if peer_returned_at is not None and now - peer_returned_at <= RETURN_S:
            self._excused += total - self._total
        self._total = total
        counted = total - self._excused
        self._refutes.append((now, counted))
        while now - self._refutes[0][0] > REFUTES_WINDOW_S:
            self._refutes.popleft()
        return counted - self._refutes[0][1]


def _suspected(name: str, who: str, cut_off_observer: str) -> EventDraft:
    return EventDraft(
        kind=EventKind.MEMBER_SUSPECTED,
        message=cut_off_wording(who, cut_off_observer) if cut_off_observer else f"{who} is suspected to have failed",
        severity=Severity.WARNING,
        subject=name,
        cut_off_observer=cut_off_observer,
    )
