"""Decide which announcements are due: news from the state that is sent once, and never resolves. No I/O.

An announcement is claimed and settled like a firing alert, so a new leader neither misses nor repeats it.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.alerts.notifications import ENTRIES_MAX
from consensus.state.records.alerts import ChannelRecord, NotificationState, notification_key
from node.alerts.notifications.delivery_policy import ANNOUNCEMENT_PREFIX, Notification, is_claimed_by_other
from node.core.alerts.announcement import Announcement
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.units import WallMs

NEWS_MS: Final = 86_400_000
"""An older announcement is not sent. Its record lasts twice as long, in case the next leader's clock is behind."""


class RecentAnnouncements:
    """Remembers the news, because the next update replaces the record of the last, perhaps while a channel is down."""

    def __init__(self) -> None:
        self.by_id: dict[str, Announcement] = {}

    def observe(self, present: Iterable[Announcement], now_ms: WallMs) -> None:
        """Add the `present` news, and forget what is too old."""
        self.by_id.update((ANNOUNCEMENT_PREFIX + news.topic, news) for news in present)
        self.by_id = {name: news for name, news in self.by_id.items() if now_ms - news.at_ms < NEWS_MS}

    def due(
        self, state: ClusterState, channel: ChannelRecord, node: NodeId, now_ms: WallMs
    ) -> tuple[Notification, ...]:
        """Return the next announcement that `node` should send, or else the records that it should delete."""
        for name, news in self.by_id.items():
            record = state.notices.get(notification_key(channel.name, name))
            is_sent = record is not None and record.told is not None and record.told.since_ms >= news.at_ms
            if _is_for(channel, news) and not is_sent and not is_claimed_by_other(record, now_ms, node):
                sent = NotificationState(is_firing=True, severity=news.severity, since_ms=news.at_ms)
                return (Notification(alert=name, state=sent, view=None),)

        expired = []
        for record in state.notices.values():
            last = record.told if record.claim is None else record.claim.state
            is_own = record.channel == channel.name and record.alert.startswith(ANNOUNCEMENT_PREFIX)
            if is_own and last is not None and now_ms - last.since_ms > 2 * NEWS_MS:
                expired.append(Notification(alert=record.alert, state=replace(last, is_firing=False), view=None))
        return tuple(expired[:ENTRIES_MAX])


def _is_for(channel: ChannelRecord, news: Announcement) -> bool:
    if news.channel is not None:
        return news.channel == channel.name
    # A channel that takes only errors may wake somebody.
    if channel.severity is Severity.ERROR and news.severity is not Severity.ERROR:
        return False
    return channel.project in {None, news.project} and channel.created_at_ms <= news.at_ms
