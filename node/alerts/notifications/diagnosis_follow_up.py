"""Follow-up notifications with the summaries that models write.

The first notification carries the diagnosis and the template summary. The external model's summary, or what the local
model adds about an unknown cause, goes once into the channel's next message. Follow-ups are lost if the leader dies.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import structlog

from node.alerts.notifications.delivery_policy import Notification
from node.alerts.notifications.templates import describe
from orca.errors import OrcaError
from orca.model.alert import AlertState, AlertView, CauseKind, SummaryAuthor
from orca.model.ids import ChannelName

READ_MAX: Final = 3
"""A message with more alerts than this gets no follow-up: they probably share a wider cause."""
NEW_WORDS_MIN: Final = 3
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
    if found.id != told.id or not found.is_within(told.projects):
        return False  # the channel may be limited to a project
    if found.prose is not None and found.prose.text:
        return True
    is_known = any(one.kind is not CauseKind.OTHER for one in told.causes[:1])
    if is_known or found.summary is None or found.summary.by is not SummaryAuthor.MODEL:
        return False
    return len(_words(found.summary.text) - _words("\n".join(describe(told)))) >= NEW_WORDS_MIN


def _words(text: str) -> set[str]:
    return set(re.findall(r"[a-z]{3,}", text.lower()))
