"""Evaluate alerts and notify channels while this node is the leader or survives a loss of quorum."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Protocol

import msgspec
import structlog
import trio

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import ClaimNotifications, Command, NotificationEntry, SettleNotifications
from consensus.state.records.alerts import ChannelRecord, NotificationState, notification_key
from node.alerts.acknowledgements import resolutions, with_operator_actions
from node.alerts.diagnosis.host_incidents import is_quorum_loss
from node.alerts.notifications.announcements import RecentAnnouncements
from node.alerts.notifications.backoff import ChannelBackoff
from node.alerts.notifications.delivery_policy import (
    ANNOUNCEMENT_PREFIX,
    MissingAlerts,
    Notification,
    due_notifications,
    is_for,
    notified_alerts,
    with_unrecorded,
)
from node.alerts.notifications.lost_reporters import LostReporters
from node.alerts.notifications.quorum_loss_reporter_election import QUORUM_ALERT, Handover, reporters
from node.alerts.notifications.templates import Message, format_announcement, format_message, format_summary
from node.alerts.notifications.update_policy import ChannelKnowledge, is_gathering
from node.alerts.operator_actions import AlertService
from node.alerts.rule_engine import evaluate_with_deadline
from node.core.alerts.announcement import Announcement
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.alerts.views import AlertState, AlertView, Overview
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ChannelName, NodeId, ProjectName, SecretId
from orca.model.nodes.members import MemberView
from orca.model.nodes.quorum import QuorumReply
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock, Rng

PAUSE_S: Final = 0.25
"""The minimum pause between evaluations. It is also `PAUSE_TIMES` the last one's duration, to bound CPU use."""
PAUSE_TIMES: Final = 5.0
PENDING_INTERVAL_S: Final = 2.0
"""The evaluation interval while a notification is pending or claimed, or an alert is missing."""
IDLE_S: Final = 60.0
SETTLE_PAUSES_S: Final = (1.0, 2.0, 4.0, 8.0)
LOST_S: Final = 5.0
"""The time that quorum must be lost before notifying: a node that has just started knows no peers yet."""
LEADERLESS_S: Final = 20.0
"""The same if no alert confirms the loss: an election takes less, and small clusters have no such alert."""
RECORD_ATTEMPTS: Final = 60
REDIAGNOSE_S: Final = 10.0
YOUNG_MS: Final = 600_000
"""New log lines cause no event, so a young alert is diagnosed again every `REDIAGNOSE_S`."""
_Views = Mapping[ProjectName | None, tuple[AlertView, ...]]
"""The alerts as a channel of one project, or of all, may see them."""
_log = structlog.get_logger("orca.notices")


class Feed(Protocol):
    """The events of all nodes; implemented by `node.monitoring.event_feed`."""

    news: Wakeup
    is_ready: bool

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """The current events."""
        ...

    @property
    def is_blind(self) -> bool:
        """Whether some node's events are missing."""
        ...

    async def run(self) -> None:
        """Follow the events until cancelled."""
        ...


class RaftReplica(Protocol):
    """The part of the Raft replica that the notifier needs."""

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        ...

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        ...

    async def propose(self, command: Command) -> Outcome:
        """Return once `command` is committed and applied."""
        ...


class NotifierHost(Protocol):
    """The notifier's other dependencies on the node."""

    def open_feed(self) -> Feed:
        """Return a feed that is not running yet."""
        ...

    def members(self) -> tuple[MemberView, ...]:
        """Return the gossip members."""
        ...

    def lost_quorum(self) -> QuorumReply | None:
        """Return the Raft group if it has no leader, or gossip sees too few live voters."""
        ...

    def address(self, secret: SecretId) -> str:
        """Return a channel address. Raises NotAvailableError."""
        ...

    def announcements(self) -> Iterable[Announcement]:
        """Return the news in the present state, whether or not it has been sent."""
        ...

    def redact(self, project: ProjectName, text: str) -> str:
        """Return `text` without the secrets of `project`. Raises OrcaError."""
        ...

    def cluster_name(self) -> str:
        """Return the name that notifications use for the cluster."""
        ...

    async def send(self, address: str, message: Message) -> None:
        """Deliver a notification. Raises NotDeliveredError."""
        ...

    async def diagnose(
        self, alerts: Sequence[AlertView], events: Sequence[NodeEvent], project: ProjectName | None
    ) -> tuple[AlertView, ...]:
        """Return one diagnosed alert per incident, safe to send outside the cluster. Does not wait for a model."""
        ...

    def overview(self, alerts: Sequence[AlertView]) -> Overview | None:
        """Summarize `alerts` without waiting for the model. Return None if no summaries are sent."""
        ...

    def record(self, kind: EventKind, message: str, severity: Severity) -> None:
        """Record an event."""
        ...


class Notifier:
    """Notifies channels while this node is the leader. `changed` signals a change of state or leader."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        rng: Rng,
        replica: RaftReplica,
        alert_service: AlertService,
        around: NotifierHost,
        *,
        changed: Wakeup,
    ) -> None:
        self._node = node
        self._clock = clock
        self._rng = rng
        self._replica = replica
        self._alerts = alert_service
        self._host = around
        self._changed = changed
        self._backoffs: dict[ChannelName, ChannelBackoff] = {}
        self._busy: set[ChannelName] = set()
        self._owed_summary: set[ChannelName] = set()
        """The channels that have heard of a new alert since their last summary. A new leader owes none."""
        self._sent: dict[tuple[ChannelName, str], NotificationState] = {}
        """Notifications delivered but not yet settled, which this node must not resend."""
        self._unrecorded: dict[ChannelName, dict[str, Notification]] = {}
        """Notifications sent without a leader, by alert, until they are in the log."""
        self._knowledge: dict[ChannelName, ChannelKnowledge] = {}
        self._lost_reporters = LostReporters()
        self._announcements = RecentAnnouncements()

    @property
    def _is_on(self) -> bool:
        return self._replica.is_leader and bool(self._replica.state.channels)

    async def run(self) -> None:
        """Run until cancelled. A message in flight is sent and settled even after a leader change."""
        async with trio.open_nursery() as deliveries:
            while True:
                heard = self._changed.count
                if not self._is_on and self._lost_quorum() is None:
                    self._knowledge.clear()  # another node notifies now
                    self._owed_summary.clear()
                    # Losing the only voter changes no state here.
                    await self._changed.wait(heard, LOST_S if self._replica.state.channels else IDLE_S)
                    await trio.sleep(PAUSE_S)  # coalesce the changes of a busy cluster
                    continue
                feed = self._host.open_feed()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(feed.run)
                    nursery.start_soon(self._watch_changes, feed.news)
                    await (self._lead if self._is_on else self._run_without_quorum)(feed, deliveries)
                    nursery.cancel_scope.cancel()

    def _lost_quorum(self) -> QuorumReply | None:
        """Return the Raft group if quorum is lost and this node may have to report it."""
        state = self._replica.state
        quorum = self._host.lost_quorum() if state.channels and not self._replica.is_leader else None
        return quorum if quorum is not None and self._node in reporters(quorum, state.nodes) else None

    async def _run_without_quorum(self, feed: Feed, deliveries: trio.Nursery) -> None:
        """Go on notifying. Nothing can be claimed, so the deliveries are recorded afterwards."""
        began = self._clock.now()
        while (quorum := self._lost_quorum()) is not None:
            heard, lost_s = self._changed.count, self._clock.now() - began
            if reporters(quorum, self._replica.state.nodes)[0] == self._node and feed.is_ready and lost_s >= LOST_S:
                alerts, _ = await self._evaluate(feed)
                if lost_s >= LEADERLESS_S or any(map(is_quorum_loss, alerts)):
                    views = await self._diagnose(alerts, feed)
                    for channel in [one for one in self._replica.state.channels.values() if one.project in views]:
                        await self._send_unclaimed(channel, views[channel.project], quorum.term)
            await trio.sleep(PAUSE_S)
            await self._changed.wait(heard, PENDING_INTERVAL_S)
        for name, notices in self._unrecorded.items():
            if notices:
                deliveries.start_soon(self._record_delivery, name, tuple(notices.values()))

    async def _send_unclaimed(self, channel: ChannelRecord, alerts: Sequence[AlertView], term: int) -> None:
        notices, updates = self._due(channel, alerts, set())
        pace = self._backoffs.setdefault(channel.name, ChannelBackoff(self._rng))
        if (notices or updates) and pace.wait_s(self._clock.now()) <= 0:
            message = format_message(notices, self._host.cluster_name(), updates)
            if await self._send(channel, msgspec.structs.replace(message, identity=f"{message.identity}/{term}"), pace):
                self._unrecorded.setdefault(channel.name, {}).update({one.alert: one for one in notices})
                self._note_delivered(channel.name, notices, updates)

    async def _record_delivery(self, channel: ChannelName, notices: tuple[Notification, ...]) -> None:
        """Record the delivery, so that the next leader sends the resolution and no duplicate."""
        for _ in range(RECORD_ATTEMPTS):
            try:
                await self._claim(channel, notices)
                await self._settle(channel, notices)
            except OrcaError as error:
                _log.info("cannot record sent notification yet", channel=channel, reason=error.message)
                await trio.sleep(PENDING_INTERVAL_S * (0.5 + self._rng.random()))
            else:
                break
        if self._lost_quorum() is None:
            self._unrecorded[channel] = {
                name: one for name, one in self._unrecorded[channel].items() if one not in notices
            }

    async def _lead(self, feed: Feed, deliveries: trio.Nursery) -> None:
        vanishing, handover = MissingAlerts(), Handover()
        while self._is_on:
            heard, began = feed.news.count, self._clock.now()
            wait_s = IDLE_S
            if feed.is_ready:
                alerts, wait_s = await self._evaluate(feed)
                evaluated_at = self._clock.now()
                views = await self._diagnose(alerts, feed)
                alerts, now_ms = views[None], self._clock.wall()
                began = Instant(began + self._clock.now() - evaluated_at)  # waiting for other nodes costs no CPU
                told = notified_alerts(self._replica.state.notices)
                gone = vanishing.update(told, alerts, self._clock.now(), is_blind=feed.is_blind)
                is_waiting = handover.is_waiting(alerts, self._clock.now())
                ripe = tuple(one for one in alerts if not (is_waiting and is_quorum_loss(one)))
                is_due = self._send_due({**views, None: ripe}, gone, feed.news, deliveries)
                is_claimed = any(one.claim is not None for one in self._replica.state.notices.values())
                is_waiting |= any(is_gathering(one, now_ms) for its in views.values() for one in its)
                if any(one.state is AlertState.FIRING and now_ms - one.since_ms < YOUNG_MS for one in alerts):
                    wait_s = min(wait_s, REDIAGNOSE_S)
                if is_due or is_waiting or is_claimed or vanishing.is_counting:
                    wait_s = min(wait_s, PENDING_INTERVAL_S)
            await trio.sleep(max(PAUSE_S, PAUSE_TIMES * (self._clock.now() - began)))
            await feed.news.wait(heard, wait_s)

    async def _watch_changes(self, wake: Wakeup) -> None:
        """Trigger an evaluation when channels, silences, alert marks or announcements change."""
        known: tuple[object, ...] = ()
        while True:
            heard, state = self._changed.count, self._replica.state
            self._announcements.observe(self._host.announcements(), self._clock.wall())
            tables = (state.channels, state.silences, state.alert_marks, self._announcements.by_id)
            losses = (state.notices.get(notification_key(name, QUORUM_ALERT)) for name in state.channels)
            present = (*(one for table in tables for one in table.values()), *losses)
            if present != known or not self._replica.is_leader:
                known = present
                wake.notify()
            await self._changed.wait(heard)
            await trio.sleep(PAUSE_S)

    async def _evaluate(self, feed: Feed) -> tuple[tuple[AlertView, ...], float]:
        """Return the alerts, and the seconds until they change without a new event."""
        members = self._host.members()
        names = {one.id: one.name for one in members if one.id is not None}
        present = frozenset(one.name for one in members)
        marks, now_ms = dict(self._alerts.marks), self._clock.wall()
        events = self._lost_reporters.current_events(feed.events, members, now_ms)
        found, wakes_ms = await trio.to_thread.run_sync(
            evaluate_with_deadline, events, now_ms, names, present, resolutions(marks)
        )
        silences = self._alerts.silences()
        ends = [wakes_ms, *(one.ends_at_ms for one in silences)]
        ends += [one.acknowledged.ends_at_ms for one in marks.values() if one.acknowledged is not None]
        wait_ms = min((one - now_ms for one in ends if one is not None and one > now_ms), default=math.inf)
        return with_operator_actions(found, marks, silences, now_ms), min(IDLE_S, wait_ms / 1000)

    async def _diagnose(self, alerts: Sequence[AlertView], feed: Feed) -> _Views:
        projects = {None, *(one.project for one in self._replica.state.channels.values())}
        events = feed.events
        return {one: await self._host.diagnose(alerts, events, one) for one in projects}

    def _due(
        self, channel: ChannelRecord, alerts: Sequence[AlertView], gone: set[str]
    ) -> tuple[tuple[Notification, ...], tuple[AlertView, ...]]:
        """Return the notifications and the updates that are due for `channel`."""
        name, now_ms = channel.name, self._clock.wall()
        records = with_unrecorded(self._replica.state.notices, name, self._unrecorded.get(name, {}).values())
        told = {one.alert: one.told.severity for one in records.values() if one.told is not None}
        known = self._knowledge.setdefault(name, ChannelKnowledge())
        known.observe(alerts, told, now_ms)
        ripe = [one for one in alerts if not known.is_withheld(one, told, now_ms)]
        notices = due_notifications(ripe, (channel,), records, gone=gone, now_ms=now_ms, node=self._node).get(name, ())
        settled = told.keys() - {one.alert for one in notices}
        return notices, tuple(one for one in ripe if one.id in settled and known.has_update(one))

    def _note_delivered(
        self, channel: ChannelName, notices: Sequence[Notification], updates: Sequence[AlertView]
    ) -> None:
        views = (*(one.view for one in notices if one.view is not None), *updates)
        self._knowledge.setdefault(channel, ChannelKnowledge()).delivered(views, self._clock.wall())
        if any(notice.view is not None and notice.state.is_firing for notice in notices):
            self._owed_summary.add(channel)

    def _send_due(self, views: _Views, gone: set[str], wake: Wakeup, nursery: trio.Nursery) -> bool:
        """Start sending the due notifications; return whether there are any."""
        is_due = False
        self._announcements.observe(self._host.announcements(), self._clock.wall())
        for name, channel in self._replica.state.channels.items():
            alerts = views.get(channel.project, ())
            notices, updates = self._due(channel, alerts, gone)
            if not (notices or updates):
                notices = self._announcements.due(self._replica.state, channel, self._node, self._clock.wall())
            summary = None if notices or updates else self._owed_overview(channel, alerts)
            if not (notices or updates or summary):
                continue

            is_due = True
            pace = self._backoffs.setdefault(name, ChannelBackoff(self._rng))
            if name in self._busy or pace.wait_s(self._clock.now()) > 0 or (summary and summary.is_pending):
                continue
            self._busy.add(name)
            if summary is None:
                nursery.start_soon(self._deliver, channel, notices, updates, pace, wake)
            else:
                nursery.start_soon(self._send_summary, channel, summary, pace)
        return is_due

    def _owed_overview(self, channel: ChannelRecord, alerts: Sequence[AlertView]) -> Overview | None:
        """Return the summary that follows a channel's notifications, while a model writes it or once it has."""
        if channel.name not in self._owed_summary:
            return None
        firing = [alert for alert in alerts if alert.state is AlertState.FIRING and alert.silence is None]
        taken = [alert for alert in firing if is_for(channel, alert)]
        overview = self._host.overview(taken) if any(alert.acknowledged is None for alert in taken) else None
        if overview is not None and (overview.is_pending or (overview.prose and overview.prose.text)):
            return overview
        self._owed_summary.discard(channel.name)
        return None

    async def _send_summary(self, channel: ChannelRecord, overview: Overview, pace: ChannelBackoff) -> None:
        try:
            if await self._send(channel, format_summary(overview, self._host.cluster_name()), pace):
                self._owed_summary.discard(channel.name)
        finally:
            self._busy.discard(channel.name)

    async def _deliver(
        self,
        channel: ChannelRecord,
        notices: tuple[Notification, ...],
        more: tuple[AlertView, ...],
        pace: ChannelBackoff,
        wake: Wakeup,
    ) -> None:
        unsent = tuple(one for one in notices if self._sent.get((channel.name, one.alert)) != one.state)
        try:
            if unsent or more:
                if unsent:
                    await self._claim(channel.name, unsent)
                message = self._format(unsent, more)
                if message is not None and not await self._send(channel, message, pace):
                    return
                self._sent |= {(channel.name, one.alert): one.state for one in unsent}
                self._note_delivered(channel.name, unsent, more)
            if notices:
                await self._settle(channel.name, notices)
        except OrcaError as error:
            # The leader changed, quorum is lost or another node holds the claim. The next evaluation retries.
            _log.info("notification deferred", channel=channel.name, reason=error.message)
            pace.failed(self._clock.now())
        finally:
            self._busy.discard(channel.name)
            wake.notify()

    def _format(self, notices: Sequence[Notification], more: Sequence[AlertView]) -> Message | None:
        """Return the message for alerts or for an announcement; None if that has expired. Raises OrcaError."""
        cluster = self._host.cluster_name()
        if not notices or not notices[0].alert.startswith(ANNOUNCEMENT_PREFIX):
            return format_message(notices, cluster, more)

        news = self._announcements.by_id.get(notices[0].alert)
        if news is None or not notices[0].state.is_firing:
            return None
        text = news.text if news.project is None else self._host.redact(news.project, news.text)
        return format_announcement(notices[0], cluster, news.title, text)

    async def _send(self, channel: ChannelRecord, message: Message, pace: ChannelBackoff) -> bool:
        """Send `message`; return whether it was delivered."""
        try:
            await self._host.send(self._host.address(channel.secret), message)
        except OrcaError as error:
            self._note_failure(channel.name, pace, error)
            return False
        self._note_success(channel.name, pace)
        return True

    async def _claim(self, channel: ChannelName, notices: tuple[Notification, ...]) -> None:
        entries = tuple(
            NotificationEntry(
                alert=one.alert,
                is_firing=one.state.is_firing,
                severity=one.state.severity,
                since_ms=one.state.since_ms,
            )
            for one in notices
        )
        command = ClaimNotifications(channel=channel, node=self._node, entries=entries, at_ms=self._clock.wall())
        raise_if_rejected(await self._replica.propose(command))

    async def _settle(self, channel: ChannelName, notices: tuple[Notification, ...]) -> None:
        """Settle through the current leader. Raises OrcaError after retrying for most of the claim's lifetime."""
        alerts = tuple(one.alert for one in notices)
        for pause_s in (*SETTLE_PAUSES_S, None):
            command = SettleNotifications(channel=channel, node=self._node, alerts=alerts, at_ms=self._clock.wall())
            try:
                raise_if_rejected(await self._replica.propose(command))
            except OrcaError:
                if pause_s is None:
                    raise
                await trio.sleep(pause_s)
            else:
                break
        for alert in alerts:
            self._sent.pop((channel, alert), None)

    def _note_failure(self, channel: ChannelName, pace: ChannelBackoff, error: OrcaError) -> None:
        if not pace.failures:
            text = f"failed to notify channel {channel}: {error.message}; retrying"
            self._host.record(EventKind.NOTIFY_FAILED, text, Severity.WARNING)
        pace.failed(self._clock.now())

    def _note_success(self, channel: ChannelName, pace: ChannelBackoff) -> None:
        if pace.failures:
            self._host.record(
                EventKind.NOTIFY_RESTORED,
                f"notifications to channel {channel} are being delivered again",
                Severity.INFO,
            )
        pace.sent(self._clock.now())
