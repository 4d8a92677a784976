"""Check that a user event known to any remaining member is delivered once to every member that was up throughout.

One exception comes from Serf: a restarted member ignores events with a Lamport time from before its restart, as it may
have seen them. A partitioned sender whose clock is behind can still send such an event later.
"""

from typing import Any, Final

from gossip.serf import UserEventReceived
from simulations.checkers.gossip_base import GroupChecker
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.member import Member

EXCHANGES: Final = 8
"""Anti-entropy rounds allowed until the last member has synced with one that has the event."""
_Event = tuple[int, str, bytes]
_Incarnation = tuple[str, int]


class Events(GroupChecker):
    """Tracks which events each incarnation of each member received."""

    name = "events"

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.said_at: dict[_Event, float] = {}
        self._received: dict[_Incarnation, dict[_Event, None]] = {}
        self._since: dict[_Incarnation, float] = {}

    def on_event(self, member: Member, news: Any) -> None:
        """Record a delivery, and check that it is not a duplicate within this incarnation."""
        life, now = (member.node, member.life), self.group.world.now
        self._since.setdefault(life, now)
        if not isinstance(news, UserEventReceived):
            return
        event = (news.ltime, news.name, news.payload)
        self.said_at.setdefault(event, now)
        heard = self._received.setdefault(life, {})
        if event in heard:
            self.fail(f"{member.node} received {news.name} of time {news.ltime} twice in incarnation {member.life}")
        heard[event] = None

    def missing(self) -> str:
        """Describe a missing delivery, or return "" if there is none."""
        minimum = {(one.node, one.life): one.machine.serf.event_ltime_min for one in self.group.staying()}
        known = {event for life in minimum for event in self._received.get(life, ())}
        for event in sorted(known, key=lambda event: (self.said_at[event], event)):
            for life, earliest in minimum.items():
                is_owed = self._since[life] < self.said_at[event] and event[0] >= earliest
                if is_owed and event not in self._received.get(life, ()):
                    return (
                        f"{life[0]} never received {event[1]} of time {event[0]}, sent at {self.said_at[event]:.1f} s"
                    )
        return ""

    def require(self) -> None:
        """Require that all events are delivered within `EXCHANGES` anti-entropy rounds."""
        limit_s = EXCHANGES * self.group.config.swim.push_pull_interval_s
        self.group.run(limit_s, lambda: not self.missing())
        if found := self.missing():
            self.fail(found)
