"""Follow-up notifications with the summaries that models write.

The first notification carries the diagnosis and the template summary. If a model then writes a summary or changes the
most likely cause, that is added once to the channel's next message, about ten seconds later. Follow-ups are not
replicated and are lost if the leader dies.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import structlog

from node.alerts.notifications.delivery_policy import Notification
from orca.errors import OrcaError
from orca.model.alert import AlertState, AlertView, SummaryAuthor
from orca.model.ids import ChannelName

READ_MAX: Final = 3
"""A message with more alerts than this gets no follow-up: they probably share a wider cause."""
_log = structlog.get_logger("orca.notices")


class FollowUps:
    """Collects follow-ups by channel. `examine` returns the diagnosed alert for an ID."""

    def __init__(self, examine: Callable[[str], Awaitable[AlertView]]) -> None:
        self._examine = examine
        self._known: dict[ChannelName, dict[str, AlertView]] = {}

    @property
    def channels(self) -> tuple[ChannelName, ...]:
        """The channels with a pending follow-up."""
        return tuple(self._known)

    async def diagnose(self, channel: ChannelName, told: Sequence[Notification]) -> bool:
        """Diagnose the alerts just sent to `channel`; return whether it has a follow-up."""
        firing = [one.view for one in told if one.view is not None and one.state.is_firing]
        for view in firing if len(firing) <= READ_MAX else ():
            try:
                found = await self._examine(view.id)
            except OrcaError as error:
                _log.info("failed to diagnose alert", alert=view.id, reason=error.message)
                continue
            if _is_news(view, found):
                self._known.setdefault(channel, {})[view.id] = found
        return channel in self._known

    def take(self, channel: ChannelName, alerts: Iterable[AlertView]) -> tuple[AlertView, ...]:
        """Remove and return the follow-ups for `channel`, dropping resolved, acknowledged and silenced alerts."""
        open_ones = {
            one.id
            for one in alerts
            if one.state is AlertState.FIRING and one.acknowledged is None and one.silence is None
        }
        return tuple(one for one in self._known.pop(channel, {}).values() if one.id in open_ones)


def _is_news(told: AlertView, found: AlertView) -> bool:
    has_text = found.prose is not None and bool(found.prose.text)
    is_written = found.summary is not None and found.summary.by is SummaryAuthor.MODEL and found.summary != told.summary
    return has_text or is_written or [one.cause for one in found.causes[:1]] != [one.cause for one in told.causes[:1]]
