"""Follow-up notifications with the summaries that models write.

The first notification never waits for the model. The summary goes once into the channel's next message. Follow-ups are
lost if the leader dies.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import structlog

from consensus.state.records import ChannelRecord
from node.alerts.notifications.delivery_policy import Notification
from orca.errors import OrcaError
from orca.model.alert import AlertState, AlertView
from orca.model.ids import ChannelName

READ_MAX: Final = 3
"""A message with more alerts than this gets no follow-up: they probably share a wider cause."""
_log = structlog.get_logger("orca.notices")


class FollowUps:
    """Collects follow-ups by channel. `examine` is that of `driver.NotifierHost`."""

    def __init__(self, examine: Callable[[str, ChannelRecord], Awaitable[AlertView | None]]) -> None:
        self._examine = examine
        self._known: dict[ChannelName, dict[str, AlertView]] = {}

    @property
    def channels(self) -> tuple[ChannelName, ...]:
        """The channels with a pending follow-up."""
        return tuple(self._known)

    async def diagnose(self, channel: ChannelRecord, told: Sequence[Notification]) -> bool:
        """Wait for the summaries of the alerts just sent to `channel`; return whether it has a follow-up."""
        firing = [one.view for one in told if one.view is not None and one.state.is_firing]
        for view in firing if len(firing) <= READ_MAX else ():
            try:
                found = await self._examine(view.id, channel)
            except OrcaError as error:
                _log.info("failed to diagnose alert", alert=view.id, reason=error.message)
                continue
            if found is not None and _has_summary(view, found):
                self._known.setdefault(channel.name, {})[view.id] = found
        return channel.name in self._known

    def take(self, channel: ChannelName, alerts: Iterable[AlertView]) -> tuple[AlertView, ...]:
        """Remove and return the follow-ups for `channel`, dropping resolved, acknowledged and silenced alerts."""
        open_ones = {
            one.id
            for one in alerts
            if one.state is AlertState.FIRING and one.acknowledged is None and one.silence is None
        }
        return tuple(one for one in self._known.pop(channel, {}).values() if one.id in open_ones)


def _has_summary(told: AlertView, found: AlertView) -> bool:
    if found.id != told.id or not found.is_within(told.projects):
        return False  # the channel may be limited to a project
    return found.prose is not None and bool(found.prose.text)
