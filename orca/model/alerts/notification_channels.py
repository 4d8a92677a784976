"""API bodies for notification channels."""

import re
from typing import Final

import msgspec

from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, ProjectName, RequestId, SecretId
from orca.model.observation import Observation
from orca.model.units import WallMs

CHANNEL_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")


def channel_secret(channel: ChannelName) -> SecretId:
    """Return the default secret, which is cluster-wide, for a channel's address."""
    return SecretId(f"/notify.{channel}")


class ChannelView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A channel, without its address.

    `firing` counts notified alerts that have not resolved. `waiting` counts pending or failed notifications.
    """

    name: ChannelName
    secret: SecretId
    severity: Severity
    created_at_ms: WallMs
    created_by: str
    project: ProjectName | None = None
    firing: int = 0
    waiting: int = 0
    daily_at: str = ""
    time_zone: str = "UTC"


class ChannelsReply(msgspec.Struct, frozen=True, kw_only=True):
    """All channels or, after a change, the channel that was created or removed."""

    observation: Observation
    channels: tuple[ChannelView, ...] = ()


class ChannelRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Creates a channel for alerts of at least `severity`, optionally limited to one project.

    Set either `address`, which is stored encrypted and never shown, or `secret`, the name of an existing secret.
    With `daily_at`, such as `08:00`, it also gets a summary of the last day at that time in `time_zone`.
    """

    address: str = ""
    secret: SecretId | None = None
    severity: Severity = Severity.WARNING
    project: ProjectName | None = None
    request_id: RequestId | None = None
    daily_at: str = ""
    time_zone: str = "UTC"


class ChannelTestReply(msgspec.Struct, frozen=True, kw_only=True):
    """Confirms that `node` delivered a test notification."""

    observation: Observation
    channel: ChannelName
    node: NodeId
