"""Coalesce bursts: keep only the latest change per member and the latest event per name.

Input is held until there is a quiet period, or until the first item has waited the full period. This is off by default
(a period of 0), because any delay here also delays moving traffic away from a dead node.
"""

from typing import Final

from gossip.serf.effects import StatusChanged, UserEventReceived
from gossip.serf.member_table import SerfMember, StatusChange
from orca.model.units import Instant

EVENTS_HELD_MAX: Final = 4096
_NEVER: Final = Instant(float("inf"))


class _Window:
    """The coalescing window."""

    def __init__(self, period_s: float, quiet_s: float) -> None:
        self._period_s = period_s
        self._quiet_s = quiet_s
        self._ends_at = _NEVER
        self._quiet_at = _NEVER

    def extend(self, now: Instant) -> None:
        """Record new input."""
        if self._ends_at == _NEVER:
            self._ends_at = Instant(now + self._period_s)
        self._quiet_at = Instant(now + self._quiet_s)

    def deadline(self) -> Instant:
        """Return when to flush."""
        return min(self._ends_at, self._quiet_at)

    def close(self) -> None:
        """Reset the window."""
        self._ends_at = self._quiet_at = _NEVER


class MemberCoalescer:
    """Holds member changes and flushes one `StatusChanged` per kind, omitting repeats."""

    def __init__(self, period_s: float, quiet_s: float) -> None:
        self._window = _Window(period_s, quiet_s)
        self._latest: dict[str, tuple[StatusChange, SerfMember]] = {}
        self._reported: dict[str, StatusChange] = {}

    def add(self, kind: StatusChange, member: SerfMember, now: Instant) -> None:
        """Hold one change."""
        self._latest[member.node] = (kind, member)
        self._window.extend(now)

    def deadline(self) -> Instant:
        """Return when to flush."""
        return self._window.deadline()

    def flush(self) -> list[StatusChanged]:
        """Return the new changes, grouped by kind, with members sorted by name."""
        by_kind: dict[StatusChange, list[SerfMember]] = {}
        for node, (kind, member) in sorted(self._latest.items()):
            if self._reported.get(node) is kind and kind is not StatusChange.UPDATED:
                continue
            self._reported[node] = kind
            by_kind.setdefault(kind, []).append(member)
            if kind is StatusChange.REAPED:
                del self._reported[node]
        self._latest.clear()
        self._window.close()
        return [
            StatusChanged(change=kind, members=tuple(by_kind[kind]))
            for kind in sorted(by_kind, key=lambda kind: kind.value)
        ]


class EventCoalescer:
    """Holds coalescable user events and flushes those with the latest Lamport time per name."""

    def __init__(self, period_s: float, quiet_s: float) -> None:
        self._window = _Window(period_s, quiet_s)
        self._latest: dict[str, list[UserEventReceived]] = {}
        self._count = 0

    def add(self, event: UserEventReceived, now: Instant) -> None:
        """Hold one event, dropping any older ones with its name."""
        held = self._latest.get(event.name, [])
        if not held or held[0].ltime < event.ltime:
            self._latest[event.name] = [event]
            self._count += 1 - len(held)
        elif held[0].ltime == event.ltime:
            held.append(event)
            self._count += 1
        self._window.extend(now)

    def deadline(self) -> Instant:
        """Return when to flush: immediately if too many events are held."""
        return Instant(float("-inf")) if self._count >= EVENTS_HELD_MAX else self._window.deadline()

    def flush(self) -> list[UserEventReceived]:
        """Return the remaining events, sorted by name."""
        events = [event for name in sorted(self._latest) for event in self._latest[name]]
        self._latest.clear()
        self._count = 0
        self._window.close()
        return events
