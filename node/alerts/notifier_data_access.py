"""Give the notifier access to events, members, channel addresses and diagnoses."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

import msgspec

from node.alerts.diagnosis.driver import Situation
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.notifications.sender import send_message
from node.alerts.notifications.templates import Message
from node.alerts.on_demand_evaluation import AlertQueries
from node.cluster.membership import Membership
from node.cluster.replication.quorum_api_operations import Quorum
from node.cluster.secrets import SecretValues
from node.core.alerts.announcement import Announcement
from node.core.monitoring.event_identity import Record
from node.core.secrets.redaction import without_secrets
from node.core.state.freshness import StateReader
from node.monitoring.event_feed import EventFeed
from orca.errors import OrcaError
from orca.model.alerts.views import AlertView, Overview
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ProjectName, SecretId, ServiceName, service_id, split_service_id
from orca.model.nodes.members import MemberView
from orca.model.nodes.quorum import QuorumReply


@dataclass(frozen=True)
class NodeAdapter:
    """Implements `notifications.driver.NotifierHost`."""

    new_feed: Callable[[], EventFeed]
    membership: Membership
    quorum: Quorum
    reader: StateReader
    channels: ChannelService
    queries: AlertQueries
    secrets: SecretValues
    recorder: Record
    has_leader: Callable[[], bool]
    sends_summaries: bool
    announcements: Callable[[], Iterable[Announcement]]

    def open_feed(self) -> EventFeed:
        """Return a feed that is not running yet."""
        return self.new_feed()

    def members(self) -> tuple[MemberView, ...]:
        """Return the gossip members."""
        return self.membership.members()

    def lost_quorum(self) -> QuorumReply | None:
        """Return the Raft group if it has no leader, or gossip sees too few live voters."""
        spare = self.quorum.failure_tolerance()
        is_lost = not self.has_leader() or (spare or 0) < 0
        if spare is not None and not is_lost:
            return None
        # A node outside the Raft group, such as the second of two, still names its last leader.
        group = self.quorum.describe(self.reader.observation())
        return group if is_lost or not group.has_quorum else None

    def redact(self, project: ProjectName, text: str) -> str:
        """Return `text` without the secrets of `project`. Raises OrcaError."""
        any_service = service_id(project, ServiceName("any"))  # all may read the same secrets
        return without_secrets(text, self.secrets.readable_by(any_service))

    def cluster_name(self) -> str:
        """Return the name that notifications use for the cluster."""
        return self.channels.cluster_name()

    def address(self, secret: SecretId) -> str:
        """Return a channel address. Raises NotAvailableError."""
        return self.channels.address(secret)

    async def send(self, address: str, message: Message) -> None:
        """Deliver a notification. Raises NotDeliveredError."""
        await send_message(address, message)

    def record(self, kind: EventKind, message: str, severity: Severity) -> None:
        """Record an event."""
        self.recorder(kind, message, severity)

    async def diagnose(
        self, alerts: Sequence[AlertView], events: Sequence[NodeEvent], project: ProjectName | None
    ) -> tuple[AlertView, ...]:
        """Return one diagnosed alert per incident, without waiting for a model."""
        situation = Situation(alerts, events, self.reader.observation().at_ms, () if project is None else (project,))
        return self._sendable(await self.queries.diagnoser.diagnose(situation))

    def overview(self, alerts: Sequence[AlertView]) -> Overview | None:
        """Summarize `alerts` without waiting for the model. Return None if no summaries are sent."""
        return self.queries.overview(alerts) if self.sends_summaries else None

    def _sendable(self, alerts: Sequence[AlertView]) -> tuple[AlertView, ...]:
        """Redact log text again with all secrets of its projects, since it leaves the cluster."""
        secrets: dict[ProjectName, tuple[str, ...] | None] = {}
        found = []
        for one in alerts:
            redacted = one
            for project, service in {split_service_id(it)[0]: it for it in one.services if one.summary}.items():
                if project not in secrets:
                    try:
                        secrets[project] = self.secrets.readable_by(service)
                    except OrcaError:
                        secrets[project] = None
                redacted = _redacted(redacted, secrets[project])
            found.append(redacted)
        return tuple(found)


def _redacted(alert: AlertView, secrets: tuple[str, ...] | None) -> AlertView:
    """Remove `secrets` from the parts of `alert` that quote logs; remove those parts if the secrets are unknown."""
    replace = msgspec.structs.replace
    if secrets is None or alert.summary is None:
        impact = None if alert.impact is not None and alert.impact.failing_paths else alert.impact
        return replace(alert, output=(), evidence=(), summary=None, impact=impact)
    return replace(
        alert,
        output=tuple(without_secrets(one, secrets) for one in alert.output),
        evidence=tuple(replace(one, text=without_secrets(one.text, secrets)) for one in alert.evidence),
        summary=replace(alert.summary, text=without_secrets(alert.summary.text, secrets)),
    )
