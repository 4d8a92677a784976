"""Give the notifier access to events, members, channel addresses and diagnoses."""

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from node.alerts.diagnosis import Diagnosis
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.notifications.sender import send_message
from node.alerts.notifications.templates import Message
from node.api.caller import Caller
from node.api.query_param_types import AlertCausesQuery
from node.cluster.membership import Membership
from node.cluster.replication.quorum_api_operations import Quorum
from node.cluster.secrets import SecretValues
from node.core.event_identity import Record
from node.core.redaction import without_secrets
from node.core.state_freshness import StateReader
from node.monitoring.event_feed import EventFeed
from orca.errors import OrcaError
from orca.model.alert import AlertView
from orca.model.event import EventKind, Severity
from orca.model.ids import SecretId
from orca.model.member_view import MemberView
from orca.model.quorum_view import QuorumReply
from orca.model.roles_and_ca_states import ApiRole


@dataclass(frozen=True)
class NodeAdapter:
    """Implements `notifications.driver.NotifierHost`."""

    new_feed: Callable[[], EventFeed]
    membership: Membership
    quorum: Quorum
    reader: StateReader
    channels: ChannelService
    diagnosis: Diagnosis
    secrets: SecretValues
    recorder: Record

    def open_feed(self) -> EventFeed:
        """Return a feed that is not running yet."""
        return self.new_feed()

    def members(self) -> tuple[MemberView, ...]:
        """Return the gossip members."""
        return self.membership.members()

    def lost_quorum(self) -> QuorumReply | None:
        """Return the Raft group if gossip sees too few live voters."""
        return self.quorum.describe(self.reader.observation()) if (self.quorum.failure_tolerance() or 0) < 0 else None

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

    async def examine(self, alert: str) -> AlertView:
        """Return the diagnosed alert, with secret values removed from its log lines."""
        caller = Caller(actor="alerts", origin="local", role=ApiRole.VIEWER)
        found = (await self.diagnosis.causes(caller, AlertCausesQuery(alert=alert, model=True, prose=True))).alert
        try:
            secrets = self.secrets.readable_by(found.service)
        except OrcaError:
            return msgspec.structs.replace(found, output=())
        return msgspec.structs.replace(found, output=tuple(without_secrets(one, secrets) for one in found.output))
