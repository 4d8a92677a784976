"""Decide which notifications are due for each channel. No I/O."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from consensus.state.handlers.alerts.notifications import ENTRIES_MAX, is_fresh
from consensus.state.records.alerts import ChannelRecord, NotificationRecord, NotificationState
from node.alerts.diagnosis.impact.assessment import harm_of
from orca.model.alerts.views import AlertState, AlertView
from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, split_service_id
from orca.model.units import Instant, WallMs

GONE_S: Final = 120.0
"""The time that an alert must be absent from all event logs before it is reported as resolved."""
ANNOUNCEMENT_PREFIX: Final = "announcement:"
"""Begins the ID under which an announcement is recorded in place of an alert."""
_RANKS: Final = {Severity.INFO: 0, Severity.WARNING: 1, Severity.ERROR: 2}


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """One state change to send to one channel. `view` is None if the alert disappeared without resolving."""

    alert: str
    state: NotificationState
    view: AlertView | None
    is_worse: bool = False

    @property
    def identity(self) -> str:
        """An ID for this change that is the same on every node."""
        word = "firing" if self.state.is_firing else "over"
        return f"{self.alert}/{self.state.since_ms}/{word}/{self.state.severity.value}"


def due_notifications(
    alerts: Iterable[AlertView],
    channels: Iterable[ChannelRecord],
    notices: Mapping[str, NotificationRecord],
    *,
    gone: Collection[str],
    now_ms: WallMs,
    node: NodeId,
) -> dict[ChannelName, tuple[Notification, ...]]:
    """Return the notifications that `node` should send now: up to `ENTRIES_MAX` per channel, worst and oldest first."""
    views = {one.id: one for one in alerts}
    found: dict[ChannelName, tuple[Notification, ...]] = {}
    for channel in channels:
        told = {one.alert: one for one in notices.values() if one.channel == channel.name}
        mine = [
            notice
            for alert in dict.fromkeys((*views, *told))
            if not is_claimed_by_other(told.get(alert), now_ms, node)
            and (notice := _notification(alert, views.get(alert), told.get(alert), channel, gone)) is not None
        ]
        if mine:
            mine.sort(key=_urgency)
            found[channel.name] = tuple(mine[:ENTRIES_MAX])
    return found


def _urgency(notice: Notification) -> tuple[bool, float, int, int]:
    harm = 0.0 if notice.view is None else harm_of(notice.view)
    return not notice.state.is_firing, -harm, -_RANKS[notice.state.severity], notice.state.since_ms


def with_unrecorded(
    notices: Mapping[str, NotificationRecord], channel: ChannelName, sent: Iterable[Notification]
) -> dict[str, NotificationRecord]:
    """Return the records of `channel` by alert, as they will be once the notifications `sent` are in the log."""
    found = {one.alert: one for one in notices.values() if one.channel == channel}
    for one in sent:
        found.pop(one.alert, None)
        if one.state.is_firing:
            found[one.alert] = NotificationRecord(channel=channel, alert=one.alert, told=one.state)
    return found


def notified_alerts(notices: Mapping[str, NotificationRecord]) -> frozenset[str]:
    """Return the alerts that were notified and whose resolution has not been sent."""
    return frozenset(one.alert for one in notices.values() if not one.alert.startswith(ANNOUNCEMENT_PREFIX))


def is_claimed_by_other(record: NotificationRecord | None, now_ms: WallMs, node: NodeId) -> bool:
    """Return whether another node than `node` may be sending the notification."""
    claim = None if record is None else record.claim
    return claim is not None and claim.node != node and is_fresh(claim, now_ms)


def _notification(
    alert: str,
    view: AlertView | None,
    record: NotificationRecord | None,
    channel: ChannelRecord,
    gone: Collection[str],
) -> Notification | None:
    last = None if record is None else record.told if record.claim is None else record.claim.state
    is_settled = record is None or record.claim is None
    if view is None:
        # A notified channel gets a resolution even if none was observed.
        return _resolution(alert, None, last) if alert in gone and last is not None else None
    if view.silence is not None:
        return None
    if view.state is AlertState.RESOLVED:
        return _resolution(alert, view, last) if last is not None else None
    is_new = last is None or not last.is_firing
    is_worse = last is not None and last.is_firing and _RANKS[view.severity] > _RANKS[last.severity]
    if is_settled and not (is_new or is_worse):
        return None
    if not is_for(channel, view) or view.acknowledged is not None:
        return None
    state = NotificationState(is_firing=True, severity=view.severity, since_ms=view.since_ms)
    return Notification(alert=alert, state=state, view=view, is_worse=is_worse)


def _resolution(alert: str, view: AlertView | None, last: NotificationState | None) -> Notification | None:
    assert last is not None, "a resolution is sent only after a firing notification"
    return Notification(
        alert=alert,
        state=NotificationState(is_firing=False, severity=last.severity, since_ms=last.since_ms),
        view=view,
    )


def is_for(channel: ChannelRecord, view: AlertView) -> bool:
    """Return whether a channel takes the alert's severity and project."""
    if _RANKS[view.severity] < _RANKS[channel.severity]:
        return False
    return channel.project is None or (
        view.service is not None and split_service_id(view.service)[0] == channel.project
    )


class MissingAlerts:
    """Tracks how long notified alerts have been missing from the evaluation."""

    def __init__(self) -> None:
        self._since: dict[str, Instant] = {}

    @property
    def is_counting(self) -> bool:
        """Whether any alert is missing."""
        return bool(self._since)

    def update(self, told: Collection[str], alerts: Iterable[AlertView], now: Instant, *, is_blind: bool) -> set[str]:
        """Return the alerts missing for `GONE_S`; none while `is_blind`, when some node's events are unavailable."""
        seen = {name for one in alerts for name in (one.id, *one.stands_for)}
        missing = sorted(set(told) - seen)
        self._since = {} if is_blind else {one: self._since.get(one, now) for one in missing}
        return {one for one, since in self._since.items() if now - since >= GONE_S}
