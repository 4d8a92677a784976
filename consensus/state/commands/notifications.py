"""Commands that manage notification channels and track deliveries."""

from consensus.state.commands.base import Change, CommandPart, SystemCommand
from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, ProjectName, SecretId
from orca.model.units import WallMs


class PutChannel(Change, frozen=True, kw_only=True, tag="put_channel"):
    """Notify `channel` of alerts of at least `severity`, for one project or for all.

    The URL is stored in `secret`, because for most services it is enough to post messages.
    """

    channel: ChannelName
    secret: SecretId
    severity: Severity = Severity.WARNING
    project: ProjectName | None = None
    daily_at: str = ""
    time_zone: str = "UTC"


class RemoveChannel(Change, frozen=True, kw_only=True, tag="remove_channel"):
    """Remove a notification channel."""

    channel: ChannelName


class NotificationEntry(CommandPart, frozen=True, kw_only=True):
    """One notification: an alert is firing, with its severity and start time, or has resolved."""

    alert: str
    is_firing: bool
    severity: Severity
    since_ms: WallMs


class ClaimNotifications(SystemCommand, frozen=True, kw_only=True, tag="claim_notices"):
    """Give `node` the exclusive right to send these notifications to `channel`."""

    channel: ChannelName
    node: NodeId
    entries: tuple[NotificationEntry, ...]


class SettleNotifications(SystemCommand, frozen=True, kw_only=True, tag="settle_notices"):
    """Record that the notifications that `node` claimed for these alerts were delivered to `channel`."""

    channel: ChannelName
    node: NodeId
    alerts: tuple[str, ...]


NotificationCommand = PutChannel | RemoveChannel | ClaimNotifications | SettleNotifications
