"""Base classes for gossip checkers."""

from collections.abc import Iterable, Sequence
from typing import Any

from simulations.checker_base import Checker, CheckerSet
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.member import Member


class GroupChecker(Checker):
    """A checker of a group of gossip members."""

    def __init__(self, group: Group) -> None:
        super().__init__()
        self.group = group

    def on_event(self, member: Member, news: Any) -> None:
        """Handle `member` publishing `news` to its node."""

    def on_tick(self) -> None:
        """Run periodic checks. Called once per second."""


class GroupCheckerSet(CheckerSet):
    """Forwards a group's events to its checkers and collects their violations."""

    def __init__(self, group: Group, checkers: Sequence[GroupChecker], others: Iterable[Checker] = ()) -> None:
        super().__init__(group.world, [*checkers, *others])
        self._group_checkers = tuple(checkers)
        self._world = group.world
        group.listeners.append(self._on_event)
        self._world.after(1.0, self._tick)

    def _on_event(self, member: Member, news: Any) -> None:
        for checker in self._group_checkers:
            checker.on_event(member, news)

    def _tick(self) -> None:
        for checker in self._group_checkers:
            checker.on_tick()
        self._world.after(1.0, self._tick)
