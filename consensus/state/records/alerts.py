"""Records of what users have done about alerts, and of notification channels and their deliveries."""

from consensus.state.records.base import Record
from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, ProjectName, SecretId, ServiceId, SilenceId
from orca.model.units import WallMs


class AlertActionRecord(Record, frozen=True, kw_only=True):
    """An acknowledgement or resolution, valid until `ends_at_ms` or, if None, until the alert ends."""

    at_ms: WallMs
    actor: str
    reason: str = ""
    ends_at_ms: WallMs | None = None


class AlertMarkRecord(Record, frozen=True, kw_only=True):
    """The acknowledgement and resolution of `alert`."""

    alert: str
    acknowledged: AlertActionRecord | None = None
    resolved: AlertActionRecord | None = None


class SilenceRecord(Record, frozen=True, kw_only=True):
    """Suppresses notifications until `ends_at_ms` for alerts that match all non-empty fields."""

    id: SilenceId
    created_at_ms: WallMs
    created_by: str
    ends_at_ms: WallMs
    reason: str
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: NodeId | None = None
    rule: str = ""


class ChannelRecord(Record, frozen=True, kw_only=True):
    """A notification channel for alerts of at least `severity`. Its URL is the value of `secret`.

    `daily_at` is the time of its daily summary in `time_zone`, if it gets one. Both have schema 8.
    """

    name: ChannelName
    secret: SecretId
    severity: Severity
    created_at_ms: WallMs
    created_by: str
    project: ProjectName | None = None
    daily_at: str = ""
    time_zone: str = "UTC"


class NotificationState(Record, frozen=True, kw_only=True):
    """The content of a notification: the alert is firing, with its severity and start time, or has resolved."""

    is_firing: bool
    severity: Severity
    since_ms: WallMs


class NotificationClaim(Record, frozen=True, kw_only=True):
    """A claim to send a notification, taken by `node` at `at_ms`."""

    node: NodeId
    at_ms: WallMs
    state: NotificationState


class NotificationRecord(Record, frozen=True, kw_only=True):
    """The last notification delivered to `channel` for `alert`, and any pending claim."""

    channel: ChannelName
    alert: str
    told: NotificationState | None = None
    claim: NotificationClaim | None = None


def notification_key(channel: ChannelName, alert: str) -> str:
    """Return the table key for `channel` and `alert`. Channel names contain no spaces."""
    return f"{channel} {alert}"
