"""Check that every live member detects every crash in time (SWIM §3, time-bounded strong completeness)."""

import math
from typing import Any, Final

from gossip.swim import ChangeKind, MemberChanged, MemberState, SwimConfig
from gossip.swim.suspicion import suspicion_min_s
from gossip.transmit_queue import transmit_limit
from simulations.checkers.gossip_base import GroupChecker
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.member import Member

TURNS: Final = 16
"""Probe intervals until some member probes the crashed one. With n - 1 probers, the odds of none are e^-16."""


def detection_bound_s(config: SwimConfig, members: int) -> float:
    """Return the maximum seconds from a crash to its last detection when there are no other faults.

    A probe starts within `TURNS` intervals, or two passes over the member list if that is sooner, and takes one
    interval. The suspicion then runs its maximum time, as it may go unconfirmed. Finally, the result has to spread.
    """
    turns = min(TURNS, 2 * (members - 1))
    probe_s = (turns + 1) * config.probe_interval_s
    suspicion_s = suspicion_min_s(config.suspicion_multiplier, members, config.probe_interval_s)
    if members - 2 >= config.confirmations_max > 0:
        suspicion_s *= config.suspicion_max_multiplier
    rounds = math.ceil(transmit_limit(config.retransmit_multiplier, members) / config.gossip_nodes)
    return probe_s + suspicion_s + 2 * rounds * config.gossip_interval_s


class Completeness(GroupChecker):
    """Checks the crashes passed to `watch`. `found_s` holds each member's detection time for each crash."""

    name = "completeness"

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.found_s: dict[str, dict[str, float]] = {}
        self._watched: dict[str, float] = {}

    def watch(self, victim: Member) -> None:
        """Start tracking a member that has just crashed."""
        self._watched[victim.node] = self.group.world.now
        self.found_s[victim.node] = {}

    def on_event(self, member: Member, news: Any) -> None:
        """Record a detection."""
        if isinstance(news, MemberChanged) and news.kind is ChangeKind.FAILED and news.member.node in self._watched:
            crashed_at = self._watched[news.member.node]
            self.found_s[news.member.node].setdefault(member.node, self.group.world.now - crashed_at)

    def require(self) -> None:
        """Require that every live member has detected every tracked crash."""
        for node, crashed_at in self._watched.items():
            for member in self.group.staying():
                view = member.machine.swim.member(node)
                if view is not None and view.state in (MemberState.ALIVE, MemberState.SUSPECT):
                    late_s = self.group.world.now - crashed_at
                    self.fail(f"{node} crashed {late_s:.1f} s ago, but {member.node} considers it {view.state.value}")
                    return
        self._watched.clear()
