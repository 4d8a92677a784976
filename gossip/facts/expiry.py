"""Expire the facts of departed writers: hide them after their TTL, and delete them later.

Hidden facts reappear when their writer returns, since it never removed them. Deleted facts can come back only with
their writer, because facts of non-members are not accepted.
"""

from typing import Final

import msgspec

from gossip.facts.writer_state import WriterState
from orca.model.units import Instant

_NEVER: Final = Instant(float("inf"))


class _Departed(msgspec.Struct):
    """The mutable expiry state of one departed writer."""

    hide_at: dict[str, Instant]
    hidden: dict[str, None]
    forget_at: Instant

    def deadline(self) -> Instant:
        """Return when a fact must next be hidden or the writer deleted."""
        return min(self.forget_at, min(self.hide_at.values(), default=_NEVER))


class DepartedWriters:
    """Tracks when the facts of departed writers expire."""

    def __init__(self, keep_s: float) -> None:
        self._keep_s = keep_s
        self._departed: dict[str, _Departed] = {}
        self._deadline = _NEVER

    def depart(self, node: str, state: WriterState, now: Instant) -> None:
        """Start the expiry timers for a departed writer whose facts are `state`."""
        hide_at = {
            key: Instant(now + held.item.ttl_s)
            for key, held in state.items.items()
            if held.item.value is not None and held.item.ttl_s is not None
        }
        self._departed[node] = _Departed(hide_at=hide_at, hidden={}, forget_at=Instant(now + self._keep_s))
        self._deadline = min(self._deadline, self._departed[node].deadline())

    def appear(self, node: str) -> list[str]:
        """Cancel expiry for a returning writer, and return the keys that become visible again."""
        departed = self._departed.pop(node, None)
        return [] if departed is None else list(departed.hidden)

    def is_hidden(self, node: str, key: str) -> bool:
        """Return whether the fact is currently hidden."""
        departed = self._departed.get(node)
        return departed is not None and key in departed.hidden

    def hide_due(self, now: Instant) -> list[tuple[str, str]]:
        """Hide the facts whose TTL has passed, and return them as (writer, key)."""
        due: list[tuple[str, str]] = []
        if now < self._deadline:
            return due
        for node, departed in self._departed.items():
            for key in [key for key, at in departed.hide_at.items() if at <= now]:
                del departed.hide_at[key]
                departed.hidden[key] = None
                due.append((node, key))
        return due

    def forget_due(self, now: Instant) -> list[str]:
        """Return the writers that are due for deletion. Confirm each with `forgotten`."""
        if now < self._deadline:
            return []
        due = [node for node, departed in self._departed.items() if departed.forget_at <= now]
        ahead = (departed.deadline() for node, departed in self._departed.items() if departed.forget_at > now)
        self._deadline = min(ahead, default=_NEVER)
        return due

    def longest_gone(self) -> str | None:
        """Return the writer that departed first, for eviction."""
        return next(iter(self._departed), None)

    def forgotten(self, node: str) -> None:
        """Record that the writer's facts have been deleted."""
        del self._departed[node]

    def deadline(self) -> Instant:
        """Return the next deadline, which may be early but never late."""
        return self._deadline

    def check_invariants(self) -> None:
        """Raise AssertionError if a fact is both hidden and scheduled to be hidden."""
        for node, departed in self._departed.items():
            assert not departed.hide_at.keys() & departed.hidden.keys(), f"facts of {node} are hidden twice"
